import Foundation
import Holdfast
import HoldfastHTTP

#if GRDB
import GRDB
import HoldfastGRDB
#endif
#if Etcd
import EtcdLog
import RaftApply
#endif

/// The address of the server that an example of the API reference needs.
@TaskLocal var serverAddress = ""

func regionFailover1(_ directory: String) async throws {
    let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])
    var machine = try FailoverMachine(configuration: configuration, now: Timestamp(milliseconds: 0))

    // us has failed, and eu is ten minutes behind.
    let pending: [RegionID: QueueSummary] = ["eu": QueueSummary(entries: 40, oldestMilliseconds: 600_000)]
    let promotion = try machine.demoteAndPromote("us", pending: pending, now: Timestamp(milliseconds: 1000))
    print(promotion.promoted, promotion.epoch)  // ap 2
}

func holdfastHTTP1(_ directory: String) async throws {
    guard let url = URL(string: serverAddress) else { fatalError("The receiver's address is not a URL.") }
    let controller = try await RegionFailoverController.openOrCreate(
        at: directory + "/store",
        configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"])
    )
    let service = ReplayService(controller, sinks: ["eu": HTTPSink(url: url)])
    let running = Task { try await service.run() }

    try await controller.append(key: "user:7", value: "blue", to: "eu")
    try await controller.wait(for: try await controller.syncPoint(for: "eu"))
    print(try await controller.pendingCount(for: "eu"))  // 0

    service.shutDown()
    try await running.value
    await controller.close()
}

#if GRDB
func holdfastGRDB1(_ directory: String) async throws {
    let backend = try ReplicatedDatabase.Backend.grdb(path: directory + "/data.sqlite") { db, write in
        try db.execute(sql: "CREATE TABLE IF NOT EXISTS users (id TEXT PRIMARY KEY, name TEXT)")
        try db.execute(sql: "INSERT INTO users VALUES (?, ?)", arguments: [write.keyText, write.valueText])
        return Array("created".utf8)
    }

    // This stands in for an HTTPSink and the route that it calls.
    actor Loopback: ReplayTarget {
        private var database: ReplicatedDatabase?

        func connect(to database: ReplicatedDatabase) { self.database = database }
        func probe() {}
        func send(_ batch: ReplayBatch) { fatalError("Write-ahead replication calls only exchange.") }
        func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] {
            try await database?.receive(message, from: .anybody) ?? []
        }
    }

    var configuration = FailoverConfiguration(local: "us", regions: ["us"])
    configuration.leaseMilliseconds = 2000
    let controller = try await RegionFailoverController.openOrCreate(at: directory + "/store", applying: configuration)
    let loopback = Loopback()
    let database = ReplicatedDatabase(controller, sinks: ["us": loopback], backend: backend)
    await loopback.connect(to: database)
    let running = Task { try await database.run() }

    let done = try await database.execute(request: "r1", key: "user:7", value: "Ada".utf8, timeoutMilliseconds: 60_000)
    print(String(decoding: done.result ?? [], as: UTF8.self))  // created

    running.cancel()
    _ = await running.result
    await controller.close()
}
#endif

#if Etcd
func etcdLog1(_ directory: String) async throws {
    let log = try EtcdLog(EtcdConfiguration(endpoints: [serverAddress]))
    let identity = try await log.identity()
    let stateMachine = try await FailoverStateMachine.open(at: directory + "/state", cluster: identity.cluster)
    let replica = Replica(stateMachine, log, options: ReplicaOptions(name: "r1"))
    let running = Task { try await replica.run() }

    let controller = ReplicatedController(replica)
    try await controller.configure(FailoverConfiguration(local: "us", regions: ["us", "eu"]))
    try await controller.append(key: "user:7", value: "blue", to: "eu")
    print(try await controller.head(of: "eu", .linearizable).map(\.write.keyText))  // ["user:7"]

    running.cancel()
    _ = await running.result
    await stateMachine.close()
    await log.close()
}
#endif
