import Foundation
import Holdfast
import ProfileDatabase
import Synchronization

/// The primary `us`, and `ap`, which has the store.
struct Pair: Sendable {
    typealias Mode = (_ directory: String, _ roundTrip: Duration) async throws -> Pair

    let services: [@Sendable () async throws -> Void]
    let write: @Sendable (_ request: String, _ json: [UInt8]) async throws -> Void

    static func writeAhead(_ directory: String, _ roundTrip: Duration) async throws -> Pair {
        let (us, ap) = (try await database(directory + "/us"), try await database(directory + "/ap"))
        let (link, toUS, toAP) = (Wire(roundTrip), Wire(roundTrip), Wire(.zero))
        let primary = ReplicatedDatabase("us", controller: link, backend: backend(us), logger: options.logger)
        let home = ReplicatedDatabase(
            try await controller(directory),
            sinks: ["us": toUS, "ap": toAP],
            backend: backend(ap)
        )
        link.connect { await home.respond(to: $0, from: .anybody).body }
        toUS.connect { try await primary.receive($0, from: .anybody) }
        toAP.connect { try await home.receive($0, from: .anybody) }
        return Pair(services: [primary.run, home.run]) { try await primary.submit(request: $0, key: $0, value: $1) }
    }

    static func outbox(_ directory: String, _ roundTrip: Duration) async throws -> Pair {
        let (us, ap) = (
            try await Transactions(database(directory + "/us")), try await Transactions(database(directory + "/ap"))
        )
        let (link, toAP) = (Wire(roundTrip), Wire(.zero))
        let outbox: RegionService.Query = { sql in try await us.run { try await $0.run(sql) } }
        let primary = RegionService("us", regions: ["ap"], controller: link, outbox: outbox, logger: options.logger)
        let home = RegionService(try await controller(directory), sinks: ["ap": toAP], outbox: nil)
        link.connect { await home.respond(to: $0, from: .anybody).body }
        toAP.connect { body in
            try await ap.run { database in
                try await AppliedTable.apply(
                    try [QueueEntry](jsonLines: body).map(\.write),
                    query: { try await database.run($0) }
                ) {
                    for write in $0 { try await Change(json: write.value).apply(on: database) }
                }
            }
            return []
        }
        return Pair(services: [primary.run, home.run]) { request, json in
            try await primary.write { _ in
                try await us.run { database in
                    _ = try await OutboxTable.save(
                        request: request,
                        key: request,
                        value: json,
                        query: { try await database.run($0) }
                    ) {
                        try await Change(json: json).apply(on: database)
                    }
                }
            }
        }
    }

    private static func backend(_ database: Connection) -> ReplicatedDatabase.Backend {
        var backend = ReplicatedDatabase.Backend(
            connection: { try await database.run($0) },
            apply: { try await Change(json: $0.value).apply(on: database).map { Array($0.utf8) } }
        )
        backend.hasDeferredViolations = database.hasDeferredViolations
        backend.executor = database
        return backend
    }

    private static var options: StoreOptions {
        var options = StoreOptions.standard
        options.logger.logLevel = .critical
        return options
    }

    private static func controller(_ directory: String) async throws -> RegionFailoverController {
        var configuration = FailoverConfiguration(local: "ap", firstPrimary: "us", regions: ["us", "ap"])
        configuration.leaseMilliseconds = 2000
        return try await .create(at: directory + "/store", configuration: configuration, options: options)
    }

    private static func database(_ path: String) async throws -> Connection {
        let connection = try Connection(path)
        for statement in Change.schema + OutboxTable.schema + AppliedTable.schema {
            try await connection.run(statement)
        }
        return connection
    }
}

/// A connection between two regions, which delays each message and each response by half a round trip.
private final class Wire: ControllerLink, ReplayTarget {
    private let roundTrip: Duration
    private let peer = Mutex<(@Sendable ([UInt8]) async throws -> [UInt8])?>(nil)

    init(_ roundTrip: Duration) { self.roundTrip = roundTrip }

    func connect(_ handler: @escaping @Sendable ([UInt8]) async throws -> [UInt8]) { peer.withLock { $0 = handler } }

    func send(_ message: [UInt8]) async throws -> [UInt8] {
        if roundTrip > .zero { try await Task.sleep(for: roundTrip / 2) }
        let response = try await peer.withLock { $0 }?(message)
        if roundTrip > .zero { try await Task.sleep(for: roundTrip / 2) }
        return response ?? []
    }

    func send(_ batch: ReplayBatch) async throws { _ = try await send(batch.jsonLines) }
    func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] { try await send(message) }
    func probe() {}
}

/// Runs transactions on one connection in the order of their arrival, as a service with an outbox on SQLite does.
private actor Transactions {
    private let connection: Connection
    private var last: Task<Void, Never>?

    init(_ connection: Connection) { self.connection = connection }

    func run<Value: Sendable>(_ body: @escaping @Sendable (Connection) async throws -> Value) async throws -> Value {
        let task = Task(executorPreference: connection) { [last, connection] in
            await last?.value
            try await connection.run("BEGIN")
            let value = try await body(connection)
            try await connection.run("COMMIT")
            return value
        }
        last = Task { _ = await task.result }
        return try await task.value
    }
}
