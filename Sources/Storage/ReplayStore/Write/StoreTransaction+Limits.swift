package import RegionFailover
package import ReplayFormat

extension StoreTransaction {
    /// The targets to which a queue must shrink before an append; nil for each limit that is already met.
    ///
    /// These are absolute targets rather than amounts to remove, so they remain correct after enforcing another limit
    /// has removed entries.
    struct Excess {
        /// The maximum number of entries that can stay.
        var entriesAtMost: UInt64?
        /// The maximum number of bytes that can stay.
        var storedAtMost: UInt64?
        /// Entries that were appended before this time cannot stay.
        var before: Timestamp?

        var isNone: Bool { limit == nil }
        /// The first limit for which entries must leave.
        var limit: CapacityLimit? {
            if entriesAtMost != nil { return .entries }
            if storedAtMost != nil { return .bytes }
            return before == nil ? nil : .age
        }
        /// The same for a result of `totalExcess`; there is no total limit on age.
        var totalLimit: CapacityLimit? { limit.map { $0 == .entries ? .totalEntries : .totalBytes } }

        mutating func limit(entries: UInt64) { entriesAtMost = min(entries, entriesAtMost ?? .max) }
        mutating func limit(storedBytes stored: UInt64) { storedAtMost = min(stored, storedAtMost ?? .max) }
    }

    /// Checks whether `added` entries of at most `bytes` in total fit into a queue, and returns how far the queue must
    /// shrink to make room.
    ///
    /// Throws `full` if the region refuses new entries instead of dropping old ones.
    func excess(
        of queue: QueueState,
        adding added: UInt64,
        bytes: UInt64,
        now: Timestamp
    ) throws(HoldfastError) -> Excess {
        let region = queue.region
        let limits = queue.row.limits
        let waiting = UInt64(queue.singles.count)
        let entries = queue.row.entries + waiting
        let stored = core.bytesAgainstLimit(queue.row) &+ UInt64(queue.singles.bytes)
        guard queue.row.nextPosition < UInt64.max - waiting - added else {
            throw .full(region, limit: .position, "The queue of region '\(region)' has used every position.")
        }
        var excess = Excess()
        if let limit = limits.entriesMax, entries + added > limit {
            guard dropsOldest(queue), added <= limit else {
                throw .full(
                    region,
                    limit: .entries,
                    "The queue of region '\(region)' holds \(entries) of at most \(limit) entries, and the call's "
                        + "\(added) do not fit. \(ErrorText.nothingQueued). "
                        + (limit == 0
                            ? "Raise the limit, which allows nothing."
                            : added > limit ? "Append at most \(limit) writes at a time." : "\(Self.makeRoom)"),
                    neverFits: added > limit
                )
            }
            excess.limit(entries: limit - added)
        }
        if let limit = limits.bytesMax, stored &+ bytes > limit {
            guard dropsOldest(queue), bytes <= limit else {
                let advice = Self.neverFitsAdvice(limit: limit, entries: added, "the limit")
                throw .full(
                    region,
                    limit: .bytes,
                    "The queue of region '\(region)' holds \(stored) of at most \(limit) bytes as stored, and up to "
                        + "\(bytes) more do not fit. \(ErrorText.nothingQueued). "
                        + "\(bytes > limit ? advice : Self.makeRoom)",
                    neverFits: bytes > limit
                )
            }
            excess.limit(storedBytes: limit - bytes)
        }
        if let cutoff = Self.expiryCutoff(queue.row, core.superblock.clock, now: now) {
            guard dropsOldest(queue) else { throw Self.ageLimitError(region, queue.row) }
            excess.before = cutoff
        }
        return excess
    }

    /// The error for an append to a queue whose oldest entry has exceeded the age limit.
    static func ageLimitError(_ region: RegionID, _ row: RegionRow) -> HoldfastError {
        .full(
            region,
            limit: .age,
            "The oldest entry for region '\(region)', position \(row.headPosition), has been queued for longer than "
                + "the age limit of \(row.limits.ageMaxMilliseconds ?? 0) ms. \(ErrorText.nothingQueued). \(makeRoom)"
        )
    }

    static let makeRoom = "Wait until the region has received its queue, or raise the limit."

    /// The advice for a call that does not fit even into an empty queue.
    private static func neverFitsAdvice(limit: UInt64, entries: UInt64, _ what: String) -> String {
        if limit == 0 { return "Raise \(what), which allows nothing." }
        return entries > 1
            ? "The call would not fit even in an empty queue. Split it, or raise \(what)."
            : "The write would not fit even in an empty queue. Raise \(what), or make the write smaller."
    }

    /// The enqueue time before which entries exceed the queue's age limit; nil if no entry exceeds it.
    ///
    /// `clock` excludes periods that do not count towards an entry's age, such as the time while the machine was off.
    static func expiryCutoff(_ row: RegionRow, _ clock: @autoclosure () -> StoreClock?, now: Timestamp) -> Timestamp? {
        guard let age = row.limits.ageMaxMilliseconds, row.entries > 0 else { return nil }
        let present = clock()?.referenceTime(for: row.oldestEnqueuedAt, now: now) ?? now
        let cutoff = present.advanced(by: -Int64(clamping: age))
        return row.oldestEnqueuedAt < cutoff ? cutoff : nil
    }

    /// Drops entries from the head of a queue until its limits hold.
    mutating func drop(
        _ excess: Excess,
        from queue: QueueState,
        now: Timestamp
    ) throws(HoldfastError) -> [FailoverEvent] {
        guard !excess.isNone else { return [] }
        try flushSingleWrites(of: queue)
        var events: [FailoverEvent] = []
        if let before = excess.before {
            events += try dropHead(of: queue, .enqueuedBefore(before), .expired, now: now)
        }
        if let entries = excess.entriesAtMost {
            events += try dropHead(of: queue, .entriesAtMost(entries), .dropped, now: now)
        }
        if let stored = excess.storedAtMost {
            let move: HeadMove = core.isReplicated ? .rawAtMost(stored) : .storedAtMost(stored)
            events += try dropHead(of: queue, move, .dropped, now: now)
        }
        return events
    }

    /// Drops the entries that exceed the age limit from every queue whose overflow policy is `dropOldest`.
    package mutating func expire(now: Timestamp) throws(HoldfastError) -> [FailoverEvent] {
        var events: [FailoverEvent] = []
        for region in regions {
            let queue = try queue(region)
            guard queue.row.limits.overflow == .dropOldest,
                let cutoff = Self.expiryCutoff(queue.row, core.superblock.clock, now: now)
            else { continue }
            events += try drop(Excess(before: cutoff), from: queue, now: now)
        }
        return events
    }

    /// Drops the entries by which a `dropOldest` queue exceeds its limits, without waiting for an append, and returns
    /// their number.
    ///
    /// On a full disk an append is rejected before it drops anything, so this is needed to free the space.
    package mutating func dropExcess(of region: RegionID, now: Timestamp) throws(HoldfastError) -> UInt64 {
        let queue = try queue(region)
        guard queue.row.limits.overflow == .dropOldest else { return 0 }
        try flushSingleWrites(of: queue)
        let dropped = queue.row.counters.dropped
        let rows = core.queues.mapValues(\.row)
        var excess = Excess(of: region, in: rows, total: core.totalLimits, bytes: core.bytesAgainstLimit)
        excess.before = Self.expiryCutoff(queue.row, core.superblock.clock, now: now)
        _ = try drop(excess, from: queue, now: now)
        return queue.row.counters.dropped &- dropped
    }

    // MARK: All queues together

    /// Checks a call against the total limits, excluding the shares that are reserved for other regions.
    ///
    /// `needs` is what the call adds to each of its regions, in stored bytes and in entries.
    ///
    /// - Returns: The targets to which queues with the `dropOldest` policy must shrink.
    func totalExcess(
        _ needs: [(region: RegionID, bytes: UInt64, entries: UInt64)]
    ) throws(HoldfastError) -> [RegionID: Excess] {
        let limits = core.totalLimits
        guard limits != .unlimited, !needs.isEmpty else { return [:] }
        var excess: [RegionID: Excess] = [:]
        if let limit = limits.bytesMax {
            let allowed = try targetSizes(
                limit: limit,
                kind: .totalBytes,
                needs: needs.map { ($0.region, $0.bytes, $0.entries) }
            ) { queue in
                core.bytesAgainstLimit(queue.row) &+ UInt64(queue.singles.bytes)
            }
            for (region, bytes) in allowed { excess[region, default: Excess()].limit(storedBytes: bytes) }
        }
        if let limit = limits.entriesMax {
            let needs = needs.map { ($0.region, $0.entries, entries: $0.entries) }
            let allowed = try targetSizes(limit: limit, kind: .totalEntries, needs: needs) { queue in
                queue.row.entries &+ UInt64(queue.singles.count)
            }
            for (region, entries) in allowed { excess[region, default: Excess()].limit(entries: entries) }
        }
        return excess
    }

    /// Returns a target size for each region that exceeds its allowance; throws `full` if one cannot drop entries.
    private func targetSizes(
        limit: UInt64,
        kind: CapacityLimit,
        needs: [(RegionID, UInt64, entries: UInt64)],
        usage use: (QueueState) -> UInt64
    ) throws(HoldfastError) -> [RegionID: UInt64] {
        var uses: [RegionID: UInt64] = [:]
        for (region, queue) in core.queues { uses[region] = use(queue) }
        let shares = TotalShares(of: limit, core.queues.mapValues(\.row.limits))
        var shrinking: [RegionID: UInt64] = [:]
        for (region, need, entries) in needs where need > 0 {
            let own = uses[region] ?? 0
            let wanted = own &+ need
            let allowed = shares.allowance(of: region, usage: uses)
            uses[region] = min(wanted, allowed)
            guard wanted > allowed else { continue }
            guard core.queues[region].map({ dropsOldest($0) }) == true, need <= allowed else {
                // The most that this region could use: the total limit less the shares reserved for other regions.
                let most = shares.allowance(of: region, usage: [:])
                let unit = kind == .totalBytes ? "bytes" : "entries"
                let otherwise = "Wait until the regions have received their queues, or raise the total limit."
                let advice = Self.neverFitsAdvice(limit: most, entries: entries, "the total or the region's share")
                throw .full(
                    region,
                    limit: kind,
                    "The total limit for all queues is \(limit) \(unit). Region '\(region)' can currently use "
                        + "\(allowed) of them and already uses \(own), so \(need) more do not fit. "
                        + "\(ErrorText.nothingQueued). "
                        + "\(need > most ? advice : otherwise)",
                    neverFits: need > most
                )
            }
            shrinking[region] = allowed - need
        }
        return shrinking
    }

    /// Sets how much all queues may hold together.
    package mutating func setTotalLimits(_ limits: TotalLimits) throws(HoldfastError) {
        guard limits != core.totalLimits else { return }
        core.totalLimits = limits
        let key = Key.controller(ControllerRows.Name.limits.rawValue)
        try put(limits.encoded(), key: key, in: .controller)
        // Also store a new time, which identifies the newer of two copies of this row's page.
        forceCommit()
        for queue in core.queues.values { markDirty(queue) }
    }

    package var totalLimits: TotalLimits { core.totalLimits }

    /// Sets the limits of some regions' queues, for all of these regions or for none.
    ///
    /// Throws if the regions' reserved shares of the total limit would add up to more than 100 %.
    package mutating func setLimits(_ limits: [RegionID: QueueLimits]) throws(HoldfastError) {
        for region in limits.keys.sorted() { _ = try queue(region) }
        try QueueLimits.checkShares(core.queues.mapValues(\.row.limits).merging(limits) { $1 })
        for (region, limits) in limits { try changeRow(of: region) { $0.limits = limits } }
    }
}
