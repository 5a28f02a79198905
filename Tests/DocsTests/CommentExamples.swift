import Foundation
import Holdfast
import HoldfastHTTP
import HoldfastTesting
import RaftApply

#if GRDB
import GRDB
import HoldfastGRDB
#endif

/// The examples of doc comments that are only compiled, because they need the reader's own parts.
///
/// `ReferenceTests` compares the marked lines with the doc comments. `CommentExampleTests` runs the other examples.
enum CommentExamples {
    // MARK: - The library

    static func lead(_ controller: RegionFailoverController, commit: (String, String) async throws -> Void) async throws
    {
        // begin example
        let lead = LeadKeeper(controller, region: "us")
        let renewing = Task { try await lead.run() }  // Start this once in each process.

        try await lead.write(waitMilliseconds: 5000) { _ in
            try await commit("user:7", "blue")  // Change your own database.
            try await controller.append(key: "user:7", value: "blue", to: "eu")
        }
        // end example
        renewing.cancel()
    }

    static func deadLetters(_ controller: RegionFailoverController) async throws {
        // begin example
        for letter in try await controller.deadLetters(for: "eu") {
            print(letter.position, letter.write.keyText, letter.reason)
        }

        // Fix the cause first.
        try await controller.retryDeadLetters("eu", .key(Array("user:7".utf8)))
        // end example
    }

    static func sink(_ controller: RegionFailoverController, url: URL) -> ReplayService {
        // begin example
        let service = ReplayService(controller, sinks: ["eu-west-1": HTTPSink(url: url)])
        // end example
        return service
    }

    static func appliedSet(
        _ applied: inout AppliedSet,
        writes: [OutstandingWrite],
        commit: ([OutstandingWrite], AppliedChanges) throws -> Void
    ) throws {
        // begin example
        var next = applied
        let new = try next.insert(writes.map(\.identity)).map { writes[$0] }
        try commit(new, next.takeChanges())  // In one transaction, apply the writes and store the changed rows.
        applied = next
        // end example
    }

    static func receive(
        _ receiver: BatchReceiver,
        headers: [(String, String)],
        body: [UInt8],
        caller: Caller,
        transaction: ((_ query: (String) async throws -> [String]) async throws -> Void) async throws -> Void,
        store: @escaping ([OutstandingWrite]) async throws -> Void
    ) async throws -> BatchReceiver.Response {
        // begin example
        let response = try await receiver.receiveOnce(headers: headers, body: body, from: caller) { batch in
            try await transaction { query in  // Yours: BEGIN, then COMMIT, or ROLLBACK after an error.
                try await batch.apply(query: query) { new in try await store(new) }
            }
        }
        // end example
        return response
    }

    static func receive(
        _ receiver: BatchReceiver,
        headers: [(String, String)],
        body: [UInt8],
        authorization: String?,
        token: String,
        ledger: AppliedLedger,
        store: ([OutstandingWrite]) async throws -> Void
    ) async throws -> BatchReceiver.Response {
        // begin example
        let caller = Caller(authorization: authorization, expecting: token)
        let response = try await receiver.receiveOnce(headers: headers, body: body, from: caller) { batch in
            try await batch.apply(recordingIn: ledger) { new in try await store(new) }
        }
        // Respond with response.status, response.headers and response.body.
        // end example
        return response
    }

    static func database(
        _ region: RegionID,
        link: HTTPLink,
        query: @escaping RegionService.Query,
        edit: @escaping @Sendable ([UInt8]) async throws -> [UInt8]?
    ) async throws {
        let (id, key, json) = ("r1", "user:7", Array("{}".utf8))
        // begin example
        let backend = ReplicatedDatabase.Backend(connection: query) { write in
            try await edit(write.value)  // Your change, on that connection; it returns a result, or nil.
        }
        let replicated = ReplicatedDatabase(region, controller: link, backend: backend)
        let running = Task { try await replicated.run() }
        let confirmation = try await replicated.execute(request: id, key: key, value: json)  // In the primary.
        try await replicated.wait(for: confirmation.index)  // In any region, before you read your own write.
        // end example
        running.cancel()
    }

    // MARK: - The plug

    static func plug(_ stateMachine: FailoverStateMachine) throws -> ReplicatedController {
        // begin example
        let plug = RaftPlug(stateMachine, options: ReplicaOptions(name: "n1"))
        let engine = try MyEngine(
            apply: { bytes, index in plug.apply(bytes, at: index) },
            snapshot: { path in try plug.snapshot(to: path) },
            restore: { path in try plug.restore(from: path) }
        )
        plug.connect { entry in try await engine.propose(entry) }
        let controller = ReplicatedController(plug)
        // end example
        return controller
    }

    static func start(in directory: String, url: URL) async throws -> RaftPlug {
        // begin example
        let cluster = Array("orders".utf8)  // The name of the Raft group, which is the same on all members.
        let stateMachine = try await FailoverStateMachine.open(at: directory + "/state", cluster: cluster)
        let plug = RaftPlug(stateMachine, options: ReplicaOptions(name: "n1")) { replica in
            // Only the leader delivers the queues.
            try await ReplayService(ReplicatedController(replica), sinks: ["eu": HTTPSink(url: url)]).run()
        }
        // end example
        return plug
    }

    static func connect(_ plug: RaftPlug, to engine: MyEngine) {
        // begin example
        plug.connect(
            isLeading: { engine.isLeader },
            readIndex: { try await engine.readIndex() },
            propose: { bytes in try await engine.propose(.holdfast(bytes)) }  // Tag the plug's entries.
        )
        // end example
    }

    static func apply(_ entry: Entry, at index: UInt64, plug: RaftPlug, state: some MyState) throws {
        // begin example
        switch entry {
        case .holdfast(let bytes): plug.apply(bytes, at: index)
        case .command(let command): try state.apply(command, at: index)  // It calls apply(appending:to:at:time:).
        case .membership: plug.apply([], at: index)
        }
        // end example
    }

    static func propose(key: String, value: String, plug: RaftPlug, engine: MyEngine) async throws {
        // begin example
        // If the check throws, refuse the client's request.
        let time = try plug.checkAppend([.put(key, value)], to: ["eu"])
        try await engine.propose(.command(Command(key: key, value: value, time: time)))
        // end example
    }

    static func apply(_ command: Command, at index: UInt64, plug: RaftPlug, values: inout [String: String]) throws {
        // begin example
        // Every member runs this when the command is committed.
        values[command.key] = command.value
        try plug.apply(appending: [.put(command.key, command.value)], to: ["eu"], at: index, time: command.time)
        // end example
    }

    static func sync(
        _ committed: [(Entry, UInt64)],
        plug: RaftPlug,
        state: some MyState,
        apply: (Entry, UInt64) throws -> Void
    ) throws {
        // begin example
        for (entry, index) in committed { try apply(entry, index) }

        // If your state is on disk, sync the plug first, so that it is never behind your state after a crash.
        try plug.sync()
        try state.commit()
        // end example
    }

    static func snapshot(in directory: String, plug: RaftPlug, state: some MyState) throws {
        // begin example
        // Save your own state first, so that the plug's part is never the older one.
        try state.save(to: directory + "/application")
        try plug.snapshot(to: directory + "/holdfast")
        // end example
    }

    static func restore(from directory: String, snapshotIndex: UInt64, plug: RaftPlug, state: some MyState) throws {
        // begin example
        try plug.restore(from: directory + "/holdfast")

        // If your state is on disk, make the plug durable at the snapshot's index before you install your part.
        plug.apply([], at: snapshotIndex)
        try plug.sync()
        try state.load(from: directory + "/application")
        // end example
    }

    /// A log's `lead` in a module without `NonisolatedNonsendingByDefault`.
    protocol Leading {
        // begin example
        func lead(
            as member: String,
            _ body: nonisolated(nonsending) @escaping @Sendable (Leadership) async throws -> Void
        ) async throws
        // end example
    }

    // MARK: - HoldfastTesting

    static func plugConformance(makeCluster: @escaping @Sendable () async throws -> any PluggedCluster) async throws {
        // begin example
        let conformance = RaftPlugConformance { try await makeCluster() }
        for test in conformance.cases { try await test.run() }
        // end example
    }

    static func logConformance(startEngine: @escaping @Sendable () async throws -> MemoryLog) async throws {
        // begin example
        let conformance = ReplicatedLogConformance {
            let engine = try await startEngine()
            return ReplicatedLogConformance.Cluster(connect: { engine.connect() }, end: { await engine.close() })
        }
        for test in conformance.cases { try await test.run() }
        // end example
    }

    static func connectionConformance(
        scratchDatabase: String,
        makeBackend: @escaping @Sendable (String) throws -> ReplicatedDatabase.Backend
    ) async throws {
        // begin example
        for test in ConnectionConformance({ try makeBackend(scratchDatabase) }).cases { try await test.run() }
        // end example
    }

    // MARK: - With GRDB

    #if GRDB
    protocol Shop: Sendable { func apply(_ write: OutstandingWrite, in db: Database) throws -> [UInt8]? }

    static func backend(path: String, shop: any Shop) throws -> ReplicatedDatabase.Backend {
        // begin example
        let backend = try ReplicatedDatabase.Backend.grdb(path: path) { db, write in try shop.apply(write, in: db) }
        // end example
        return backend
    }

    static func outbox(_ database: DatabaseQueue, json: String) async throws {
        // begin example
        try await database.write { db in
            for statement in try OutboxTable.insertion(key: "order:7", value: json) { try db.execute(sql: statement) }
            try db.execute(sql: "INSERT INTO orders VALUES (7, ?)", arguments: [json])  // Your change.
        }
        // end example
    }

    static func appliedTable(_ database: DatabaseQueue, writes: [OutstandingWrite]) async throws {
        // begin example
        try await database.write { db in
            let query = { (sql: String) in try String.fetchAll(db, sql: sql) }
            try AppliedTable.apply(writes, query: query) { new in
                for write in new { try db.execute(sql: "INSERT INTO events VALUES (?)", arguments: [write.valueText]) }
            }
        }
        // end example
    }
    #endif

    // MARK: - What the examples leave to the reader

    struct Command {
        let key: String
        let value: String
        let time: Timestamp
    }

    enum Entry {
        case holdfast([UInt8])
        case command(Command)
        case membership
    }

    struct MyEngine {
        let isLeader = true

        init(
            apply: @escaping @Sendable ([UInt8], UInt64) -> Void,
            snapshot: @escaping @Sendable (String) throws -> Void,
            restore: @escaping @Sendable (String) throws -> Void
        ) throws {}

        func propose(_ bytes: [UInt8]) async throws {}
        func propose(_ entry: Entry) async throws {}
        func readIndex() async throws -> UInt64 { 0 }
    }

    protocol MyState {
        func apply(_ command: Command, at index: UInt64) throws
        func commit() throws
        func save(to path: String) throws
        func load(from path: String) throws
    }
}
