package import Logging
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

/// The interface through which a ``ReplayService`` reads and changes queues.
///
/// The queues can be in a local store of this process, in a replica's store, which is changed through the replicated
/// log, or in a store that another process has open.
package protocol ReplayQueues: Sendable {
    /// The store with the queues; nil if another process can have it open.
    var ownStore: ReplayStore? { get }
    var logger: Logger { get }
    var consumers: ConsumerRegistry { get }
    /// Wakes the tasks that wait for a queue to change.
    var signal: QueueSignal { get }
    /// Counts the heartbeats of each region, and wakes the tasks that wait for one.
    var heartbeats: QueueSignal { get }
    /// The clock for waits and durations.
    var source: any TimeSource { get }
    /// The controller's time.
    var now: Timestamp { get }
    /// The regions of the deployment.
    var regions: [RegionID] { get }
    /// How long a region may go without a heartbeat before it becomes suspect.
    var suspectAfterMilliseconds: Int64 { get }

    /// Registers a replay service; ``end()`` unregisters it.
    func begin()
    func end() async

    /// Reads the queues as of the last commit.
    func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value

    /// Reads the first entries of a queue, or those from `position` on.
    func readHead(
        _ region: RegionID,
        from position: UInt64?,
        entriesMax: Int,
        bytesMax: Int
    ) async throws(HoldfastError) -> ReplayStore.Head

    /// Returns once a queue may have changed since `version`.
    func waitForChange(of region: RegionID, after version: UInt64) async

    /// Runs `body`, a wait or a send that does not use the store, so that an implementation may release the store
    /// meanwhile.
    func withStoreReleased<Value: Sendable>(_ part: ReplayPart, _ body: () async -> Value) async -> Value

    /// Executes a command in one transaction, and records a change of the primary that results from it.
    ///
    /// `puts`: The maximum size in bytes of each large value that the command writes, for the check of free disk space.
    func commit(_ command: FailoverCommand, adding puts: [Int], by requester: Requester) async throws(HoldfastError)
        -> FailoverOutcome

    /// Reports that a region has responded to a batch or a probe; the controller decides whether that is a heartbeat.
    func recordResponse(from region: RegionID) async
}

/// Queues in a store that this process has open.
package protocol StoreQueues: ReplayQueues {
    var store: ReplayStore { get }
}

extension StoreQueues {
    package var ownStore: ReplayStore? { store }
    package var logger: Logger { store.options.logger }
    package var signal: QueueSignal { store.signal }
    package var heartbeats: QueueSignal { store.heartbeats }

    package func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        // Check this first: a poisoned store can still be read, but would never wake a task that waits for a change.
        try store.checkUsable()
        return try await store.read(body)
    }

    package func readHead(
        _ region: RegionID,
        from position: UInt64?,
        entriesMax: Int,
        bytesMax: Int
    ) async throws(HoldfastError) -> ReplayStore.Head {
        try await store.readHead(region, from: position, entriesMax: entriesMax, bytesMax: bytesMax, now: { now })
    }
}

extension ReplayQueues {
    package func begin() {}
    package func end() async {}

    package func waitForChange(of region: RegionID, after version: UInt64) async {
        await signal.wait(for: region, after: version)
    }

    package func withStoreReleased<Value: Sendable>(_ part: ReplayPart, _ body: () async -> Value) async -> Value {
        await body()
    }

    /// Commits a command that writes no large value.
    @discardableResult
    package func commit(_ command: FailoverCommand, by requester: Requester = .replay) async throws(HoldfastError)
        -> FailoverOutcome
    {
        try await commit(command, adding: [], by: requester)
    }

    /// Acknowledges a batch for a consumer that has claimed its queue with the number `claim`.
    package func acknowledge(_ batch: ReplayBatch, claim: UInt64) async throws(HoldfastError) -> AcknowledgeReceipt {
        try ownStore?.checkClaim(batch.region, claim)
        return try await commitAcknowledgement(of: batch).acknowledged
    }
}

/// A phase of the replay that does not use the store.
package enum ReplayPart: Sendable {
    /// The replay waits for up to this many milliseconds, or until a queue changes.
    case wait(milliseconds: Int64)
    /// The replay sends a batch; `hasFailed` says that the previous send failed, so this one may last until its
    /// timeout.
    case send(hasFailed: Bool)
}

extension QueueSignal {
    /// Returns when a queue has changed since `version`, or after `milliseconds`.
    package func wait(
        for region: RegionID?,
        after version: UInt64,
        atMost milliseconds: Int64,
        by time: any TimeSource
    ) async {
        _ = try? await time.run(within: milliseconds) { await self.wait(for: region, after: version) }
    }
}
