package import Holdfast
private import Logging
public import RegionFailover
internal import ReplayStore

extension ReplicatedController {
    /// Takes commands on `control.sock` in the replica's directory, until the task is cancelled.
    ///
    /// The tool then works with that directory as with a standalone store, and each change goes through the log. Run it
    /// beside ``Replica/run()``. If the socket cannot be created, the log says why, and this returns at once.
    ///
    /// - Parameter promoted: Called with each change of the acting primary that a client of the socket has caused.
    public func listen(promoted: @escaping @Sendable (Promotion) -> Void = { _ in }) async {
        var queues = ReplicatedQueues(self)
        queues.promoted = promoted
        let (directory, data) = (replica.stateMachine.path, queues.store.path + "/" + DataFile.name)
        let server = ControlServer.start(in: directory, beside: data, replica.options.logger) { [queues] in queues }
        guard let server else { return }
        while (try? await Task.sleep(for: .seconds(3600))) != nil {}
        await server.close()
    }

    /// The controller as a server uses it, which logs and counts the changes of the acting primary.
    package var target: any ControlTarget {
        var queues = ReplicatedQueues(self)
        queues.promoted = { _ in }
        return queues
    }

    /// Answers a message that the `ControllerLink` of a `RegionService` has sent; an error is an answer too.
    public func answer(_ message: some Sequence<UInt8>) async -> [UInt8] {
        await ReplicatedQueues(self).answer(linked: Array(message))
    }
}
