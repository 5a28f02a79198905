import Holdfast
import HoldfastTesting
import RaftApply

func raftApply2(_ directory: String) async throws {
    // These three members share a log in memory. On etcd, each would have an EtcdLog.
    let log = MemoryLog()
    let identity = try await log.identity()
    var replicas: [Replica] = []
    for name in ["a", "b", "c"] {
        let stateMachine = try await FailoverStateMachine.open(at: "\(directory)/\(name)", cluster: identity.cluster)
        replicas.append(Replica(stateMachine, log.connect(), options: ReplicaOptions(name: name)))
    }
    let members = replicas
    let running = Task {
        await withTaskGroup(of: Void.self) { group in
            for replica in members { group.addTask { try? await replica.run() } }
        }
    }

    let controller = ReplicatedController(members[0])
    try await controller.configure(FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"]))
    let write = OutstandingWrite(origin: "us", incarnation: 1, sequence: 42, key: "user:7", value: "blue")
    let receipt = try await controller.append([write], to: "eu")
    print(receipt.positions)  // 1..<2

    // Every member accepts calls, and sees the writes of the others.
    let other = ReplicatedController(members[2])
    print(try await other.head(of: "eu", .linearizable).map(\.write.keyText))  // ["user:7"]
    print(try await other.acknowledge("eu", through: 1).acknowledged)  // 1

    running.cancel()
    await running.value
    for replica in members { await replica.stateMachine.close() }
}

func readme2(_ directory: String) async throws {
    let stateMachine = try await FailoverStateMachine.open(at: directory + "/state", cluster: Array("orders".utf8))
    let plug = RaftPlug(stateMachine, options: ReplicaOptions(name: "n1"))

    let engine = try MemoryEngine()
    let callbacks = MemoryEngine.Callbacks(
        apply: { entry, index in plug.apply(entry, at: index) },
        snapshot: { file in try plug.snapshot(to: file) },
        restore: { file in try plug.restore(from: file) }
    )
    try engine.start(0, callbacks)
    plug.connect { entry in try await engine.propose(entry) }

    let replicated = ReplicatedController(plug)
    try await replicated.configure(FailoverConfiguration(local: "us", regions: ["us", "eu"]))
    try await replicated.append(key: "user:7", value: "blue", to: "eu")
    print(try await replicated.head(of: "eu", .linearizable).map(\.write.keyText))  // ["user:7"]
    await engine.end()
    await plug.close()
}
