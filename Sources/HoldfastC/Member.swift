private import CHoldfast
private import HTTPTransport
internal import HoldfastCore
private import HoldfastCurl
private import HoldfastPlatform
internal import HoldfastServerCore
private import HoldfastTextFormats
internal import Logging
internal import RaftApply

/// A plug with what a Swift application would run beside it: the deliveries, the control socket, the heartbeats and
/// the lease.
final class Member: Sendable {
    let plug: RaftPlug
    /// Nil without the option "controller".
    let keeper: LeadKeeper?
    private let options: MemberOptions
    private let callbacks: Callbacks
    /// All threads of the host share one session, and so its claims of queues.
    private let session: ControlSession
    private let requests = BlockingTasks()
    private let services: Task<Void, Never>
    private let invalidNames = LogThrottle()

    var usesTLS: Bool { options.usesTLS }

    /// Enough file descriptors for one member, and for those that libdispatch and libcurl open at their first use.
    private static let descriptorsNeeded = 24

    static func open(_ options: MemberOptions, loggingTo output: HostLog.Output?) throws(HoldfastError) -> Member {
        // libdispatch traps if it cannot create its event loop.
        try system { () throws(SystemError) in try FileDescriptors.checkAvailable(descriptorsNeeded) }
        holdfast_record_threads()
        if !options.servers.isEmpty { CurlClient.prepare(usesTLS: options.usesTLS) }
        let callbacks = Callbacks()
        let handler = HostLog(output: output, callbacks: callbacks, logLevel: options.logLevel)
        let logger = Logger(label: "holdfast") { _ in handler }
        do throws(HoldfastError) {
            let stateMachine = try BlockingTasks().run { () async throws(HoldfastError) in
                var storeOptions = StoreOptions(logger: logger)
                storeOptions.collectMetricsSeparately()
                return try await FailoverStateMachine.open(
                    at: options.path,
                    cluster: options.cluster,
                    options: storeOptions
                )
            }
            return Member(state: stateMachine, options: options, logger: logger, callbacks: callbacks)
        } catch {
            callbacks.close()
            throw error
        }
    }

    private init(state: FailoverStateMachine, options: MemberOptions, logger: Logger, callbacks: Callbacks) {
        self.options = options
        self.callbacks = callbacks
        var replicaOptions = ReplicaOptions(name: options.name)
        replicaOptions.logger = logger
        let receivers = Receivers(options.sinks)
        plug = RaftPlug(state, options: replicaOptions) { replica in
            let target = ReplicatedController(replica).target
            try await RegionReplays(target, member: options.name, receivers, Shutdown(), readmits: true).run {
                options.heartbeat ?? target.machine?.configuration.local
            }
        }
        keeper = options.controller.map { [plug] address, region in
            LeadKeeper(outbox: plug, region: region, controller: address.address.shown, ask: address.leaseClient.lease)
        }
        let controller = ReplicatedController(plug)
        let target = controller.target(metrics: PlugMetrics.source(controller, receivers))
        session = ControlSession(by: "the application") { target }
        services = Task { [keeper] in
            await withDiscardingTaskGroup { group in
                group.addTask { await controller.listen(as: target) }
                // The keeper ends only for an error that an HTTP client does not throw.
                if let keeper { group.addTask { try? await keeper.run() } }
                if let region = options.heartbeat { await Self.sendHeartbeats(of: region, to: controller) }
            }
        }
    }

    /// Interrupts the host's requests, and blocks until the member has stopped and no callback runs.
    func close() {
        requests.cancel()
        services.cancel()
        try? BlockingTasks().run { [self] in
            // The socket must be gone before another process can lock the directory.
            await services.value
            await plug.close()
        }
        callbacks.close()
    }

    func connect(
        isLeading: (@Sendable () -> Bool)?,
        propose: @escaping @Sendable (_ entry: [UInt8], _ ticket: UInt64) -> Void
    ) {
        var leads: (@Sendable () -> Bool)?
        if let isLeading { leads = { [callbacks] in callbacks.run(isLeading) ?? false } }
        plug.connect(isLeading: leads) { [callbacks] entry in
            try await Tickets.wait { ticket in callbacks.run { propose(entry, ticket) } }
        }
    }

    func apply(appending writes: [NewWrite], to regions: RegionList, at index: UInt64, time: Timestamp)
        throws(HoldfastError)
    {
        guard let error = regions.invalidName else {
            return try plug.apply(appending: writes, to: regions.valid, at: index, time: time)
        }
        if invalidNames.admit() != nil {
            plug.replica.options.logger.error(
                "A committed write names an invalid region",
                metadata: ["holdfast.index": "\(index)", "holdfast.error": "\(error.message)"]
            )
        }
        try plug.apply(appending: writes, to: regions.valid + [RaftPlug.invalidRegion], at: index, time: time)
    }

    /// Executes a request of the control protocol; the response can be a refusal that is no `HoldfastError`.
    func respond(to request: ControlMessage) throws(HoldfastError) -> ControlMessage {
        if request.kind == "batch" { try checkBatch(request) }
        do throws(HoldfastError) {
            return try callbacks.admitting { () throws(HoldfastError) in
                try requests.run { [session, replica = plug.replica] () async throws(HoldfastError) in
                    let response = try await session.respond(to: request) { _ in }
                    // A host begins to write after this request, which needs no entry if the deployment exists.
                    if request.kind == "create", response.kind != "error", replica.needsFirstSession {
                        _ = try? await replica.wait(for: .linearizable)
                    }
                    return response
                }
            }
        } catch {
            throw error.code == .cancelled ? .memberClosed : error
        }
    }

    /// Refuses a claim that would keep a queue from being delivered, because the session ends only with the member.
    private func checkBatch(_ request: ControlMessage) throws(HoldfastError) {
        let (region, interrupts) = try request.read { (fields) throws(JSONError) in
            (try fields.required("region", RegionID.self), try fields.optional("interrupt") == true)
        }
        guard !interrupts else { throw .invalidArgument("\"interrupt\" works only on the control socket") }
        guard options.sinks[region] != nil else { return }
        throw HoldfastError(
            code: .replayerActive,
            message:
                "The leader delivers the queue of region '\(region)'. To read it yourself, remove it from \"sinks\".",
            region: region
        )
    }

    private static func sendHeartbeats(of region: RegionID, to controller: ReplicatedController) async {
        let failures = LogThrottle()
        while !Task.isCancelled {
            let configuration = controller.replica.stateMachine.machine?.configuration
            do throws(HoldfastError) {
                if configuration != nil { try await controller.heartbeat(region) }
            } catch {
                if !Task.isCancelled, failures.admit() != nil {
                    controller.replica.options.logger.warning(
                        "A heartbeat was not recorded",
                        metadata: ["holdfast.region": "\(region)", "holdfast.error": "\(error)"]
                    )
                }
            }
            let interval = (configuration?.suspectAfterMilliseconds ?? 1000) / 4
            try? await Task.sleep(for: .milliseconds(min(max(interval, 10), 1000)))
        }
    }
}

extension MemberOptions {
    fileprivate var servers: [Receiver] { sinks.values + [controller?.address].compactMap(\.self) }
    fileprivate var usesTLS: Bool { servers.contains(where: \.usesTLS) }
}
