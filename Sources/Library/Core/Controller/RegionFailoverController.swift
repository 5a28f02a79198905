private import HoldfastPlatform
private import Logging
public import RegionFailover
public import ReplayFormat
public import ReplayStore

/// Decides which region is the acting primary, and stores the writes that the other regions have not received yet.
///
/// The state and the queues are in one directory. Each change is one durable transaction. When the call returns, the
/// change survives a crash of the process, a crash of the system and a power loss. When it throws, nothing has changed,
/// unless the error says that the outcome is unknown. Concurrent calls share a transaction.
///
/// While it is open, the controller accepts commands from the `holdfast` tool and from other programs on its control
/// socket. See `Documentation/API.md`.
///
/// Use one controller for each deployment. Two controllers without a common replicated log are two deployments, each
/// with its own primary. See `Documentation/Failover.md`.
public final class RegionFailoverController: Sendable, LeaseIssuer {
    let store: ReplayStore
    let failover: FailoverState
    let clock: ControllerClock
    let backpressure: AppendBackpressure
    let gauges: StoreGauges
    let consumers = ConsumerRegistry()
    let primaryChanges: PrimaryChanges
    let shutdownRefCount = ShutdownRefCount()
    package let leases: LeaseTracker
    private let server = Lock<ControlServer?>(nil)
    private let lastTickFailure = Lock<HoldfastError?>(nil)

    private init(_ store: ReplayStore, _ failover: FailoverState, _ clock: ControllerClock) {
        self.store = store
        primaryChanges = PrimaryChanges(store.options.logger)
        self.failover = failover
        self.clock = clock
        backpressure = AppendBackpressure(store: store, time: clock.source)
        leases = LeaseTracker(clock.source)
        gauges = StoreGauges(store.options.metrics)
        guard store.options.listens else { return }
        let data = store.path + "/" + DataFile.name
        let started = ControlServer.start(in: store.path, beside: data, store.options.logger) { [weak self] in
            self.map(LocalQueues.init)
        }
        server.withLock { $0 = started }
    }

    // Remove the socket before the store's lock is released, because the next holder of the lock creates its own.
    deinit { server.withLock { $0 }?.stop() }

    /// The error of the last tick, the periodic check of the failure detector; nil if it succeeded.
    var tickFailure: HoldfastError? {
        get { lastTickFailure.withLock { $0 } }
        set { lastTickFailure.withLock { $0 = newValue } }
    }

    // MARK: Opening and closing

    /// Creates a store at `path` for a new deployment, and opens it.
    ///
    /// The initial primary is `firstPrimary`, or else the local region. The other regions are secondaries, all are
    /// healthy, and the epoch is 1. This state is durable on return. If this throws, there is no store at `path`, and
    /// the next attempt reuses any files that were left behind.
    ///
    /// - Parameters:
    ///   - path: An empty directory, or a new one in an existing parent directory. A new one gets the mode 0700.
    ///   - configuration: The regions and the failover settings.
    ///   - limits: The limits of each region's queue.
    ///   - options: The options of the store.
    ///   - time: The source of the controller's time.
    /// - Returns: The open controller.
    /// - Throws: ``HoldfastError``, with `invalidConfiguration`, `alreadyExists`, `inUse`, `alreadyOpen`,
    ///   `networkFileSystem`, `notPermitted`, `full` or `ioFailed`.
    public static func create(
        at path: String,
        configuration: FailoverConfiguration,
        limits: QueueLimits = .unlimited,
        options: StoreOptions = .standard,
        time: any TimeSource = SystemTime()
    ) async throws(HoldfastError) -> RegionFailoverController {
        let storeClock = StoreClock(time.reading)
        let clock = ControllerClock(time, storeClock)
        let machine = try mappingFailoverErrors { () throws(FailoverError) in
            try FailoverMachine(configuration: configuration, now: clock.now)
        }
        try QueueLimits.checkShares(
            [RegionID: QueueLimits](uniqueKeysWithValues: configuration.regions.map { ($0, limits) })
        )
        let (store, state) = try await ReplayStore.open(path, .new(.random(), created: clock.now), options: options) {
            (transaction) throws(HoldfastError) in
            for region in configuration.regions { try transaction.addRegion(region, limits: limits) }
            transaction.setClock(storeClock)
            let state = FailoverState(machine, stored: nil, time: clock)
            transaction.failover = state
            return state
        }
        return RegionFailoverController(store, state, clock)
    }

    /// Opens the store at `path`.
    ///
    /// The store is in the state of the last durable change. The time while it was closed does not count as silence of
    /// the regions, but their silence before that does.
    ///
    /// After a restart of the machine, the wall clock may be wrong. The time that it has skipped therefore neither
    /// expires entries nor ends pauses until ``acceptClock()`` confirms the wall clock.
    ///
    /// - Parameters:
    ///   - path: The store's directory.
    ///   - options: The options of the store.
    ///   - time: The source of the controller's time.
    /// - Returns: The open controller.
    /// - Throws: ``HoldfastError``, with `notFound`, `inUse`, `alreadyOpen`, `damaged`, `formatTooNew`, `incomplete`,
    ///   `replicatedStore`, `networkFileSystem`, `notPermitted` or `ioFailed`.
    /// - Complexity: It reads a few rows for each region, the pages with the identities and the dead letters, and 16
    ///   bytes of each page with blocks. For 300,000 blocks of one entry each, these are about 60 MiB of pages, in some
    ///   milliseconds.
    public static func open(
        at path: String,
        options: StoreOptions = .standard,
        time: any TimeSource = SystemTime()
    ) async throws(HoldfastError) -> RegionFailoverController {
        let (store, (state, clock)) = try await ReplayStore.open(path, .existing, options: options) {
            (transaction) throws(HoldfastError) in
            let stored = try MachineRows.load(transaction.regions, rows: try transaction.machineRows())
            // After a crash, the stored time can be up to `slack` milliseconds behind a time that the previous process
            // has already returned to a caller.
            let slack = transaction.wasClosed ? 0 : FailoverState.behindMilliseconds
            let clock = ControllerClock(
                time,
                try transaction.resumeClock(stored: stored.time, slack: slack, time.reading)
            )
            var machine: FailoverMachine
            do throws(FailoverError) {
                machine = try FailoverMachine(restoring: stored)
            } catch {
                var damaged = HoldfastError(error)
                damaged.code = .damaged
                throw damaged
            }
            machine.resume(now: clock.now)
            // Abort a pending switchover, because the process that drove it has ended. A pending failover stays, and
            // completes after another full wait for the leases.
            if let closing = machine.leases.closing, closing.isHandover {
                try? machine.withdrawClosing(closing.number)
                transaction.forceCommit()
            }
            let state = FailoverState(machine, stored: stored, time: clock)
            transaction.failover = state
            return (state, clock)
        }
        return RegionFailoverController(store, state, clock)
    }

    /// Completes the calls that are waiting for a transaction, closes the store, and unlocks its directory.
    ///
    /// The changes of those calls are durable. Later calls throw `closed`. The store records how long each region has
    /// been silent up to now. Closing a closed controller does nothing.
    public func close() async {
        await server.withLock { $0 }?.close()
        await consumers.acknowledgements.prepareToClose()
        // Commit once more to store how long each region has been silent. Ignore an error, which loses only the silence
        // since the last commit.
        try? await store.transact { (transaction) throws(HoldfastError) in transaction.forceCommit() }
        await store.close()
    }

    // MARK: Reading

    /// The store's unique ID; a copy that was made by a load or a restore has a different ID.
    public var storeID: StoreID { store.storeID }

    /// The configuration in use.
    public var configuration: FailoverConfiguration { failover.committed.configuration }

    /// The fencing epoch: it grows by one with every change of the acting primary.
    public var epoch: UInt64 { failover.committed.epoch }

    /// The region that accepts writes.
    public var actingPrimary: RegionID { failover.committed.actingPrimary }

    /// The pending failover or switchover; nil if there is none.
    public var closing: Closing? { failover.committed.leases.closing }

    /// Every region's role, state and last-seen time, in byte order of the names.
    public var statuses: [RegionStatus] { failover.committed.statuses }

    /// The controller's current time, which advances with the machine's boot clock and ignores changes of the wall
    /// clock.
    public var now: Timestamp { clock.now }

    /// A region's role.
    ///
    /// - Throws: ``HoldfastError`` with `unknownRegion`.
    public func role(of region: RegionID) throws(HoldfastError) -> RegionRole { try status(of: region).role }

    /// A region's state.
    ///
    /// - Throws: ``HoldfastError`` with `unknownRegion`.
    public func state(of region: RegionID) throws(HoldfastError) -> RegionState { try status(of: region).state }

    private func status(of region: RegionID) throws(HoldfastError) -> RegionStatus {
        try mappingFailoverErrors { () throws(FailoverError) in try failover.committed.status(of: region) }
    }

    /// How many writes a region has not received.
    ///
    /// - Throws: ``HoldfastError`` with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    public func pendingCount(for region: RegionID) async throws(HoldfastError) -> UInt64 {
        try await pending(for: region).entries
    }

    /// The summary of the writes that a region has not received: their number, their size and the age of the oldest.
    ///
    /// - Throws: ``HoldfastError`` with `unknownRegion`, `closed`, `damaged` or `ioFailed`.
    public func pending(for region: RegionID) async throws(HoldfastError) -> QueueSummary {
        QueueSummary(try await store.statistics(of: region), now: clock.now)
    }

    /// The statistics of every queue, in byte order of the regions' names.
    public func statistics() async throws(HoldfastError) -> [QueueStatistics] { try await store.statistics() }

    /// The most recent failover events, oldest first; `historyCapacity` in the configuration limits their number.
    public func history() async throws(HoldfastError) -> [FailoverEvent] {
        try await store.read { (view) throws(HoldfastError) in try view.history().map(\.event) }
    }

    /// The last changes of the acting primary, of regions' states and of the configuration, oldest first.
    ///
    /// The store keeps 256 changes of each of these kinds, separately from the ``history()``. The history also records
    /// an event each time a queue becomes empty, and those events can displace all others, whereas this list can reach
    /// back for months. It is empty if the configuration keeps no history.
    public func changes() async throws(HoldfastError) -> [FailoverEvent] {
        try await store.read { (view) throws(HoldfastError) in view.retainedChanges().changes.map(\.event) }
    }

    // MARK: Replay

    /// The entries of a region's queue, in batches, from the first that is not acknowledged.
    ///
    /// ```swift
    /// for try await batch in controller.batches(for: "eu") {
    ///     try await send(batch.entries)
    ///     try await batch.acknowledge()
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - region: The region that receives them.
    ///   - entriesMax: The maximum number of entries in a batch, at least 1.
    ///   - bytesMax: The maximum size of the keys, values and clocks in a batch; a larger entry gets a batch of its
    ///     own.
    /// - Returns: The batches; iterate over them only once.
    public func batches(for region: RegionID, entriesMax: Int = 256, bytesMax: Int = 1 << 20) -> ReplayBatches {
        let clock = clock
        return store.batches(for: region, entriesMax: entriesMax, bytesMax: bytesMax) { clock.now }
    }

    /// Removes entries from a queue and returns them, for at-most-once delivery.
    ///
    /// The removal is durable on return. If the caller crashes before it has delivered the entries, they are lost. Use
    /// ``batches(for:entriesMax:bytesMax:)`` to avoid that.
    ///
    /// - Parameters:
    ///   - region: The region of the queue.
    ///   - max: The maximum number of entries to remove.
    /// - Returns: The removed entries, and the number of those that are left.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `replayerActive`, `damaged`, `closed`, `poisoned` or
    ///   `ioFailed`.
    public func drain(_ region: RegionID, max: Int = .max) async throws(HoldfastError) -> DrainReceipt {
        let clock = clock
        // Claim the queue for this call, so that no batch contains entries that the call removes.
        return try await store.transactWithClaim(on: region) { (transaction) throws(HoldfastError) in
            try transaction.drain(region, max: max, now: clock.now)
        }
    }
}
