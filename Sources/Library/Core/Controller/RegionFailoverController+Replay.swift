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
    /// Without `force`, the call fails if an old value could overwrite a newer one: if a key has a later write in the
    /// queue or gets one during the call, or if a write may have overtaken the dead letter.
    ///
    /// Under the policy `parkKey`, a running replay parks a key's writes again as long as that key has any dead
    /// letter left. Pause the replay first if a key has more dead letters than one transaction moves.
    ///
    /// ```swift
    /// for letter in try await controller.deadLetters(for: "eu") {
    ///     print(letter.position, letter.write.keyText, letter.reason)
    /// }
    ///
    /// // Fix the cause first.
    /// try await controller.retryDeadLetters("eu", .key(Array("user:7".utf8)))
    /// ```
    ///
    /// - Parameters:
    ///   - region: The region.
    ///   - selection: The dead letters to queue again.
    ///   - force: Whether to skip the check of the order, because every write counts or the receiver compares clocks.
    /// - Returns: The number of letters that were queued.
    /// - Throws: ``HoldfastError``, with `illegalTransition` if the check fails, `unknownRegion`, `full`, `closed`,
    ///   `damaged`, `poisoned` or `ioFailed`.
    @discardableResult
    public func retryDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection = .all,
        force: Bool = false
    ) async throws(HoldfastError) -> UInt64 {
        try await LocalQueues(self).retryDeadLetters(region, selection, force: force)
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
    /// ``retryDeadLetters(_:_:force:)`` refuses them. If each write replaces the value of its key, drop these dead
    /// letters first with ``dropDeadLetters(_:_:)``.
    ///
    /// Where the order is unknown, ``undecidedDeadLetters(_:_:)`` returns the dead letter instead.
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

    /// Finds the dead letters whose key may have a newer write, in the queue or already delivered.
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
        try await LocalQueues(self).syncPoint(for: region)
    }

    /// Waits until every entry that was queued before the token was taken has left the queue.
    ///
    /// - Parameters:
    ///   - point: The token.
    ///   - milliseconds: The timeout; nil for no limit.
    /// - Returns: Whether the region has received all of them.
    /// - Throws: ``HoldfastError``, with `staleToken` when the queue was removed or the token is from another store,
    ///   `replayPending` with the number of remaining entries when the time is up, `cancelled`, `closed`, `poisoned`,
    ///   `damaged` or `ioFailed`.
    @discardableResult
    public func wait(
        for point: SyncPoint,
        atMost milliseconds: Int64? = nil
    ) async throws(HoldfastError) -> SyncOutcome {
        try await LocalQueues(self).wait(for: point, atMost: milliseconds)
    }
}
