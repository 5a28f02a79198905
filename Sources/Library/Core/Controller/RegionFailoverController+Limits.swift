public import RegionFailover
public import ReplayFormat
public import ReplayStore

extension RegionFailoverController {
    /// Sets the limits of one region's queue.
    ///
    /// A queue that is over a new limit keeps its entries until the next append or, for the age limit, until the next
    /// tick. The result says which entries are dropped then. If the disk is too full for appends, they are dropped at
    /// once to free space.
    ///
    /// - Parameters:
    ///   - limits: The limits, which replace the current ones.
    ///   - region: The region.
    /// - Returns: What the next append to this region drops. A new share can also make appends to other regions drop
    ///   entries: see ``dropEstimates(of:total:)``.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `invalidConfiguration` when the shares of all regions are
    ///   more than 100 %, `closed`, `poisoned` or `ioFailed`.
    @discardableResult
    public func setLimits(_ limits: QueueLimits, for region: RegionID) async throws(HoldfastError) -> DropEstimate {
        let estimate = try await dropEstimate(of: limits, for: region)
        try await setLimits(limits, for: region, FailoverCommand.Context())
        return estimate
    }

    func setLimits(_ limits: QueueLimits, for region: RegionID, _ context: FailoverCommand.Context)
        async throws(HoldfastError)
    {
        _ = try await commit(FailoverCommand.setLimits(region, limits).with(context))
        if store.spaceRefusal != nil { try await dropExcess(for: region) }
    }

    /// Immediately drops the entries that exceed a limit of a queue whose policy is `dropOldest`.
    ///
    /// These are the entries that the next append would drop. The call also works on a full disk, and frees space for
    /// other writes. The entries are recorded as lost, and the region is flagged with `needsResync`.
    ///
    /// - Returns: The number of dropped entries.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `poisoned` or `ioFailed`.
    @discardableResult
    public func dropExcess(for region: RegionID) async throws(HoldfastError) -> UInt64 {
        try await commit(.dropExcess(region)).processed.count
    }

    /// Estimates what the next append would drop if a region's queue had these limits; changes nothing.
    ///
    /// - Parameters:
    ///   - limits: The limits to try.
    ///   - region: The region.
    /// - Returns: The number of entries that would be dropped, and their positions; none if the policy is to refuse
    ///   appends.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    /// - Complexity: It reads the blocks that would be dropped.
    public func dropEstimate(
        of limits: QueueLimits,
        for region: RegionID
    ) async throws(HoldfastError) -> DropEstimate {
        try await dropEstimates(of: [region: limits])[region] ?? .nothing
    }

    /// Estimates what the next append to each region would drop under other limits; changes nothing.
    ///
    /// The estimate covers the entries that are queued now, without those of the append. Each region is estimated as if
    /// it got the next append.
    ///
    /// - Parameters:
    ///   - limits: The limits to try; regions that are not listed keep theirs.
    ///   - total: The total limits of all queues to try; nil for the current ones.
    /// - Returns: The number of entries and their positions, for each region whose next append would drop entries.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    /// - Complexity: It reads the blocks that would be dropped.
    public func dropEstimates(
        of limits: [RegionID: QueueLimits] = [:],
        total: TotalLimits? = nil
    ) async throws(HoldfastError) -> [RegionID: DropEstimate] {
        try await store.dropEstimates(of: limits, total: total, now: now)
    }

    /// The limits that apply to all queues together.
    ///
    /// - Throws: ``HoldfastError``, with `closed`, `damaged` or `ioFailed`.
    public func totalLimits() async throws(HoldfastError) -> TotalLimits { try await store.totalLimits() }

    /// Sets the limits that apply to all queues together.
    ///
    /// Each region can have a reserved share that the others cannot use; see ``QueueLimits/sharePercent``. Entries over
    /// a new limit stay until the next append, or are dropped at once if the disk is too full for appends.
    ///
    /// - Throws: ``HoldfastError``, with `closed`, `poisoned` or `ioFailed`.
    public func setTotalLimits(_ limits: TotalLimits) async throws(HoldfastError) {
        try await setTotalLimits(limits, FailoverCommand.Context())
    }

    func setTotalLimits(_ limits: TotalLimits, _ context: FailoverCommand.Context) async throws(HoldfastError) {
        _ = try await commit(FailoverCommand.setTotalLimits(limits).with(context))
        guard store.spaceRefusal != nil else { return }
        // The disk is full, so enforce the new limits now. Trim the largest queue first, so that the other queues lose
        // entries only if that is not enough.
        for queue in try await statistics().sorted(by: { $0.storedBytes > $1.storedBytes }) {
            try await dropExcess(for: queue.region)
        }
    }
}
