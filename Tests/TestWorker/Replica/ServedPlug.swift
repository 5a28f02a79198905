import Holdfast
import HoldfastPlatform
import RaftApply

/// The plug of a cluster with one member, which serves the control socket until the standard input ends.
enum ServedPlug {
    static func run(_ arguments: [String]) async throws {
        guard arguments.count == 1 else { return usage() }
        var options = ReplicaOptions(name: "n1")
        options.maintenanceMilliseconds = 100
        let plug = RaftPlug(try await FailoverStateMachine.open(at: arguments[0], cluster: [1]), options: options)
        let lastIndex = Lock(plug.durableIndex)
        plug.connect { [weak plug] entry in
            lastIndex.withLock { index in
                index += 1
                plug?.apply(entry, at: index)
            }
        }
        let controller = ReplicatedController(plug)
        try await controller.configure(FailoverConfiguration(local: "us", regions: ["us", "eu"]))
        let server = Task { await controller.listen() }
        _ = await ServedStore.line()
        server.cancel()
        await server.value
        await plug.close()
    }
}
