public import HoldfastCore
private import Logging
public import RegionFailover
internal import ReplayStore

extension ReplicatedController {
    /// Serves `control.sock` in the replica's directory until the task is cancelled.
    ///
    /// The `holdfast` tool can then use that directory like a standalone store, and every change goes through the
    /// replicated log. Run this alongside ``Replica/run()``. If the socket cannot be created, the call logs the reason
    /// and returns at once.
    ///
    /// - Parameter promoted: Called with each change of the acting primary that a client of the socket has caused.
    public func listen(promoted: @escaping @Sendable (Promotion) -> Void = { _ in }) async {
        var queues = ReplicatedQueues(self)
        queues.promoted = promoted
        await listen(as: queues)
    }

    package func listen(as target: any ControlTarget) async {
        let (directory, data) = (replica.stateMachine.directory.path, target.store.files.path)
        let server = ControlServer.start(in: directory, beside: data, replica.options.logger) { target }
        guard let server else { return }
        while (try? await Task.sleep(for: .seconds(3600))) != nil {}
        await server.close()
    }

    /// This controller as the target of a server's requests.
    package var target: any ControlTarget { target(metrics: nil) }

    /// Such a target that also answers the request `metrics`.
    package func target(metrics: MetricsSource?) -> any ControlTarget {
        var queues = ReplicatedQueues(self)
        queues.metrics = metrics
        return queues
    }

    /// Handles a request from the `ControllerLink` of a `RegionService`, and returns the encoded response or error.
    ///
    /// A request can acquire a lease or append writes. A refused caller gets the error `notPermitted`.
    public func answer(_ message: some Sequence<UInt8>, from caller: Caller) async -> [UInt8] {
        if let refusal = caller.refusal {
            return ControlMessage(HoldfastError(code: .notPermitted, message: refusal)).encodedForLink
        }
        return await ReplicatedQueues(self).respond(toLinkMessage: Array(message))
    }
}
