package import HoldfastZstd
package import RegionFailover
package import ReplayFormat

/// A store that can be read: one that this process has open, or the files of one that a service has open.
package protocol StoreReading: Sendable {
    /// Decompresses blocks.
    var codec: FrameCodec { get }

    /// Reads the store as of the last commit; `body` can run several times, so it must have no other effect.
    func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value
}

extension ReplayStore: StoreReading {}

extension StoreReading {
    /// The statistics of every queue, in the byte order of the regions' names.
    package func statistics() async throws(HoldfastError) -> [QueueStatistics] {
        try await read { (view) throws(HoldfastError) in try view.queueStatistics() }
    }

    package func statistics(of region: RegionID) async throws(HoldfastError) -> QueueStatistics {
        try await read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            return QueueStatistics(region, row, isOfReplica: view.superblock.mode != .local)
        }
    }

    package func totalLimits() async throws(HoldfastError) -> TotalLimits {
        try await read { (view) throws(HoldfastError) in try view.totalLimits() }
    }

    package func replaySettings(for region: RegionID) async throws(HoldfastError) -> ReplaySettings {
        try await read { (view) throws(HoldfastError) in
            guard try view.regionRow(region) != nil else { throw .unknownRegion(region) }
            return try view.replaySettings(region)
        }
    }

    /// A region's dead letters from a position on, in order, at most `limit` of them.
    package func deadLetters(
        of region: RegionID,
        from position: UInt64,
        limit: Int
    ) async throws(HoldfastError) -> [DeadLetter] {
        try await read { (view) throws(HoldfastError) in
            var letters: [DeadLetter] = []
            try view.deadLetters(of: region, from: position) { (letter) throws(HoldfastError) in
                guard letters.count < limit else { return false }
                letters.append(letter)
                return true
            }
            return letters
        }
    }

    /// Estimates which entries the next append to each region would drop if `limits` and `total` replaced the current
    /// limits.
    ///
    /// `accepted`: A reading of the system's clocks. If it is given, the estimate assumes that the store has accepted
    /// that wall-clock time, so that time skipped by a clock jump counts towards the entries' age.
    package func dropEstimates(
        of limits: [RegionID: QueueLimits] = [:],
        total: TotalLimits? = nil,
        accepting accepted: StoreClock.Reading? = nil,
        now: Timestamp
    ) async throws(HoldfastError) -> [RegionID: DropEstimate] {
        let codec = codec
        return try await read { (view) throws(HoldfastError) in
            let wanted = if let total { total } else { try view.totalLimits() }
            let clock = view.superblock.clock.map { clock in accepted.map(clock.accepting) ?? clock }
            return try view.dropEstimates(limits, total: wanted, clock: clock, now: now) {
                (block) throws(FormatError) in try block.entries(codec)
            }
        }
    }
}

extension StoreView {
    /// The statistics of every queue, in the order of the regions' names.
    package func queueStatistics() throws(HoldfastError) -> [QueueStatistics] {
        let isOfReplica = superblock.mode != .local
        return try regionRows().map { QueueStatistics($0.0, $0.1, isOfReplica: isOfReplica) }
    }
}
