import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats
import Logging

/// The store as `holdfast replay` uses it: opened on demand, and closed during long waits.
///
/// Only one process can have a store open for writing, and a replay can run for days. It therefore releases the store
/// while it waits or while a send is slow, and about once a second under continuous load, so that other commands get a
/// turn. A separate lock file for the region keeps a second replay from sending the same queue in those gaps. If a
/// service has the store open, the operations are forwarded to that service instead.
///
/// Only one task changes the store. Other tasks read it with ``queueStatistics()``, which needs no lock.
final class TransientStore: ReplayQueues {
    private struct State: Sendable {
        /// The most recent handle on the store, which is kept after closing because it still provides the store's
        /// clock.
        var store: StoreAccess
        var isOpen = true
        /// The epoch when the last batch was read.
        var epoch: UInt64
        /// When the region's last heartbeat was recorded, in elapsed milliseconds.
        ///
        /// It is nil if that heartbeat failed or caused a failover event, so that the next one is not throttled.
        var heardAt: Int64?
        /// When the store was last opened or closed.
        var since = System.monotonicNanoseconds
    }

    let signal = QueueSignal()
    let heartbeats = QueueSignal()
    let consumers = ConsumerRegistry()
    let region: RegionID
    let storeID: StoreID
    /// The deployment's regions and its heartbeat timeout, both read once when the replay begins.
    let regions: [RegionID]
    let suspectAfterMilliseconds: Int64
    /// The store's path as it was given on the command line.
    private let given: String
    /// The lock that makes this process the region's only sender.
    ///
    /// It is nil if the lock file could not be created, in which case the store must stay open during sends.
    private let sending: FileLock?
    private let state: Lock<State>

    /// The store is closed whenever the replay is about to wait for at least this many milliseconds.
    ///
    /// Closing it would prolong a shorter wait, such as that between two requests to a rate-limited region.
    private static let waitMilliseconds = Int64(freeMilliseconds)
    /// During a send to a region that failed before, the store is closed after this many milliseconds.
    private static let sendMilliseconds: Int64 = 200
    /// The time in milliseconds for which the replay may keep the store open before it gives other processes a turn.
    ///
    /// After that time, the store is closed at the next wait or send, however short that is. The store is also closed
    /// during a single send that takes this long.
    private static let heldMilliseconds: UInt64 = 1000
    /// Once closed, the store is not reopened for this many milliseconds, so that a waiting process can take its lock.
    private static let freeMilliseconds: UInt64 = 100
    /// The polling interval, in milliseconds, for a queue that other processes can change.
    private static let readMilliseconds: Int64 = 250

    /// Opens the store at the path on the command line, to send to a region.
    ///
    /// Waits while another process has the store.
    static func open(_ given: String, _ region: RegionID) async throws -> TransientStore {
        let path = StoreLocation(given).store
        // Reject an unknown region before waiting for the store.
        _ = try queueStatistics(at: path, region)
        let store = try await open(given)
        do {
            let sending = try acquireSenderLock(path, region)
            // If a service has the store open, claim the queue with an empty read, which fails at once if that service
            // delivers to the region itself.
            let epoch = store.isOwn ? nil : try await store.head(of: region, entriesMax: 0, bytesMax: 0).epoch
            let stored = try await store.state()
            return TransientStore(
                region: region,
                sending: sending,
                stored: stored,
                state: State(store: store, epoch: epoch ?? stored.machine.epoch)
            )
        } catch {
            await store.close()
            throw (error as? HoldfastError)?.at(path) ?? error
        }
    }

    private init(region: RegionID, sending: FileLock?, stored: StoreState, state: State) {
        let configuration = stored.machine.configuration
        storeID = stored.superblock.store
        (given, self.region, self.sending, self.state) = (state.store.path, region, sending, Lock(state))
        (regions, suspectAfterMilliseconds) = (configuration.regions, configuration.suspectAfterMilliseconds)
    }

    /// The directory with the store's files.
    var path: String { StoreLocation(given).store }

    /// The epoch when the last batch was read.
    var epoch: UInt64 { state.withLock(\.epoch) }

    /// The queue's statistics as of the last commit by any process.
    func queueStatistics() throws(HoldfastError) -> QueueStatistics { try Self.queueStatistics(at: path, region) }

    private static func queueStatistics(at path: String, _ region: RegionID) throws(HoldfastError) -> QueueStatistics {
        try StoreReader.open(path).withSnapshot(at: region) { _, row in QueueStatistics(region, row) }
    }

    /// Closes the store at the end of the replay.
    func close() async {
        let now = state.withLock { $0 }
        if now.isOpen { await now.store.close() }
        guard let sending, !FileSystem.isRemovedOrReplaced(Self.lockPath(path, region), sending.identity) else {
            return
        }
        // Remove the file while the lock is held. A process that waits for the lock then finds that the file is gone,
        // and creates another.
        try? FileSystem.remove(Self.lockPath(path, region))
    }

    // MARK: Opening and closing

    /// Opens the store if necessary; use the result before the next wait, which can close the store.
    private func openIfNeeded() async throws(HoldfastError) -> StoreAccess {
        let now = state.withLock { $0 }
        if now.isOpen { return now.store }
        let free = (System.monotonicNanoseconds - now.since) / 1_000_000
        if free < Self.freeMilliseconds { try? await Task.sleep(for: .milliseconds(Self.freeMilliseconds - free)) }
        let store = try await Self.open(given)
        state.withLock { $0 = State(store: store, epoch: $0.epoch) }
        return store
    }

    /// Opens the store, queuing behind the processes that are already waiting for it.
    ///
    /// Signals do not end this wait, because the replay handles them and finishes a send first.
    private static func open(_ path: String) async throws(HoldfastError) -> StoreAccess {
        try await StoreAccess(path, endsBySignals: false)
    }

    /// Closes the store; a connection to a service stays open, because it blocks no other process.
    private func releaseStore() async {
        let now = state.withLock { $0 }
        guard now.isOpen, now.store.isOwn else { return }
        await now.store.close()
        state.withLock { state in
            state.isOpen = false
            state.since = System.monotonicNanoseconds
        }
    }

    func withStoreReleased<Value: Sendable>(_ part: ReplayPart, _ body: () async -> Value) async -> Value {
        let now = state.withLock { $0 }
        guard now.isOpen else { return await body() }
        let isHeldLong = (System.monotonicNanoseconds - now.since) / 1_000_000 >= Self.heldMilliseconds
        switch part {
        case .wait(let milliseconds):
            if isHeldLong || milliseconds >= Self.waitMilliseconds { await releaseStore() }
        case .send where sending == nil: break
        case .send(let hasFailed):
            if isHeldLong { await releaseStore() }
            guard !isHeldLong else { break }
            // Close the store if the send is slow. Leaving this scope when the send ends cancels the timer.
            async let _: Void = releaseStore(after: hasFailed ? Self.sendMilliseconds : Int64(Self.heldMilliseconds))
            return await body()
        }
        return await body()
    }

    private func releaseStore(after milliseconds: Int64) async {
        guard (try? await Task.sleep(for: .milliseconds(milliseconds))) != nil else { return }
        await releaseStore()
    }

    // MARK: The lock for sending

    static func lockPath(_ path: String, _ region: RegionID) -> String { "\(path)/replay-\(region).lock" }

    /// Locks the region for this process, so that no other process sends to it while the store is closed.
    ///
    /// Returns nil where no lock file can be created, for example on a full disk.
    private static func acquireSenderLock(_ path: String, _ region: RegionID) throws -> FileLock? {
        let file = lockPath(path, region)
        while let attempt = try? FileLock.attempt(file, beside: path + "/" + DataFile.name) {
            guard case .held(let lock) = attempt else {
                throw Failure(
                    .inUse,
                    code: "replayerActive",
                    "Another 'holdfast replay' is already sending to region '\(region)' from this store. This one "
                        + "sent nothing.",
                    next: "holdfast queues \(shellQuoted(path))"
                )
            }
            // The previous holder may have deleted the lock file after this process opened it. A lock on a deleted file
            // excludes nobody, so try again in that case.
            if !FileSystem.isRemovedOrReplaced(file, lock.identity) { return lock }
        }
        return nil
    }
}

// MARK: Access for the replay service

extension TransientStore {
    var ownStore: ReplayStore? { nil }
    var logger: Logger { .silent }
    var source: any TimeSource { SystemTime() }
    var now: Timestamp { state.withLock(\.store).now }

    func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        let now = state.withLock { $0 }
        return now.isOpen ? try await now.store.read(body) : try StoreReader.open(path).withSnapshot(body)
    }

    func readHead(
        _ region: RegionID,
        from position: UInt64?,
        entriesMax: Int,
        bytesMax: Int
    ) async throws(HoldfastError) -> ReplayStore.Head {
        let head = try await openIfNeeded().head(of: region, from: position, entriesMax: entriesMax, bytesMax: bytesMax)
        state.withLock { $0.epoch = head.epoch }
        return head
    }

    func waitForChange(of region: RegionID, after version: UInt64) async {
        // Poll, because changes by other processes do not wake this one.
        await signal.wait(for: region, after: version, atMost: Self.readMilliseconds, by: source)
    }

    func commit(_ command: FailoverCommand, adding puts: [Int], by requester: Requester) async throws(HoldfastError)
        -> FailoverOutcome
    {
        defer { signal.wakeAll() }
        return try await openIfNeeded().execute(command, ["rowBytes": puts.isEmpty ? nil : puts])
    }

    func recordResponse(from region: RegionID) async {
        heartbeats.wake(region)
        // Record the heartbeat only if the store is already open, because reopening it would block other processes.
        let (now, time) = (state.withLock { $0 }, System.elapsedMilliseconds)
        // Throttle the heartbeats: each one dirties another page in the next commit, and a region can receive thousands
        // of batches per second.
        guard now.isOpen, now.heardAt.map({ time - $0 >= FailoverState.behindMilliseconds }) ?? true else { return }
        // Ignore a failure to record the heartbeat: it does not affect delivery, and the next delivery records another.
        let events = try? await now.store.execute(.response(region)).events
        state.withLock { $0.heardAt = events?.isEmpty == true ? time : nil }
    }
}
