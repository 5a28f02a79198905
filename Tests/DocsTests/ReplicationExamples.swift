import Foundation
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

func raftApply1(_ directory: String) async throws {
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

func readme2(_ directory: String) async throws {
    // The log has your own entries, and those that the plug proposes.
    enum Entry: Codable {
        case set(key: String, value: String, time: Int64)
        case holdfast([UInt8])
    }

    let stateMachine = try await FailoverStateMachine.open(at: directory + "/state", cluster: Array("orders".utf8))
    let plug = RaftPlug(stateMachine, options: ReplicaOptions(name: "n1"))

    let engine = try MemoryEngine()
    let callbacks = MemoryEngine.Callbacks(
        apply: { bytes, index in
            do {
                switch try JSONDecoder().decode(Entry.self, from: Data(bytes)) {
                case .holdfast(let entry): plug.apply(entry, at: index)
                case .set(let key, let value, let milliseconds):
                    // Change your own data here. The same entry queues the write, on every member.
                    let time = Timestamp(milliseconds: milliseconds)
                    try plug.apply(appending: [.put(key, value)], to: ["eu"], at: index, time: time)
                }
            } catch { fatalError("Entry \(index) cannot be applied: \(error)") }
        },
        snapshot: { file in try plug.snapshot(to: file) },
        restore: { file in try plug.restore(from: file) }
    )
    @Sendable func propose(_ entry: Entry) async throws { try await engine.propose(Array(JSONEncoder().encode(entry))) }
    try engine.start(0, callbacks)
    plug.connect { entry in try await propose(.holdfast(entry)) }
    let controller = ReplicatedController(plug)
    try await controller.configure(FailoverConfiguration(local: "us", regions: ["us", "eu"]))

    // A committed write is never refused, so check for room before you propose it.
    let time = try plug.checkAppend([.put("user:7", "blue")], to: ["eu"])
    try await propose(.set(key: "user:7", value: "blue", time: time.milliseconds))
    print(try await controller.head(of: "eu", .linearizable).map(\.write.keyText))  // ["user:7"]
    await engine.end()
    await plug.close()
}
