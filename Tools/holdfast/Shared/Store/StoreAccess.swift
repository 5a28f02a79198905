import Dispatch
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastZstd

/// Executes requests for a store: in this process, or in the service that has the store open.
private protocol Control: StoreReading {
    /// The store's time.
    var now: Timestamp { get }

    func respond(to request: ControlMessage) async throws(HoldfastError) -> ControlMessage
    func close() async
}

/// Write access to a store, whether or not a service has it open.
///
/// Every change is a control-protocol request, so a subcommand runs the same code in all three cases: this process
/// opens the store itself, a service has it open and listens on its control socket, or a node serves it over HTTP.
final class StoreAccess: StoreReading {
    let path: String
    private let control: Lock<any Control>
    /// Whether the store checks the order of old writes in the transaction that queues them, as far as is known.
    let checksOrder = Lock(true)

    /// Connects to the store's service, or opens the store, waiting up to `--wait` for other processes.
    ///
    /// `endsBySignals`: Whether a signal ends the process during that wait.
    /// `isInterrupted`: Ends that wait by returning true.
    init(_ path: String, endsBySignals: Bool = true, isInterrupted: @escaping @Sendable () -> Bool = { false })
        async throws(HoldfastError)
    {
        self.path = path
        control = Lock(try await Self.openOrConnect(path, endsBySignals: endsBySignals, isInterrupted))
    }

    private var present: any Control { control.withLock { $0 } }

    /// Whether this process opened the store itself, and so holds its lock, rather than connecting to a service.
    var isOwn: Bool { present is LocalControl }
    var now: Timestamp { present.now }
    var codec: FrameCodec { present.codec }

    func close() async { await present.close() }

    func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        try await withReconnect { (control) throws(HoldfastError) in try await control.read(body) }
    }

    func state() async throws(HoldfastError) -> StoreState {
        try await read { (view) throws(HoldfastError) in try StoreState(view) }
    }

    func respond(to request: ControlMessage) async throws(HoldfastError) -> ControlMessage {
        try await withReconnect { (control) throws(HoldfastError) in try await control.respond(to: request) }
    }

    /// Executes a command like the corresponding controller method; `more` holds additional request fields.
    @discardableResult
    func execute(_ command: FailoverCommand, _ more: JSONFields = [:]) async throws(HoldfastError) -> FailoverOutcome {
        guard var request = ControlMessage(command) else {
            preconditionFailure("no control request exists for the command \(command)")
        }
        request.members.all += more.all
        return try FailoverOutcome(try await respond(to: request))
    }

    /// Claims a queue for this client, and returns the entries at its head.
    ///
    /// `interrupts`: Whether to suspend the service's own delivery of the queue. If false, the call throws if the
    /// service is delivering the queue.
    /// `position`: If given, the entries are read from this position instead of from the head, to prefetch a batch.
    func head(
        of region: RegionID,
        from position: UInt64? = nil,
        entriesMax: Int,
        bytesMax: Int,
        interrupts: Bool = false
    ) async throws(HoldfastError) -> ReplayStore.Head {
        // While another client is draining the queue, the service responds without entries. `waitMs` delays that
        // response, so that this client does not poll in a tight loop.
        let members: JSONFields = [
            "region": region, "from": position, "entries": entriesMax, "bytes": bytesMax, "interrupt": interrupts,
            "waitMs": interrupts || isOwn || entriesMax == 0 || position != nil ? 0 : 100, "continues": true,
        ]
        return try ReplayStore.Head(try await respond(to: ControlMessage("batch", members)))
    }

    // MARK: Finding the store

    /// Runs `body`; reconnects and repeats it if the service closed the connection before the request began.
    private func withReconnect<Value>(_ body: (any Control) async throws(HoldfastError) -> Value)
        async throws(HoldfastError)
        -> Value
    {
        while true {
            let control = present
            do throws(HoldfastError) {
                return try await body(control)
            } catch {
                guard error.code == .closed, control is ServiceControl, !Task.isCancelled else { throw error }
            }
            // Wait for the service to listen again. If it is restarting and this process took the store's lock in the
            // meantime, the restart would fail.
            let end = System.elapsedMilliseconds + WaitOption.milliseconds
            while !ControlClient.isListening(in: StoreLocation(path).socket), System.elapsedMilliseconds < end,
                await Self.sleepBeforeRetry()
            {}
            let next = try await Self.openOrConnect(path, endsBySignals: false)
            self.control.withLock { $0 = next }
        }
    }

    /// Sleeps for 20 ms; returns false if the task is cancelled.
    private static func sleepBeforeRetry() async -> Bool { (try? await Task.sleep(for: .milliseconds(20))) != nil }

    private static func openOrConnect(
        _ path: String,
        endsBySignals: Bool,
        _ isInterrupted: @escaping @Sendable () -> Bool = { false }
    ) async throws(HoldfastError) -> any Control {
        guard !RemoteNode.isURL(path) else { return try await RemoteControl.connect(path) }
        let end = System.elapsedMilliseconds + WaitOption.milliseconds
        var mayWait = WaitOption.isOn
        while true {
            let place = StoreLocation(path)
            do throws(HoldfastError) {
                if let service = try await ServiceControl.connect(path) { return service }
            } catch {
                guard error.code == .closed || error.code == .overloaded, System.elapsedMilliseconds < end,
                    await sleepBeforeRetry()
                else { throw error.at(place.store) }
                continue
            }
            do throws(HoldfastError) {
                return LocalControl(try await RegionFailoverController.open(at: place.store, options: .tool))
            } catch {
                guard error.code == .inUse, mayWait else { throw error }
            }
            // Wait for the store's lock, but stop as soon as a control socket appears: the lock's holder may be a
            // service that is still starting, and the next iteration can then connect to it.
            try await runBlocking(on: DispatchQueue(label: "holdfast.wait")) { () throws(HoldfastError) in
                try WaitOption.reserve(place.store, endsBySignals: endsBySignals) {
                    isInterrupted() || ControlClient.isListening(in: place.socket)
                }
            }.get()
            mayWait = ControlClient.isListening(in: place.socket)
        }
    }
}

/// Prints what a pending failover or switchover is waiting for.
@Sendable private func report(_ progress: ControlMessage) {
    guard HoldfastTool.takesText, let text = try? progress.members.required("text", String.self) else { return }
    errorOutput("holdfast: waiting: \(printable(text))")
}

/// Runs blocking work on a dispatch queue, so that it does not block the cooperative thread pool.
private func runBlocking<Value: Sendable>(
    on queue: DispatchQueue,
    _ body: @escaping @Sendable () throws(HoldfastError) -> Value
) async -> Result<Value, HoldfastError> {
    await withCheckedContinuation { waiting in queue.async { waiting.resume(returning: Result(catching: body)) } }
}

/// A store that this process has opened.
private struct LocalControl: Control {
    private let controller: RegionFailoverController
    private let session: ControlSession

    init(_ controller: RegionFailoverController) {
        self.controller = controller
        session = ControlSession(by: "the tool") { LocalQueues(controller) }
    }

    var now: Timestamp { controller.now }
    var codec: FrameCodec { LocalQueues(controller).store.codec }

    func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        try await LocalQueues(controller).read(body)
    }

    func respond(to request: ControlMessage) async throws(HoldfastError) -> ControlMessage {
        try await session.respond(to: request, report: report)
    }

    func close() async { await controller.close() }
}

/// A store that a service has open: changes go to its socket, and reads to its files.
private struct ServiceControl: Control {
    let codec: FrameCodec
    private let path: String
    private let client: ControlClient
    /// The serial queue on which the client's blocking calls run, one at a time.
    private let queue: DispatchQueue

    /// Connects to the control socket of the store at `path`; returns nil if no service listens on it.
    static func connect(_ path: String) async throws(HoldfastError) -> Self? {
        let (place, queue) = (StoreLocation(path), DispatchQueue(label: "holdfast.client"))
        return try await runBlocking(on: queue) { () throws(HoldfastError) in
            var codec: FrameCodec?
            // Allow a busy service some time to respond, even with `--wait 0s`.
            let patience = max(WaitOption.milliseconds, 5000)
            // Applications run these two subcommands for hours, so they must not occupy the connections that are
            // reserved for operators.
            let isOperator = !["append", "replay"].contains(HoldfastTool.subcommand)
            let client = try ControlClient(in: place.socket, within: patience, isOperator: isOperator) {
                () throws(HoldfastError) in
                let reader = try StoreReader.open(place.store)
                codec = reader.codec
                return try reader.superblock().store
            }
            guard let client, let codec else { return nil }
            return Self(codec: codec, path: path, client: client, queue: queue)
        }.get()
    }

    var now: Timestamp { client.now }

    func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        if client.isReplica { _ = try await respond(to: ControlMessage("look")) }
        return try StoreReader.open(StoreLocation(path).store).withSnapshot(body)
    }

    func respond(to request: ControlMessage) async throws(HoldfastError) -> ControlMessage {
        try await withTaskCancellationHandler {
            await runBlocking(on: queue) { () throws(HoldfastError) in try client.execute(request, report: report) }
        } onCancel: {
            client.shutDown()
        }.get()
    }

    func close() async {
        // Ask the replica to flush, because the next command may read its files. If the request fails, the change
        // reaches the files a second later anyway.
        if client.isReplica { _ = try? await respond(to: ControlMessage("look")) }
        client.shutDown()
    }
}

/// A store behind the HTTP API of a node.
private struct RemoteControl: Control {
    let codec: FrameCodec
    private let node: RemoteNode
    /// The node's time minus this machine's elapsed time since boot; adding the elapsed time gives the node's time.
    private let zero: Timestamp
    /// The serial queue on which the blocking HTTP requests run.
    private let queue: DispatchQueue

    static func connect(_ url: String) async throws(HoldfastError) -> Self {
        let queue = DispatchQueue(label: "holdfast.client")
        return try await runBlocking(on: queue) { () throws(HoldfastError) in
            let node = try RemoteNode(url)
            let codec = try node.openReader().codec
            let hello = try node.execute(ControlMessage("hello", ["version": ControlMessage.version]), within: 60_000)
            let now = try hello.read { (members) throws(JSONError) in try members.required("nowMs", Timestamp.self) }
            return Self(codec: codec, node: node, zero: now.advanced(by: -System.elapsedMilliseconds), queue: queue)
        }.get()
    }

    var now: Timestamp { zero.advanced(by: System.elapsedMilliseconds) }

    func read<Value: Sendable>(
        _ body: @escaping @Sendable (borrowing StoreView) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        try await runBlocking(on: queue) { () throws(HoldfastError) in try node.openReader().withSnapshot(body) }.get()
    }

    func respond(to request: ControlMessage) async throws(HoldfastError) -> ControlMessage {
        try await runBlocking(on: queue) { () throws(HoldfastError) in try node.execute(request, within: -1) }.get()
    }

    func close() {}
}
