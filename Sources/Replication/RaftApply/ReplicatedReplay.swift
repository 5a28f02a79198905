public import Holdfast
private import Logging
public import RegionFailover
internal import ReplayFormat
internal import ReplayStore

extension ReplayService {
    /// Creates a service that sends the queues of a replicated controller; nothing is sent before `run()`.
    ///
    /// Run it only on the leading replica, as `whileLeading` of ``Replica``, because every replica has the same queues.
    /// A replica that has just lost the leadership can still send at the same time as its successor. So a region may
    /// receive a batch again after a later one. It must recognize writes by their identity in any case.
    /// Acknowledgements, attempts, dead letters and pauses go through the log.
    ///
    /// Deliveries and answers to probes count as heartbeats of secondary regions. The acting primary needs its own: that
    /// it answers the replicas does not show that it serves clients.
    ///
    /// - Parameters:
    ///   - controller: The controller whose queues are sent.
    ///   - sinks: The target of each region, such as an `HTTPSink`; the queues of other regions wait.
    ///   - graceMilliseconds: How long a send may still take when the service shuts down gracefully.
    public convenience init(
        _ controller: ReplicatedController,
        sinks: [RegionID: any ReplayTarget],
        graceMilliseconds: Int64 = 5000
    ) {
        self.init(ReplicatedQueues(controller), targets: sinks, graceMilliseconds: graceMilliseconds)
    }

    /// Creates a service that sends the queues of a replicated controller by closures.
    ///
    /// It is the same otherwise, but cannot ask the regions whether they are there. So send their heartbeats yourself.
    ///
    /// - Parameters:
    ///   - controller: The controller whose queues are sent.
    ///   - sinks: How to send a batch, for each region; the queues of other regions wait.
    ///   - graceMilliseconds: How long a send may still take when the service shuts down gracefully.
    @_disfavoredOverload  // So that HTTPSink's `sink` is a target here, not a closure.
    public convenience init(
        _ controller: ReplicatedController,
        sinks: [RegionID: ReplaySink],
        graceMilliseconds: Int64 = 5000
    ) {
        self.init(ReplicatedQueues(controller), sinks: sinks, graceMilliseconds: graceMilliseconds)
    }
}

/// The queues of a replica: reads are local, and changes go through the log.
struct ReplicatedQueues: StoreQueues {
    let controller: ReplicatedController
    /// Called with each change of the acting primary that a client of the control socket has caused.
    var promoted: (@Sendable (Promotion) -> Void)?

    init(_ controller: ReplicatedController) { self.controller = controller }

    var replica: Replica { controller.replica }
    var store: ReplayStore { replica.stateMachine.store }
    var board: ConsumerRegistry { replica.board }
    var source: any TimeSource { replica.clock.source }
    var now: Timestamp { replica.clock.now.time }
    var regions: [RegionID] { machine?.configuration.regions ?? [] }
    var suspectAfterMilliseconds: Int64 { machine?.configuration.suspectAfterMilliseconds ?? 1000 }

    func execute(
        _ command: FailoverCommand,
        adding puts: [Int]
    ) async throws(HoldfastError) -> FailoverOutcome {
        let outcome = try await controller.execute(command)
        // The response of a database can change the primary of a write-ahead log.
        for event in outcome.events { replica.options.logger.lead(event, by: "the write-ahead log") }
        return outcome
    }

    func heard(from region: RegionID) async {
        // Wake the replay in any case, because a primary that is back gets its queue too.
        guard region != machine?.actingPrimary else { return store.heartbeats.wake(region) }
        // Ignore an error: the next delivery or probe tries again.
        _ = try? await controller.heartbeat(region)
    }
}
