internal import HoldfastCore
public import RegionFailover
public import ReplayStore

extension ReplicatedController {
    /// Returns a region's dead letters from this replica, in order of position.
    ///
    /// - Parameters:
    ///   - region: The region that has not received them.
    ///   - position: The first position.
    ///   - limit: The maximum number of dead letters to return.
    ///   - consistency: How recent the data must be.
    /// - Returns: The letters; empty if there are none from `position` on.
    /// - Throws: `HoldfastError`: the errors of ``Replica/wait(for:)``, `unknownRegion`, `needsSnapshot`, `closed` or
    ///   `ioFailed`.
    public func deadLetters(
        for region: RegionID,
        from position: UInt64 = 0,
        limit: Int = 1000,
        _ consistency: ReadConsistency = .linearizable
    ) async throws(HoldfastError) -> [DeadLetter] {
        try await replica.wait(for: consistency)
        return try await replica.stateMachine.store.deadLetters(of: region, from: position, limit: limit)
    }

    /// Returns the positions of the selected dead letters whose key has a newer write in the queue.
    ///
    /// Retrying them would deliver stale values after the newer ones; see `RegionFailoverController`.
    ///
    /// - Returns: The positions; empty if no selected dead letter has been superseded.
    /// - Throws: `HoldfastError`: the errors of ``Replica/wait(for:)``, `unknownRegion`, `needsSnapshot`, `closed` or
    ///   `ioFailed`.
    public func replacedDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection = .all,
        _ consistency: ReadConsistency = .linearizable
    ) async throws(HoldfastError) -> Set<UInt64> {
        try await replica.wait(for: consistency)
        return Set(try await replica.stateMachine.store.supersededDeadLetters(of: region, selection).replaced)
    }

    /// Returns the positions of the selected dead letters whose key may have a newer write.
    ///
    /// - Returns: The positions, including those of the later dead letters of the same keys.
    /// - Throws: `HoldfastError`: the errors of ``Replica/wait(for:)``, `unknownRegion`, `needsSnapshot`, `closed` or
    ///   `ioFailed`.
    public func undecidedDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection = .all,
        _ consistency: ReadConsistency = .linearizable
    ) async throws(HoldfastError) -> Set<UInt64> {
        try await replica.wait(for: consistency)
        return Set(try await replica.stateMachine.store.supersededDeadLetters(of: region, selection).undecided)
    }

    /// Requeues dead letters at the end of the queue; see `RegionFailoverController`.
    ///
    /// Writes that become dead letters during the call are not included. The call works in batches and is not atomic.
    /// After an error, `HoldfastError/count` is the number that are known to have been requeued.
    ///
    /// - Returns: How many were queued.
    /// - Throws: `HoldfastError`: `illegalTransition` if an old value could overwrite a newer one and `force` is not
    ///   set, another refusal, or an error of the proposal, such as `outcomeUnknown`.
    @discardableResult
    public func retryDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection = .all,
        force: Bool = false
    ) async throws(HoldfastError) -> UInt64 {
        try await ReplicatedQueues(self).retryDeadLetters(region, selection, force: force)
    }

    /// Drops dead letters: they count as dropped, and their positions are recorded as lost entries.
    ///
    /// See `RegionFailoverController`.
    ///
    /// - Returns: How many were dropped.
    /// - Throws: `HoldfastError`: a refusal, or an error of the proposal, such as `outcomeUnknown`.
    @discardableResult
    public func dropDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection
    ) async throws(HoldfastError) -> UInt64 {
        try await resolveDeadLetters(region, selection) { .dropDead(region, $0, below: $1) }
    }

    func resolveDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection,
        _ command: (_ selection: DeadLetterSelection, _ end: UInt64) -> FailoverCommand
    ) async throws(HoldfastError) -> UInt64 {
        try await ReplicatedQueues(self).resolveDeadLetters(region, selection) {
            (part, end) async throws(HoldfastError) in
            try await commit(command(part, end)).processed
        }
    }
}
