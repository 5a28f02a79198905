import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

@Suite("The checksums of ranges of rows", .throttled, .needsPython) struct RowChecksumTests {
    /// Statements for the two databases, and the findings in the second one.
    private typealias Case = (both: String, first: String, second: String, findings: [String])

    private static let numbers = WALRegion.numbers(2500)
    private static let plain = """
        CREATE TABLE t (id INT PRIMARY KEY, name TEXT, price DOUBLE PRECISION) ;; \
        \(numbers) INSERT INTO t SELECT i, 'n' || i, 0.3 FROM s
        """
    private static let odd = "\"it's \"\"odd\"\"\""
    private static let (low, high) = ("t: id <= 2000", "t: id > 2000")

    /// A table with this primary key, in which `a` is 0, 1 or 2, and `b` counts from 1.
    private static func readings(_ key: String, rows: Int) -> String {
        """
        CREATE TABLE t (a INT, b INT, c INT, PRIMARY KEY (\(key))) ;; \
        \(WALRegion.numbers(rows)) INSERT INTO t SELECT i % 3, i, 0 FROM s
        """
    }

    private static let common: [Case] = [
        (plain, "", "DELETE FROM t WHERE id = 1 ;; INSERT INTO t VALUES (1, 'n1', 0.3)", []),
        (plain, "", "UPDATE t SET price = 0.30000000000000004 WHERE id = 2000", [low]),
        (plain, "", "DELETE FROM t WHERE id = 2001", [high]),
        (plain, "", "INSERT INTO t VALUES (-1, '', 0), (9999, '', 0)", [low, high]),
        (plain, "DELETE FROM t", "", ["t: all rows"]),
        (plain, "UPDATE t SET name = NULL WHERE id = 7", "UPDATE t SET name = 'NULL' WHERE id = 7", [low]),
        (plain, "", "ALTER TABLE t ADD z INT", ["t: its columns or its primary key"]),
        ("", "CREATE TABLE t AS SELECT 1 AS a, 2 AS b", "CREATE TABLE t AS SELECT 2 AS b, 1 AS a", []),
        ("CREATE TABLE t (x INT)", "INSERT INTO t VALUES (1), (2)", "INSERT INTO t VALUES (2), (1)", []),
        ("CREATE TABLE t (x INT)", "", "INSERT INTO t VALUES (3), (3)", ["t: all rows"]),
        (
            "", "CREATE TABLE t (x INT)", "CREATE TABLE u (x INT)",
            ["t: the table is missing", "u: the others lack the table"]
        ),
        ("CREATE TABLE t AS SELECT 1 AS id, 1 AS seen", "", "UPDATE t SET seen = 2 ;; CREATE TABLE cache (x INT)", []),
        ("CREATE TABLE t (x INT) ;; \(WALRegion.numbers(20_000)) INSERT INTO t SELECT i FROM s", "", "", ["skipped t"]),
        (
            """
            CREATE TABLE \(odd) (a TEXT, b INT, c TEXT, PRIMARY KEY (b, a)) ;; \
            \(numbers) INSERT INTO \(odd) SELECT 'ë''); \\ ' || (1000 + i), 7, NULL FROM s
            """, "", "UPDATE \(odd) SET c = '' WHERE a LIKE '% 3001'", [#"it's "odd": (b, a) > (7, 'ë'); \ 3000')"#]
        ),
    ]

    @Test("on SQLite, every difference is found, and nothing else") func sqlite() async throws {
        let directory = try TemporaryDirectory()
        let nul = "UPDATE t SET name = 'a' || char(0) || "
        try await check(
            ["a", "b"].map { directory.appending($0) },
            [
                (Self.plain, nul + "'x' WHERE id = 3", nul + "'y' WHERE id = 3", [Self.low]),
                (Self.plain, "", "INSERT INTO t VALUES (NULL, 'x', 0)", [Self.low]),
                (
                    "CREATE TABLE t (id INTEGER PRIMARY KEY, data) ;; \(WALRegion.numbers(3)) INSERT INTO t SELECT i, zeroblob(600000) FROM s",
                    "", "UPDATE t SET data = 0 WHERE id = 3", ["t: id > 2"]
                ),
                (
                    Self.readings("a, b DESC", rows: 2500), "", "UPDATE t SET c = 1 WHERE b = 7",
                    ["t: (a, b) <= (2, 998)"]
                ),
                (Self.readings("a, b DESC", rows: 20_000), "", "", ["skipped t"]),
                (
                    Self.readings("a, b", rows: 4500)
                        + " ;; INSERT INTO t VALUES (0, NULL, 0), (1, NULL, 0), (2, NULL, 0)", "",
                    "UPDATE t SET c = 1 WHERE b IS NULL AND a = 2", ["t: (a, b) > (1, 1498) AND (a, b) <= (2, 2999)"]
                ),
                (
                    Self.readings("a, b", rows: 9000) + " ;; INSERT INTO t VALUES (1, NULL, 0)", "",
                    "UPDATE t SET c = 1 WHERE b IS NULL",
                    ["t: (a, b) > (0, 6000) AND (a, b) <= (1, 2998)", "t: (a, b) > (1, 2998) AND (a, b) <= (1, 8998)"]
                ),
                (
                    "CREATE VIRTUAL TABLE t USING fts5(x)", "INSERT INTO t VALUES ('a'), ('b')",
                    "INSERT INTO t VALUES ('a') ;; INSERT INTO t VALUES ('b')", ["skipped t"]
                ),
            ],
            volatile:
                "a DEFAULT CURRENT_TIMESTAMP, b DEFAULT (datetime('now')), c DEFAULT (random()), d DEFAULT 'now()'"
        )
    }

    @Test("on PostgreSQL, every difference is found, and nothing else", TestEngine.needsPostgres)
    func postgres() async throws {
        let server = try PostgresServer()
        let keyed = " PRIMARY KEY) ;; \(Self.numbers) INSERT INTO t SELECT chr(65 + i % 50) || i FROM s"
        try await check(
            try ["a", "b"].map(server.database),
            [
                (
                    "", "CREATE TABLE t (id TEXT" + keyed, #"CREATE TABLE t (id TEXT COLLATE "und-x-icu""# + keyed,
                    ["skipped t"]
                ),
                (
                    """
                    CREATE TABLE t (at TIMESTAMPTZ PRIMARY KEY, d INTERVAL, b BYTEA, f FLOAT) ;; \
                    \(Self.numbers) INSERT INTO t SELECT to_timestamp(i * 9999), i * interval '25 hours', 'a', i / 7.0 FROM s
                    """, "",
                    """
                    SET TimeZone = 'Asia/Tokyo' ;; SET DateStyle = 'German' ;; SET bytea_output = 'escape' ;; \
                    SET extra_float_digits = -3 ;; SET IntervalStyle = 'iso_8601'
                    """, []
                ),
            ],
            volatile: "a SERIAL, b DATE DEFAULT now(), c UUID DEFAULT gen_random_uuid(), d INT DEFAULT 1"
        )
        withExtendedLifetime(server) {}
    }

    @Test("a table that is locked or hidden by row security is skipped, and delays nothing", TestEngine.needsPostgres)
    func unreadable() async throws {
        let server = try PostgresServer()
        let place = try server.database("a")
        let (service, maintenance) = (try DatabaseConnection(place), try DatabaseConnection(place))
        let setup = """
            CREATE ROLE service ;; GRANT CREATE ON SCHEMA public TO service ;; SET ROLE service ;; \
            CREATE TABLE hidden (id INT PRIMARY KEY) ;; CREATE TABLE locked (id INT PRIMARY KEY DEFAULT 0) ;; \
            ALTER TABLE hidden ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY ;; CREATE TABLE plain (id INT)
            """
        for statement in setup.split(separator: " ;; ") { try service.run(String(statement)) }
        for statement in ["BEGIN", "LOCK locked"] { try maintenance.run(statement) }
        let connection = WALConnection("us", service.backend, time: SystemTime())
        let sample = try await connection.transaction {
            try await $0.sample(RowScan(cursor: .start, milliseconds: .max))
        }
        #expect(sample.ranges.filter { $0.checksum != nil }.map(\.table) == ["plain"])
        _ = try? await connection.transaction { try await $0.catalog.volatileDefaults() }
        withExtendedLifetime((server, maintenance)) {}
    }

    @Test("a pass ends although rows are appended faster than it reads them", arguments: [1, 2]) func growing(
        group: Int
    )
        async throws
    {
        let directory = try TemporaryDirectory()
        let database = try DatabaseConnection(directory.appending("data"))
        for sql in Self.readings("a, b", rows: 9000).split(separator: " ;; ") { try database.run(String(sql)) }
        let connection = WALConnection("us", database.backend, time: SystemTime())
        var (pass, report) = (ComparisonPass(), ComparisonReport())
        for round in 1...20 where report.lastPass == nil {
            let scan = RowScan(cursor: pass.cursor, milliseconds: 0, endKeys: pass.endKeys)
            let sample = try await connection.transaction { try await $0.sample(try RowScan(scan.fields)) }
            pass.record(
                ["us": sample],
                primary: try RowSample(sample.fields),
                of: ["us"],
                in: &report,
                now: .init(milliseconds: 1)
            )
            try database.run("\(Self.numbers) INSERT INTO t SELECT \(group), \(round * 10_000) + i, 0 FROM s")
        }
        #expect(try #require(report.lastPass).rows >= 9000 && report.skipped.isEmpty)
    }

    private func check(_ places: [String], _ cases: [Case], volatile columns: String) async throws {
        let databases = try places.map { try DatabaseConnection($0) }
        let connections = databases.map { database in
            var backend = database.backend
            backend.excludedFromComparison = ["cache", "t.seen"]
            return WALConnection("us", backend, time: SystemTime())
        }
        for test in Self.common + cases {
            for (database, own) in zip(databases, [test.first, test.second]) {
                for table in ["t", "u", Self.odd] { try database.run("DROP TABLE IF EXISTS \(table)") }
                for sql in [test.both, own].flatMap({ $0.split(separator: " ;; ") }) { try database.run(String(sql)) }
            }
            var (pass, report) = (ComparisonPass(), ComparisonReport())
            while report.lastPass == nil {
                let scan = RowScan(cursor: pass.cursor, milliseconds: 0, endKeys: pass.endKeys)
                let first = try await connections[0].transaction { try await $0.sample(scan) }
                let second = try #require(try await connections[1].transaction { try await $0.sample(rangesOf: first) })
                pass.record(
                    ["us": first, "eu": second],
                    primary: first,
                    of: ["us", "eu"],
                    in: &report,
                    now: .init(milliseconds: 1)
                )
            }
            let found = report.differences.filter { $0.region == "eu" }.map { "\($0.table): \($0.range)" }
            #expect(found + report.skipped.keys.map { "skipped \($0)" } == test.findings, "\(report.skipped) \(test)")
        }
        try databases[0].run("CREATE TABLE v (\(columns))")
        let volatile = try await connections[0].transaction { try await $0.catalog.volatileDefaults() }
        #expect(volatile.map(\.name).sorted() == ["a", "b", "c"])
    }
}
