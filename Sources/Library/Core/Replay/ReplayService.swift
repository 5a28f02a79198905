internal import HoldfastPlatform
public import RegionFailover
public import ReplayStore

#if ServiceLifecycleSupport
public import ServiceLifecycle
#endif  // ServiceLifecycleSupport

/// Sends a batch to its region, and returns once the region has stored every entry durably.
///
/// Any error counts as an attempt towards ``ReplaySettings/attemptsMax``, except ``RegionUnavailable`` and
/// ``ReplayMisdirected``, for which the entries are not at fault. The sink must end soon after its task is cancelled.
/// It must not block its thread, because the timeout runs on the same thread pool. The acknowledgement of earlier
/// batches also waits until the sink suspends or returns.
/// To keep the order of the entries, the next send to the region begins only after this one has ended. A sink that
/// ignores its cancellation is reported in ``ReplayStatus/lastError``, in the health report and in the log.
///
/// Such a sink, for example one that waits in `EventLoopFuture.get()`, blocks its queue and the shutdown until it
/// returns.
///
/// The closure can send `ReplayBatch.jsonLines` together with `ReplayBatch.epoch`, and a receiver in Swift can decode
/// the lines with `Array<QueueEntry>(jsonLines:)`.
///
/// The service cannot probe a region through a closure, so report that region's heartbeats yourself with
/// `RegionFailoverController.heartbeat(_:)`. Without heartbeats, the service retries an unavailable region within five
/// seconds, unless the send timed out, the region reported an overload, or the settings demand a longer backoff. To have
/// the service probe over your transport, implement `ReplayTarget` instead.
///
/// If the region's rate limiter refuses a batch, throw ``RegionUnavailable`` with a `retryAfterMilliseconds`, which may
/// be 0. The service then spaces its sends, and reduces the batches only if waiting does not help.
///
/// A batch ends between two appends, unless one is too large; see `Documentation/Receivers.md`. The log names
/// only the type of an error that the closure throws, because its text can quote your data.
public typealias ReplaySink = @Sendable (_ batch: ReplayBatch) async throws -> Void

/// The error that a ``ReplaySink`` throws when the region cannot be reached or is overloaded.
///
/// The send is retried until it succeeds, and does not count towards ``ReplaySettings/attemptsMax``. If the region is
/// overloaded, congestion control reduces the load.
public struct RegionUnavailable: Error, Sendable, Hashable, CustomStringConvertible {
    /// The problem, as text for operators.
    public var description: String
    /// The delay that the region requests before the next send, in milliseconds; nil if it requests none.
    ///
    /// The next send waits at least that long, up to five minutes. Any value, including 0, signals that the region is
    /// overloaded.
    public var retryAfterMilliseconds: Int64?
    /// Whether no part of the batch has reached the region, for example because the connection was refused.
    ///
    /// Such a failure does not count as congestion, so the region gets its previous rate as soon as it is back. Set
    /// this only if it is certain: a region that drops a connection or responds late may be overloaded.
    public var isUnreachable = false
    /// Whether a server has denied the request with a status such as 403, which firewalls also use for its size.
    package var isDenied = false
    /// Whether the status is 429, and no gateway error since the last success shows that the servers are down.
    package var isSignOfLife = false
    /// Whether the status is 503, with which some rate limiters refuse a request too.
    package var mayBeLimit = false
    /// The status of the response to a lease request, by which its failures are told apart.
    package var status: Int?
    /// Whether the replay has cancelled the send at its timeout.
    var isTimeout = false
    package var summary: String?

    /// Whether the region may have refused the request because of its load.
    var isRefusal: Bool { !isUnreachable && (mayBeLimit || retryAfterMilliseconds != nil) }

    /// Creates an error; by default, it is one for a region that may be overloaded.
    public init(_ description: String, isUnreachable: Bool = false, retryAfterMilliseconds: Int64? = nil) {
        self.description = description
        self.isUnreachable = isUnreachable
        self.retryAfterMilliseconds = retryAfterMilliseconds
    }
}

/// The error that a ``ReplaySink`` throws when a retry cannot help, for example because the region's database
/// has been deleted.
///
/// The replay to the region is paused, with this error as the reason, until an operator resumes it. All entries stay
/// queued.
public struct ReplayMisdirected: Error, Sendable, Hashable, CustomStringConvertible {
    /// The problem with the region's address or setup, and what to do about it, as text for operators.
    public var description: String
    package var summary: String?

    /// Creates an error whose description becomes the reason for the pause of the replay.
    public init(_ description: String) { self.description = description }
}

/// The status of the replay to one region.
public struct ReplayStatus: Sendable, Hashable {
    /// The region to which the replay sends.
    public var region: RegionID
    /// The current rate limit in entries per second; nil for no limit.
    public var entriesPerSecondMax: Double?
    /// The current maximum number of entries in a batch.
    public var batchEntriesMax: Int = 0
    /// The recent throughput in entries per second, excluding idle time; 0 before the first batch.
    public var entriesPerSecond: Double = 0
    /// The number of failed sends since the last successful one.
    public var failures: UInt32 = 0
    /// The error of the last failed send; nil if a batch has been delivered since.
    public var lastError: String?
    /// The error of the store that stops the replay, for example of an acknowledgement; nil while the store works.
    public var storeError: HoldfastError?
    /// The number of consecutive failures of the store.
    public var storeFailures: UInt32 = 0
    /// The time when the region last received a batch; nil before the first.
    public var lastDeliveredAt: Timestamp?
    /// The number of entries that this service has sent again.
    public var redeliveries: UInt64 = 0
    /// See ``Health/Region/blockedMilliseconds``.
    package var blockedMilliseconds: Int64?
    /// The last failed send of a batch; nil after a successful one.
    package var lastFailure: FailedSend?
}

/// Delivers the entries of each queue to its region, in order and at least once.
///
/// A closure sink gets one batch at a time. With `HTTPSink`, batches grow while there is a backlog, and several are
/// pipelined if the receiver preserves their order. See `Documentation/Receivers.md`.
///
/// A batch is delivered when its sink returns, and counts as a heartbeat of the region. Under light load, it is
/// acknowledged at once. A busy replay acknowledges its batches together every 20 ms, and sends small ones 2 ms apart.
///
/// A send that fails or times out is retried with exponential backoff and full jitter. A heartbeat of the region ends
/// the backoff, and so does ``retryNow(_:)``. The service also probes each ``ReplayTarget`` several times per
/// `suspectAfterMilliseconds`. A successful probe counts as a heartbeat, so such a region need not send heartbeats
/// itself.
///
/// Congestion control gives an overloaded region smaller batches at a lower rate, and then raises both in steps.
/// Occasional failures do not reduce the rate.
///
/// The limits are in ``ReplaySettings``, and can be changed at any time. The settings, the pauses and the number of
/// attempts are persisted in the store. `Documentation/Receivers.md` explains how a receiver deduplicates writes.
public final class ReplayService: Sendable {
    private let queues: any ReplayQueues
    private let replays: [RegionID: RegionReplay]
    private let stop = QueueSignal()

    /// Creates a service that sends to targets such as `HTTPSink`; nothing is sent before ``run()``.
    ///
    /// - Parameters:
    ///   - controller: The controller whose queues are sent. The service closes it only if
    ///     ``RegionFailoverController/run()`` ends first during a graceful shutdown.
    ///   - sinks: The target of each region. Regions without one get nothing, and their queues grow.
    ///   - graceMilliseconds: How long a send in flight may continue after a graceful shutdown has begun.
    public convenience init(
        _ controller: RegionFailoverController,
        sinks: [RegionID: any ReplayTarget],
        graceMilliseconds: Int64 = 5000
    ) {
        self.init(LocalQueues(controller), targets: sinks, graceMilliseconds: graceMilliseconds)
    }

    /// Creates a service that sends through closures; nothing is sent before ``run()``.
    ///
    /// The service cannot probe these regions, so you must report their heartbeats yourself. The parameters are the
    /// same as in the initialiser for targets.
    @_disfavoredOverload  // So that HTTPSink's `sink` is a target here, not a closure.
    public convenience init(
        _ controller: RegionFailoverController,
        sinks: [RegionID: ReplaySink],
        graceMilliseconds: Int64 = 5000
    ) {
        self.init(LocalQueues(controller), sinks: sinks, graceMilliseconds: graceMilliseconds)
    }

    package convenience init(
        _ queues: any ReplayQueues,
        targets: [RegionID: any ReplayTarget],
        graceMilliseconds: Int64
    ) {
        self.init(
            queues,
            sinks: targets.mapValues { target in { batch in try await target.send(batch) } },
            probes: targets.mapValues { target in { try await target.probeResponse(naming: $0) } },
            targets: targets,
            graceMilliseconds: graceMilliseconds
        )
    }

    /// Creates a service that sends through closures.
    ///
    /// `probes` has a liveness check for each region that supports one; it returns once the region has responded, with the
    /// delay that the region demands.
    /// `targets` has the targets behind the closures, which feature negotiation and write-ahead replication need.
    package init(
        _ queues: any ReplayQueues,
        sinks: [RegionID: ReplaySink],
        probes: [RegionID: RegionProbe] = [:],
        targets: [RegionID: any ReplayTarget] = [:],
        graceMilliseconds: Int64
    ) {
        self.queues = queues
        var replays: [RegionID: RegionReplay] = [:]
        for (region, sink) in sinks {
            replays[region] = RegionReplay(
                queues,
                region,
                sink: sink,
                probe: probes[region],
                target: targets[region],
                stop: stop,
                graceMilliseconds: graceMilliseconds
            )
        }
        self.replays = replays
    }

    /// The status of the replay to a region; nil for a region without a sink.
    public func status(of region: RegionID) -> ReplayStatus? { replays[region]?.status.withLock { $0 } }

    /// The status of the replay to each region, in byte order of the names.
    public var statuses: [ReplayStatus] { replays.keys.sorted().compactMap { status(of: $0) } }

    /// Ends the backoff after a failed send to a region, even if the region itself requested the delay.
    ///
    /// Call it when you know that the region works again. If a send is in flight, the next one follows it without a
    /// delay. This has no effect on a pause, on a rate limit, or on a region without a sink.
    public func retryNow(_ region: RegionID) { replays[region]?.retryNow() }

    /// Sends until the task is cancelled or the service is shut down.
    ///
    /// On a graceful shutdown (swift-service-lifecycle) or after ``shutDown()``, a send in flight may finish and is
    /// then acknowledged. After the grace period it is cancelled, and its entries stay queued. No sink is running when
    /// this returns. Call this only once.
    ///
    /// ```swift
    /// let service = ReplayService(controller, sinks: ["eu": { batch in try await send(batch.entries) }])
    /// let running = Task { try await service.run() }
    ///
    /// try await controller.append(key: "user:7", value: "blue", to: "eu")
    /// try await controller.wait(for: controller.syncPoint(for: "eu"))  // The write has left the queue.
    ///
    /// service.shutDown()
    /// try await running.value
    /// ```
    ///
    /// If a region is removed from the deployment, its replay waits until the region is added again. After an error of
    /// the store, such as a full disk, the service retries with backoff, and ``ReplayStatus/storeError`` reports the
    /// error. A batch that was already delivered is then acknowledged without being sent again. Retrying does not help
    /// with the error `damaged`: close the store and check it.
    ///
    /// - Throws: ``HoldfastError``, with `unknownRegion` or `replayerActive` before anything is sent; with `closed`,
    ///   `poisoned` or `forkedChild` when the store cannot be used any more.
    public func run() async throws {
        queues.begin()
        #if ServiceLifecycleSupport
        let failure = await withGracefulShutdownHandler {
            await self.send()
        } onGracefulShutdown: {
            self.shutDown()
        }
        #else
        let failure = await send()
        #endif  // ServiceLifecycleSupport
        await queues.end()
        if let failure { throw failure }
    }

    /// Makes ``run()`` return once the sends in flight have finished.
    public func shutDown() {
        stop.end()
        queues.signal.wakeAll()
    }

    private func send() async -> HoldfastError? {
        let known = Set(queues.regions)
        if let unknown = replays.keys.sorted().first(where: { !known.contains($0) }) { return .unknownRegion(unknown) }
        var claimed: [(replay: RegionReplay, claim: QueueClaim?)] = []
        for replay in replays.values {
            do throws(HoldfastError) {
                claimed.append((replay, try replay.claim()))
            } catch {
                return error
            }
        }
        return await withTaskGroup(of: HoldfastError?.self) { group in
            for (replay, claim) in claimed {
                group.addTask { await replay.run(claim) }
            }
            var failure: HoldfastError?
            for await error in group {
                guard let error else { continue }
                failure = failure ?? error
                group.cancelAll()
            }
            return failure
        }
    }
}

#if ServiceLifecycleSupport
extension ReplayService: Service {}
#endif  // ServiceLifecycleSupport
