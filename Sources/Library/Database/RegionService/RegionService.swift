private import HoldfastPlatform
public import Logging
public import RegionFailover
public import ReplayFormat
internal import ReplayStore

#if ServiceLifecycleSupport
public import ServiceLifecycle
#endif  // ServiceLifecycleSupport

/// Runs Holdfast's background work in one region of a service that replicates through an outbox.
///
/// In every region it renews the lease, and relays the writes of your ``OutboxTable`` to the queues. In the region that
/// hosts the store, it also runs the controller with its control socket, replays the queues, and readmits regions that
/// have recovered.
///
/// A failover can leave writes behind in the old primary's outbox. They reach the other regions only if you declare
/// that your writes commute, and otherwise become dead letters; see `Documentation/Databases.md`. To lose no confirmed
/// write of any kind, use ``ReplicatedDatabase``.
///
/// The relay adapts the size of its batches: they grow from 500 to 16,384 writes during a backlog, and shrink after a
/// slow or failed append. A batch holds at most 4 MiB, unless it consists of one larger write.
public final class RegionService: Sendable {
    /// Runs a statement in your database as a transaction of its own, and returns the first column of its rows as text.
    ///
    /// Several tasks can call it at once, and while your own transactions are open: use a pool of connections, or a
    /// queue.
    public typealias Query = @Sendable (_ statement: String) async throws -> [String]

    /// The components that exist only in the region that hosts the store.
    typealias Home = (controller: RegionFailoverController, replay: ReplayService, readmits: Bool)

    /// How long a shutdown waits first for the outbox relay, and then for the replay's sends in flight.
    ///
    /// The sum must stay below ten seconds, after which Docker kills a process that has received SIGTERM.
    private static let (relayMilliseconds, replayMilliseconds): (Int64, Int64) = (2000, 5000)

    /// The region of this process.
    public let region: RegionID
    private let keeper: LeadKeeper
    private let worker: (any RegionWorker)?
    private let home: Home?
    /// Nil under write-ahead replication.
    private let link: (any ControllerLink)?
    private let ending = QueueSignal()
    private let receiver = BatchReceiver()
    private let time: any TimeSource

    /// Creates the service of the region that hosts the store, which is `local` in its configuration.
    ///
    /// - Parameters:
    ///   - controller: The controller, whose ``TimeSource`` the service uses; ``run()`` closes it.
    ///   - sinks: The target of each region that gets writes. Include this region if other regions write too.
    ///   - outbox: Runs statements in the database that has the outbox; nil if this region has no database.
    ///   - writesCommute: Whether your writes can be applied in any order, so that those which this region relays after
    ///     a failover may still be delivered.
    ///   - readmits: Whether to readmit a demoted region automatically once it responds again and has caught up.
    public convenience init(
        _ controller: RegionFailoverController,
        sinks: [RegionID: any ReplayTarget],
        outbox: Query?,
        writesCommute: Bool = false,
        readmits: Bool = true
    ) {
        let (region, logger) = (controller.configuration.local, LocalQueues(controller).logger)
        let others = sinks.keys.filter { $0 != region }.sorted()
        let relay = outbox.map { query in
            OutboxRelay(region, to: others, query, logger, time: LocalQueues(controller).source) {
                try await LocalQueues(controller).append(fromOutbox: $0, to: $1, commutes: writesCommute)
            }
        }
        self.init(controller, sinks: sinks, worker: relay, readmits: readmits)
    }

    /// Creates the service of a region whose controller is in another process.
    ///
    /// - Parameters:
    ///   - region: The region of this process.
    ///   - regions: The regions that get its writes; its own name is ignored.
    ///   - controller: The transport to the controller, such as an `HTTPLink`.
    ///   - outbox: Runs statements in the database that has the outbox.
    ///   - writesCommute: Whether your writes can be applied in any order, so that those which this region relays after
    ///     a failover may still be delivered.
    ///   - logger: Receives a message when the controller or the database fails.
    ///   - time: The clock for its lease and its timeouts.
    public convenience init(
        _ region: RegionID,
        regions: [RegionID],
        controller: some ControllerLink,
        outbox: @escaping Query,
        writesCommute: Bool = false,
        logger: Logger = Logger(label: "holdfast"),
        time: any TimeSource = SystemTime()
    ) {
        let relay = OutboxRelay(region, to: regions.filter { $0 != region }, outbox, logger, time: time) {
            try await controller.append($0, to: $1, commutes: writesCommute)
        }
        self.init(region, worker: relay, link: controller, logger: logger, time: time) {
            try await controller.lease($0)
        }
    }

    convenience init(
        _ controller: RegionFailoverController,
        sinks: [RegionID: any ReplayTarget],
        worker: (any RegionWorker)?,
        readmits: Bool
    ) {
        let replay = ReplayService(controller, sinks: sinks, graceMilliseconds: Self.replayMilliseconds)
        let (region, logger) = (controller.configuration.local, LocalQueues(controller).logger)
        let home = (controller, replay, readmits)
        self.init(
            region,
            worker: worker,
            home: home,
            link: LocalLink(controller),
            logger: logger,
            time: LocalQueues(controller).source
        ) {
            try await controller.lease($0)
        }
    }

    init(
        _ region: RegionID,
        worker: (any RegionWorker)?,
        home: Home? = nil,
        link: (any ControllerLink)? = nil,
        logger: Logger,
        time: any TimeSource,
        lease: @escaping @Sendable (LeaseRequest) async throws -> Lease
    ) {
        (self.region, self.worker, self.home, self.link) = (region, worker, home, link)
        self.time = time.polling
        keeper = LeadKeeper(
            region: region,
            time: self.time,
            logger: logger,
            waitsForBacklog: true,
            issuer: home?.controller.leases,
            ask: { if let refusal = try await worker?.leaseWhileUnfit() { refusal } else { try await lease($0) } },
            isDrained: { try await worker?.isDrained() ?? true }
        )
    }

    /// The primary and the epoch in the controller's latest response; nil before the first one.
    ///
    /// The value can be outdated. Use it to redirect clients; only `write` decides whether this region may write.
    public var lead: Lead? { keeper.lead }

    /// The error that currently keeps the outbox's writes from reaching the queues; nil while the relay works.
    ///
    /// The writes stay in the outbox, and the relay retries.
    public var outboxFailure: (any Error)? { worker?.failure.withLock { $0 } }

    /// The writes of other regions that this database lacks although it has later ones; checked once a second.
    ///
    /// A gap means that the database was restored, emptied or copied from the writes' origin, or that the writes were
    /// dropped or became dead letters. Each new gap is logged too.
    public var appliedGaps: [AppliedGap] { (worker as? OutboxRelay)?.gaps.withLock { $0 } ?? [] }

    /// Runs `body` if this region is the primary and holds a lease, and then wakes the outbox relay.
    ///
    /// After a failover, the new primary first applies the writes that were in its queue at its promotion.
    ///
    /// - Parameters:
    ///   - waitMilliseconds: How long to wait for a lease, for example during startup or a change of primary.
    ///   - body: Commits your change together with a row in the outbox. It receives the epoch, and must commit within
    ///     half the lease duration.
    /// - Returns: The result of `body`.
    /// - Throws: ``HoldfastError`` with `notLeader` if `body` has not run; ``HoldfastError/region`` is the acting
    ///   primary, as far as it is known. Otherwise the error of `body`.
    @discardableResult
    public func write<Value>(waitMilliseconds: Int64 = 5000, _ body: (_ epoch: UInt64) async throws -> Value)
        async throws -> Value
    {
        guard !ending.isEnded else {
            throw HoldfastError(code: .notLeader, message: "Region '\(region)' wrote nothing: it is shutting down.")
        }
        defer { worker?.stop.wakeUps.wake(region) }
        return try await keeper.write(waitMilliseconds: waitMilliseconds, body)
    }

    /// Waits until another region has received the writes that this one has committed so far.
    ///
    /// Call it after ``write(waitMilliseconds:_:)`` if a client will read its write in that region.
    ///
    /// - Returns: Whether that region has certainly received all of them.
    /// - Throws: ``HoldfastError`` with `replayPending` when the time is up, and the errors of your database and of the
    ///   link to the controller.
    public func waitForDelivery(to other: RegionID, atMost milliseconds: Int64 = 5000) async throws -> SyncOutcome {
        let deadline = Deadline(after: milliseconds, on: time)
        if let link, try await (worker as? OutboxRelay)?.waitUntilRelayed(by: deadline) ?? true {
            var point: String?
            repeat {
                try Task.checkCancellation()
                // Short requests stay within the timeouts of a link and its proxies.
                let wait = max(0, min(1000, deadline.millisecondsLeft))
                if let outcome = try await link.sync(other, from: region, point: &point, waitMilliseconds: wait) {
                    return outcome
                }
            } while !deadline.isReached
        }
        throw HoldfastError(
            code: .replayPending,
            message: "Region '\(other)' has not yet received the writes of '\(region)'. They are still on their way. "
                + "Wait again, or check the outbox and the replay.",
            region: other
        )
    }

    /// Handles a request with the writes of other regions, as
    /// ``BatchReceiver/receiveOnce(headers:body:from:rejectsOlderEpochs:_:)`` does.
    ///
    /// A body can be up to 32 MiB long.
    public func receiveOnce(
        headers: some Sequence<(String, String)>,
        body: some Sequence<UInt8>,
        from caller: Caller,
        _ commit: (_ batch: ReceivedBatch) async throws -> Void
    ) async rethrows -> BatchReceiver.Response {
        try await receiver.receiveOnce(headers: headers, body: body, from: caller, commit)
    }

    /// Handles a request with the writes of other regions, as
    /// ``BatchReceiver/receive(headers:body:from:apply:)`` does.
    ///
    /// A body can be up to 32 MiB long.
    public func receive(
        headers: some Sequence<(String, String)>,
        body: some Sequence<UInt8>,
        from caller: Caller,
        apply: (_ entries: [QueueEntry]) async throws -> Void
    ) async rethrows -> BatchReceiver.Response {
        try await receiver.receive(headers: headers, body: body, from: caller, apply: apply)
    }

    /// Handles the body of a `POST` from the `HTTPLink` of another region, which can be up to 32 MiB long.
    ///
    /// It can request a lease or append writes. A transport other than HTTP returns only the response's body.
    public func respond(to body: some Sequence<UInt8>, from caller: Caller) async -> ReplicatedDatabase.Response {
        if let refusal = caller.refusal { return .init(status: 401, body: Array(refusal.utf8)) }
        return .init(status: 200, body: await answer(body))
    }

    /// Handles a message from the ``ControllerLink`` of another region; errors are encoded in the response.
    package func answer(_ message: some Sequence<UInt8>) async -> [UInt8] {
        guard let home else {
            let text = "Region '\(region)' has no controller. Nothing was changed. Link to the region with the store."
            return ControlMessage(HoldfastError(code: .notFound, message: text)).encodedForLink
        }
        return await LocalQueues(home.controller).respond(toLinkMessage: Array(message))
    }

    /// Runs until the task is cancelled or its service group shuts down, and then returns within eight seconds.
    ///
    /// During shutdown it refuses new writes, drains the outbox, finishes the sends in flight, and closes the store.
    /// Any remaining writes stay in the outbox or in the queues. Call this only once.
    ///
    /// - Throws: ``HoldfastError``, with `unknownRegion` or `replayerActive`, or when the store cannot be used any
    ///   more.
    public func run() async throws {
        // Run the lease keeper, the relay, the replay and the controller in a detached task, so that a cancellation
        // stops them in order instead of all at once.
        let parts = Task.detached { await self.runParts() }
        let failure = await withTaskCancellationHandler {
            #if ServiceLifecycleSupport
            await withGracefulShutdownHandler {
                await parts.value
            } onGracefulShutdown: {
                self.ending.end()
            }
            #else
            await parts.value
            #endif  // ServiceLifecycleSupport
        } onCancel: {
            ending.end()
        }
        if let failure { throw failure }
    }

    private func runParts() async -> (any Error)? {
        let failure = Lock<(any Error)?>(nil)
        func start(_ part: @escaping @Sendable () async throws -> Void) -> Task<Void, Never> {
            Task {
                do { try await part() } catch { failure.withLock { $0 = $0 ?? error } }
                ending.end()
            }
        }
        let (renewing, relaying) = (start(keeper.run), worker.map { worker in start { await worker.run() } })
        let ticking = home.map { start($0.controller.run) }
        let sending = home.map { start($0.replay.run) }
        while !ending.isEnded {
            if let home, home.readmits { await LocalQueues(home.controller).readmitRecoveredRegions() }
            await ending.wait(for: nil, after: 0, atMost: 500, by: time)
        }
        renewing.cancel()
        // The keeper and the relay are cancelled but not awaited, so that a hung database cannot block the shutdown.
        await worker?.finish(within: Self.relayMilliseconds)
        relaying?.cancel()
        home?.replay.shutDown()
        await sending?.value
        ticking?.cancel()
        await ticking?.value
        return failure.withLock { $0 }
    }
}

#if ServiceLifecycleSupport
extension RegionService: Service {}
#endif  // ServiceLifecycleSupport
