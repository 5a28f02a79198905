#if GRDB
import GRDB
import GRDBSQLite
import HoldfastGRDB
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

import Holdfast
@testable import HoldfastCore
@testable import HoldfastDatabase

/// The argument `asksSQLite` says whether the backend has `hasDeferredViolations`.
@Suite("The checks between the writes of one SQLite transaction", .throttled) struct SQLiteBatchTests {
    private static let deferred = "deferrable initially deferred"
    private static let schema = """
        CREATE TABLE parents (id INTEGER PRIMARY KEY); CREATE TABLE early (parent REFERENCES parents)
        """
    private static let lateTable = "CREATE TABLE late (parent REFERENCES parents \(deferred))"
    private static let plainWrite = "INSERT INTO parents DEFAULT VALUES"

    @Test("the cost of a write does not grow with the schema", arguments: [true, false])
    func manyTables(asksSQLite: Bool) async throws {
        let database = try CountingDatabase(Self.schema, asksSQLite: asksSQLite)
        let before = try await database.cost(of: Self.plainWrite)
        try await database.expect([((0..<30).map { "CREATE TABLE other\($0) (id);" }.joined(), .applied)])
        #expect(try await database.cost(of: Self.plainWrite) == before)
        #expect(before.statements == 3 && before.steps > 0)
    }

    @Test("a table with a deferred key is not scanned", arguments: ["", "PRAGMA defer_foreign_keys = ON;"])
    func largeTable(pragma: String) async throws {
        let database = try CountingDatabase("\(Self.schema); \(Self.lateTable)")
        let before = try await database.cost(of: pragma + Self.plainWrite)
        try await database.expect([(WALRegion.numbers(1000) + " INSERT INTO late SELECT 1 FROM s", .applied)])
        #expect(try await database.cost(of: pragma + Self.plainWrite) == before)
        #expect(before.statements == (pragma.isEmpty ? 5 : 6))
    }

    @Test("the scan for a driver that cannot ask SQLite takes no further statement") func scan() async throws {
        let database = try CountingDatabase("\(Self.schema); \(Self.lateTable)", asksSQLite: false)
        #expect(try await database.cost(of: Self.plainWrite).statements == 3)
    }

    @Test("the check follows migrations and pragmas", arguments: [true, false])
    func migrations(asksSQLite: Bool) async throws {
        let orphan = "INSERT INTO late VALUES (7)"
        try await CountingDatabase(Self.schema, asksSQLite: asksSQLite).expect([
            (Self.plainWrite, .applied),
            ("\(Self.lateTable); \(orphan)", .violates("late")),
            ("PRAGMA case_sensitive_like = ON; \(Self.lateTable)", .applied),
            (orphan, .violates("late")),
            ("DROP TABLE late; PRAGMA defer_foreign_keys = ON; INSERT INTO early VALUES (7)", .violates("early")),
            ("PRAGMA case_sensitive_like = ON; \(orphan)", .violates("late")),
            ("ALTER TABLE late RENAME TO later", .applied),
            ("INSERT INTO later VALUES (7)", .violates("later")),
            ("INSERT INTO later VALUES (7); INSERT INTO parents VALUES (7)", .applied),
            ("PRAGMA defer_foreign_keys = ON; INSERT INTO early VALUES (8); INSERT INTO parents VALUES (8)", .applied),
        ])
    }

    @Test("a write that defers all keys halfway cannot make the commit fail", arguments: [true, false])
    func latePragma(asksSQLite: Bool) async throws {
        let database = try CountingDatabase("\(Self.schema); \(Self.lateTable)", asksSQLite: asksSQLite)
        let write = "INSERT INTO late VALUES (7); PRAGMA defer_foreign_keys = ON; INSERT INTO parents VALUES (7)"
        #expect(try await database.commit([write, Self.plainWrite]).last == .applied)
    }

    @Test("a temporary table of the same name hides no violation", arguments: [true, false])
    func shadowedTable(asksSQLite: Bool) async throws {
        try await CountingDatabase("\(Self.schema); \(Self.lateTable)", asksSQLite: asksSQLite).expect([
            ("CREATE TEMP TABLE late AS SELECT 7; INSERT INTO main.late SELECT * FROM temp.late", .violates("late"))
        ])
    }

    @Test("a write that gives old orphans a parent hides no violation by the next one", arguments: [1, 2, 100])
    func oldOrphans(count: Int) async throws {
        let orphans = WALRegion.numbers(count) + " INSERT INTO late SELECT 7 FROM s"
        try await CountingDatabase("\(Self.schema); \(Self.lateTable); \(orphans)").expect([
            ("INSERT INTO late VALUES (7); INSERT INTO parents VALUES (7)", .applied),
            ("INSERT INTO late VALUES (9)", .violates("late")),
            (Self.plainWrite, .applied),
        ])
    }

    @Test("temporary objects are dropped whatever the order of their creation", arguments: [true, false])
    func temporaryObjects(asksSQLite: Bool) async throws {
        let writes = [
            "CREATE VIRTUAL TABLE temp.a USING rtree(id, low, high); INSERT INTO a VALUES (1, 2, 3)",
            "CREATE VIRTUAL TABLE temp.a USING fts5(title); INSERT INTO a VALUES ('moby')",
            """
            CREATE TEMP TABLE b (id PRIMARY KEY REFERENCES A (id) ON DELETE RESTRICT, own REFERENCES b);
            CREATE TEMP TABLE c (id NOT NULL REFERENCES b ON DELETE SET NULL);
            CREATE TEMP TABLE a (id); CREATE UNIQUE INDEX ids ON a (id); CREATE TEMP VIEW d AS SELECT * FROM c;
            INSERT INTO a VALUES (1); INSERT INTO b VALUES (1, 1); INSERT INTO c VALUES (1)
            """,
            """
            CREATE TEMP TABLE a (id PRIMARY KEY REFERENCES b \(Self.deferred));
            CREATE TEMP TABLE b (id PRIMARY KEY REFERENCES a); INSERT INTO a VALUES (1); INSERT INTO b VALUES (1)
            """,
            """
            CREATE TEMP TABLE a (id PRIMARY KEY); CREATE TEMP TABLE b (id REFERENCES a \(Self.deferred));
            INSERT INTO b VALUES ('an orphan')
            """,
        ]
        let database = try CountingDatabase(Self.schema, asksSQLite: asksSQLite)
        try await database.expect((writes + writes).map { ($0, .applied) })
    }
}

/// A database on GRDB whose writes are SQL, and which counts the work for them.
private final class CountingDatabase {
    enum Outcome: Equatable {
        case applied
        case violates(_ table: String)
        case failed(String)
    }

    struct Cost: Equatable {
        /// Holdfast's own statements.
        var statements = 0
        /// The steps of SQLite's virtual machine for all statements.
        var steps = 0
    }

    private final class Counter: Sendable { let cost = Lock(Cost()) }

    private let directory: TemporaryDirectory
    private let connection: WALConnection
    private let counter = Counter()

    /// `setup` runs without foreign keys, so that it can leave orphans.
    init(_ setup: String, asksSQLite: Bool = true) throws {
        directory = try TemporaryDirectory()
        var configuration = Configuration()
        configuration.prepareDatabase { [counter] db in
            try db.execute(sql: "PRAGMA foreign_keys = OFF; \(setup); PRAGMA foreign_keys = ON")
            unsafe sqlite3_progress_handler(
                db.sqliteConnection,
                1,
                { context in
                    guard let context = unsafe context else { return 0 }
                    unsafe Unmanaged<Counter>.fromOpaque(context).takeUnretainedValue().cost.withLock { $0.steps += 1 }
                    return 0
                },
                Unmanaged.passUnretained(counter).toOpaque()
            )
        }
        let grdb = try ReplicatedDatabase.Backend.grdb(path: directory.appending("data"), configuration: configuration)
        { db, write in
            try db.execute(sql: write.valueText)
            return nil
        }
        var backend = ReplicatedDatabase.Backend(
            connection: { [counter] statement in
                counter.cost.withLock { $0.statements += 1 }
                return try await grdb.connection(statement)
            },
            apply: grdb.apply
        )
        if asksSQLite { backend.hasDeferredViolations = grdb.hasDeferredViolations }
        connection = WALConnection("us", backend, time: SystemTime())
    }

    /// Applies the writes in one transaction, and commits it.
    func commit(_ writes: [String]) async throws -> [Outcome] {
        try await connection.transaction { transaction in
            var outcomes: [Outcome] = []
            for write in writes { outcomes.append(try await apply(write, in: &transaction)) }
            try await transaction.save([])
            return outcomes
        }
    }

    func expect(_ writes: [(sql: String, outcome: Outcome)]) async throws {
        for (write, found) in zip(writes, try await commit(writes.map(\.sql))) {
            #expect(found == write.outcome, "\(write.sql)")
        }
    }

    /// The cost of a write that is not the first in its transaction.
    func cost(of write: String) async throws -> Cost {
        try await connection.transaction { transaction in
            for _ in 0..<3 {
                counter.cost.withLock { $0 = Cost() }
                let outcome = try await apply(write, in: &transaction)
                #expect(outcome == .applied)
            }
            let cost = counter.cost.withLock { $0 }
            try await transaction.save([])
            return cost
        }
    }

    private func apply(_ sql: String, in transaction: inout WALTransaction) async throws -> Outcome {
        let entry = WALEntry(.put([], Array(sql.utf8)), request: "r", origin: "us", after: transaction.cursor, at: 0)
        switch try await transaction.apply(entry, isNew: true) {
        case .applied: return .applied
        case .rejected(let violation as DeferredConstraintViolation): return .violates(violation.table)
        case .rejected(let error), .postponed(let error): return .failed("\(error)")
        }
    }
}
#endif
