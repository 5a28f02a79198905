package import Holdfast
package import HoldfastPlatform
import Logging

/// A region with a `ReplicatedDatabase` whose writes are SQL statements, and whose connections a test can disturb.
package final class WALRegion: Sendable {
    package typealias Transport = @Sendable (_ message: [UInt8]) async throws -> [UInt8]
    package typealias Settings = @Sendable (RegionID, inout ReplicatedDatabase.Backend) -> Void

    /// What a test has done to the region.
    package struct Faults: Sendable {
        /// Whether the store's sends fail.
        package var isUnreachable = false
        /// Whether the region keeps getting its last lease, like a process that was paused.
        package var keepsLease = false
        /// Carries the next append instead of the link; it gets the message, and the real link.
        package var nextAppend: (@Sendable (_ message: [UInt8], _ link: Transport) async throws -> [UInt8])?
        /// The next statement that begins with this text fails.
        package var failingStatement: String?
        /// Runs before each statement on the dedicated connection; its error becomes that of the statement.
        package var beforeStatement: (@Sendable (_ statement: String, DatabaseConnection) throws -> Void)?
    }

    /// The error of a fault.
    package struct Injected: Error { package init() {} }

    private struct Link: ControllerLink {
        let transport: Transport

        func send(_ message: [UInt8]) async throws -> [UInt8] { try await transport(message) }
    }

    package let name: RegionID
    package let database: ReplicatedDatabase
    /// The test's own connection.
    package let sql: DatabaseConnection
    package let faults = Lock(Faults())
    /// The store's responses to the region's appends, and the region's responses to the store.
    package let (appends, responses) = (Lock<[String]>([]), Lock<[String]>([]))
    package static let tables = ["items", "holdfast_requests", "holdfast_position"]

    package init(_ name: RegionID, at place: String, settings: Settings = { _, _ in }, store: @escaping Transport)
        throws
    {
        let connection = try DatabaseConnection(place)
        if !place.hasPrefix("host=") {
            for setting in ["journal_mode = WAL", "foreign_keys = ON"] { try connection.run("PRAGMA \(setting)") }
        }
        for statement in ReplicatedDatabase.schema + ["CREATE TABLE IF NOT EXISTS items (id TEXT PRIMARY KEY, n INT)"] {
            try connection.run(statement)
        }
        let query: RegionService.Query = { [faults] statement in
            try faults.withLock { faults in
                guard let text = faults.failingStatement, statement.hasPrefix(text) else { return }
                faults.failingStatement = nil
                throw Injected()
            }
            try faults.withLock { $0.beforeStatement }?(statement, connection)
            return try await beside { try connection.run(statement) }
        }
        let lease = Lock<[UInt8]>([])
        let link = Link { [faults, appends] message in
            if message.starts(with: "lease ".utf8), faults.withLock({ $0.keepsLease }) { return lease.withLock { $0 } }
            let isAppend = message.starts(with: "wal-append ".utf8)
            let detour = isAppend ? faults.withLock { $0.nextAppend.take() } : nil
            let response = if let detour { try await detour(message, store) } else { try await store(message) }
            if message.starts(with: "lease ".utf8), !faults.withLock({ $0.keepsLease }) {
                lease.withLock { $0 = response }
            }
            if isAppend { appends.withLock { $0.append(String(decoding: response, as: UTF8.self)) } }
            return response
        }
        (self.name, sql) = (name, try DatabaseConnection(place))
        var backend = ReplicatedDatabase.Backend(connection: query) { write in
            var rows: [String] = []
            for statement in write.valueText.split(separator: " ;; ") { rows = try await query(String(statement)) }
            return rows.first.map { Array($0.utf8) }
        }
        settings(name, &backend)
        database = ReplicatedDatabase(name, controller: link, backend: backend, logger: .silent)
    }

    /// A WITH clause for the table `s`, whose column `i` counts from 1.
    package static func numbers(_ count: Int) -> String {
        "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s WHERE i < \(count))"
    }

    /// The IDs of the applied requests in base64, sorted.
    package var requests: [String] { get throws { try sql.run("SELECT id_base64 FROM holdfast_requests").sorted() } }

    /// A statement that adds 1 to an item, so that a request with two effects shows.
    package static func count(_ item: String) -> String {
        "INSERT INTO items VALUES ('\(item)', 1) ON CONFLICT (id) DO UPDATE SET n = items.n + 1"
    }

    /// The items as `id=n`, sorted.
    package var items: [String] { get throws { try sql.run("SELECT id || '=' || n FROM items").sorted() } }

    /// Submits statements, separated by ` ;; `, once; by default they count an item with the name of the request.
    @discardableResult
    package func submit(_ request: String, _ statements: String? = nil) async throws -> UInt64 {
        let value = statements ?? Self.count(request)
        return try await database.submit(request: request, key: "k", value: value.utf8, timeoutMilliseconds: 600_000)
    }

    /// Submits statements as soon as the region has learned that it is the primary.
    @discardableResult
    package func write(_ request: String, _ statements: String? = nil) async throws -> UInt64 {
        try await until { database.lead?.region == name }
        return try await submit(request, statements)
    }

    /// Returns the statements that bring a database back to this one's present state.
    package func backup() throws -> [String] {
        let rows = [
            "'(''' || id || ''', ' || n || ')'", "'(''' || id_base64 || ''', 0, NULL)'",
            "'(1, ' || deployment || ', ' || log || ', ' || log_index || ', ' || tag || ')'",
        ]
        return try zip(Self.tables, rows).flatMap { table, row in
            ["DELETE FROM \(table)"]
                + (try sql.run("SELECT \(row) FROM \(table)")).map { "INSERT INTO \(table) VALUES \($0)" }
        }
    }

    /// Restores a backup while the service is running; without a backup, it empties all tables.
    package func restore(_ backup: [String] = tables.map { "DELETE FROM \($0)" }) async throws {
        try await beside { [sql] in
            for statement in ["BEGIN"] + backup + ["COMMIT"] { try sql.run(statement) }
        }
    }

    /// Waits for a condition that the store's next few sends to this region must bring about.
    ///
    /// Counting the sends makes a test fail quickly, without an assumption about the machine's speed.
    package func expectSoon(file: String = #fileID, line: Int = #line, _ isSo: () async throws -> Bool) async throws {
        let limit = responses.withLock { $0.count } + 24
        try await until(file: file, line: line, isSo) {
            guard responses.withLock({ $0.count }) <= limit else {
                throw EndlessWait(description: "The condition at \(file):\(line) is still false after several sends.")
            }
            try await Task.sleep(for: .milliseconds(5))
        }
    }
}

extension WALRegion: ReplayTarget {
    package func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] {
        try probe()
        do {
            let response = try await database.receive(message, from: .anybody)
            responses.withLock { $0.append(String(decoding: response, as: UTF8.self)) }
            return response
        } catch {
            responses.withLock { $0.append("\(error)") }
            throw error
        }
    }

    package func send(_ batch: ReplayBatch) throws { throw Unexpected("a log was sent as plain writes") }

    package func probe() throws {
        if faults.withLock({ $0.isUnreachable }) { throw RegionUnavailable("cut", isUnreachable: true) }
    }
}
