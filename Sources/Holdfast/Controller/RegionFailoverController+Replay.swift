public import RegionFailover
public import ReplayFormat
public import ReplayStore

extension RegionFailoverController {
    // MARK: Replay settings

    /// The replay settings of a region.
    ///
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    public func replaySettings(for region: RegionID) async throws(HoldfastError) -> ReplaySettings {
        try await store.replaySettings(for: region)
    }

    /// Sets the replay settings of a region.
    ///
    /// They survive a restart. A running ``ReplayService`` applies them within a second.
    ///
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `poisoned` or `ioFailed`.
    public func setReplaySettings(_ settings: ReplaySettings, for region: RegionID) async throws(HoldfastError) {
        _ = try await commit(.setReplaySettings(region, settings))
    }

    // MARK: Dead letters

    /// The dead letters of a region, in the order of their former positions in the queue.
    ///
    /// - Parameters:
    ///   - region: The region that has not received them.
    ///   - position: The first position to read.
    ///   - limit: The maximum number of dead letters to return.
    /// - Returns: The dead letters; none if the region has none.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    public func deadLetters(
        for region: RegionID,
        from position: UInt64 = 0,
        limit: Int = 1000
    ) async throws(HoldfastError) -> [DeadLetter] {
        try await store.deadLetters(of: region, from: position, limit: limit)
    }

    /// Queues dead letters again, at the end of the region's queue.
    ///
    /// Each dead letter gets a new position, and the move is durable on return. One transaction moves up to 16,384 dead
    /// letters or 64 MiB, so a larger call is not atomic: after an error, ``HoldfastError/count`` of them are queued,
    /// and the others are still dead letters.
    ///
    /// With the policy `parkKey`, a running replay parks a key's writes again as long as that key has any dead letter
    /// left. Pause the replay first if a key has more dead letters than one transaction moves.
    ///
    /// ```swift
    /// for letter in try await controller.deadLetters(for: "eu") {
    ///     print(letter.position, letter.write.keyText, letter.reason)
    /// }
    ///
    /// // Fix the cause, and check that the key has no newer write, which the retry would overwrite.
    /// try await controller.retryDeadLetters("eu", .key(Array("user:7".utf8)))
    /// ```
    ///
    /// - Parameters:
    ///   - region: The region.
    ///   - selection: The dead letters to queue again.
    /// - Returns: The number of letters that were queued.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `full`, `closed`, `damaged`, `poisoned` or `ioFailed`.
    @discardableResult
    public func retryDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection = .all
    ) async throws(HoldfastError) -> UInt64 {
        try await retryDeadLetters(region, selection, FailoverCommand.Context())
    }

    func retryDeadLetters(_ region: RegionID, _ selection: DeadLetterSelection, _ context: FailoverCommand.Context)
        async throws(HoldfastError) -> UInt64
    {
        let (store, clock) = (store, clock)
        return try await LocalQueues(self).resolveDeadLetters(region, selection) {
            (selection, end) async throws(HoldfastError) in
            try await store.retryDead(region, selection, below: end, now: clock.now) {
                (transaction) throws(HoldfastError) in
                try transaction.check(context)
            }
        }
    }

    /// Drops dead letters: they count as dropped entries, and the store keeps only their positions.
    ///
    /// - Parameters:
    ///   - region: The region, to which replay will then never deliver these writes.
    ///   - selection: The dead letters to drop.
    /// - Returns: The number of letters that were dropped.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `damaged`, `poisoned` or `ioFailed`.
    @discardableResult
    public func dropDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection
    ) async throws(HoldfastError) -> UInt64 {
        try await dropDeadLetters(region, selection, FailoverCommand.Context())
    }

    func dropDeadLetters(_ region: RegionID, _ selection: DeadLetterSelection, _ context: FailoverCommand.Context)
        async throws(HoldfastError) -> UInt64
    {
        try await LocalQueues(self).resolveDeadLetters(region, selection) {
            (selection, end) async throws(HoldfastError) in
            try await commit(FailoverCommand.dropDead(region, selection, below: end).with(context)).processed
        }
    }

    /// The positions of the selected dead letters whose key has a newer write in the queue.
    ///
    /// ``retryDeadLetters(_:_:)`` would deliver their old values after the newer ones. If each write replaces the value
    /// of its key, drop these dead letters first with ``dropDeadLetters(_:_:)``.
    ///
    /// Newer writes that have left the queue are not found, since the store does not keep their keys. Where the order
    /// is unknown, ``undecidedDeadLetters(_:_:)`` returns the dead letter instead.
    ///
    /// - Parameters:
    ///   - region: The region that has not received them.
    ///   - selection: The dead letters to compare.
    /// - Returns: Their positions; empty if no queued write supersedes a selected dead letter.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    /// - Complexity: It reads the whole queue, unless there are no such dead letters.
    public func replacedDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection = .all
    ) async throws(HoldfastError) -> Set<UInt64> {
        Set(try await store.supersededDeadLetters(of: region, selection).replaced)
    }

    /// Finds the dead letters whose key has a write in the queue that may be newer or older.
    ///
    /// The store has no evidence of their order, so it is safe neither to retry nor to drop them without looking at the
    /// writes. The result includes the later dead letters of the same keys.
    ///
    /// - Parameters:
    ///   - region: The region that has not received them.
    ///   - selection: The dead letters to compare.
    /// - Returns: Their positions, none of which ``replacedDeadLetters(_:_:)`` returns.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    /// - Complexity: It reads the whole queue, unless there are no such dead letters.
    public func undecidedDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection = .all
    ) async throws(HoldfastError) -> Set<UInt64> {
        Set(try await store.supersededDeadLetters(of: region, selection).undecided)
    }

    // MARK: Sync points

    /// Returns a token for all entries that are queued for a region now, with which you can wait until they have left
    /// the queue.
    ///
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    public func syncPoint(for region: RegionID) async throws(HoldfastError) -> SyncPoint {
        let storeID = storeID
        return try await store.read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            return SyncPoint(region: region, through: row.nextPosition - 1, store: storeID, queue: row.number)
        }
    }

    /// Waits until every entry that was queued before the token was taken has left the queue.
    ///
    /// - Parameters:
    ///   - point: The token.
    ///   - milliseconds: The timeout; nil for no limit.
    /// - Returns: How many entries were parked or lost during the wait.
    /// - Throws: ``HoldfastError``, with `staleToken` when the queue was removed or the token is from another store,
    ///   `replayPending` with the number of remaining entries when the time is up, `cancelled`, `closed`, `poisoned`,
    ///   `damaged` or `ioFailed`.
    @discardableResult
    public func wait(
        for point: SyncPoint,
        atMost milliseconds: Int64? = nil
    ) async throws(HoldfastError) -> SyncOutcome {
        let deadline = milliseconds.map { milliseconds -> Int64 in
            let (end, overflow) = clock.source.elapsedMilliseconds.addingReportingOverflow(max(0, milliseconds))
            return overflow ? .max : end
        }
        let begin = try await queueRow(of: point)
        while true {
            let version = store.signal.version(of: point.region)
            let row = try await queueRow(of: point)
            // Check that the store is usable before waiting: a store that has failed does not change, and would never
            // wake this task.
            try store.checkUsable()
            if row.headPosition > point.through {
                return SyncOutcome(
                    parked: row.counters.dead &+ row.counters.retried &- begin.counters.dead &- begin.counters.retried,
                    gone: row.gone &- begin.gone
                )
            }
            guard !Task.isCancelled else {
                throw HoldfastError(code: .cancelled, message: "The task was cancelled while it waited.")
            }
            let left = deadline.map { $0 - clock.source.elapsedMilliseconds }
            guard left ?? 1 > 0 else {
                let pending = min(row.entries, point.through - row.headPosition + 1)
                var error = HoldfastError(
                    code: .replayPending,
                    message:
                        "Region '\(point.region)' has not yet received \(pending) of the entries up to position "
                        + "\(point.through). Nothing was changed. Wait again, or check its replay.",
                    region: point.region
                )
                error.count = pending
                throw error
            }
            if let left {
                await store.signal.wait(for: point.region, after: version, atMost: left, by: clock.source)
            } else {
                await store.signal.wait(for: point.region, after: version)
            }
        }
    }

    private func queueRow(of point: SyncPoint) async throws(HoldfastError) -> RegionRow {
        try await store.read { (view) throws(HoldfastError) in
            let row = try view.regionRow(point.region)
            guard point.store == view.superblock.store, let row, row.number == point.queue else {
                throw HoldfastError(
                    code: .staleToken,
                    message:
                        "The sync point is from another store, or from a queue of region '\(point.region)' that has "
                        + "since been removed. Take a new sync point.",
                    region: point.region
                )
            }
            return row
        }
    }
}

/// A token for all entries that were queued for a region at one moment.
///
/// Its text form can be stored or sent to another process. Any process that has the store open can wait for it, even
/// after a restart.
public struct SyncPoint: Sendable, Hashable, CustomStringConvertible {
    /// The region whose queue the token refers to.
    public let region: RegionID
    /// The last position that the token covers; 0 if nothing had been queued.
    public let through: UInt64
    let store: StoreID
    let queue: UInt32

    /// The token as text: store, queue, position and region, separated by colons.
    public var description: String { "\(store):\(queue):\(through):\(region)" }
}

extension SyncPoint {
    /// Parses the text of a token; nil if the text is invalid.
    public init?(_ text: String) {
        let parts = text.split(separator: ":", maxSplits: 3, omittingEmptySubsequences: false)
        guard parts.count == 4, let store = StoreID(uuid: String(parts[0])), let queue = UInt32(parts[1]),
            let through = UInt64(parts[2]), let region = try? RegionID(String(parts[3]))
        else { return nil }
        self.init(region: region, through: through, store: store, queue: queue)
    }
}

/// What happened to the entries before a ``SyncPoint`` during a wait for it.
public struct SyncOutcome: Sendable, Hashable {
    /// The number of the region's entries that were parked as dead letters during the wait.
    public var parked: UInt64
    /// The number of the region's entries that were dropped or found damaged during the wait.
    public var gone: UInt64
    /// Whether the region received every entry that left the queue during the wait.
    public var isComplete: Bool { parked == 0 && gone == 0 }
}
