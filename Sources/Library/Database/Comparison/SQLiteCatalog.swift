/// The comparison's SQL for SQLite 3.35 and later.
struct SQLiteCatalog: Catalog {
    let query: RegionService.Query

    private static let isVirtualCondition = "sql LIKE 'CREATE VIRTUAL TABLE%'"
    /// The shadow tables of full-text and R-tree indexes depend on how the writes were grouped into transactions.
    private static let shadowSuffixes = [
        "config", "data", "docsize", "idx", "segdir", "segments", "stat", "node", "parent", "rowid",
    ]

    func configureTransaction() {}

    func tables() async throws -> [CatalogTable] {
        let tables = try await query(
            """
            SELECT (\(Self.isVirtualCondition)) || name FROM sqlite_master
            WHERE type = 'table' AND name NOT GLOB 'sqlite_*' AND name NOT GLOB 'holdfast_*'
            """
        ).map { row in
            let name = String(row.unicodeScalars.dropFirst())
            return CatalogTable(name: name, sql: "main." + SQLDialect.identifier(name), isVirtual: row.hasPrefix("1"))
        }
        let shadows = tables.filter(\.isVirtual).flatMap { table in Self.shadowSuffixes.map { "\(table.name)_\($0)" } }
        return tables.filter { !shadows.contains($0.name) }
    }

    func columns(of table: CatalogTable) async throws -> [CatalogColumn] {
        let name = SQLDialect.sqlite.literal(table.name)
        let collation = """
            coalesce((SELECT upper(coll) FROM pragma_index_list(\(name)) AS list, pragma_index_xinfo(list.name) AS part
            WHERE origin = 'pk' AND part.name = field.name), 'BINARY')
            """
        let fields = SQLDialect.sqlite.joined("name", "pk", collation, #"(pk AND NOT "notnull")"#)
        return try await query("SELECT \(fields) FROM pragma_table_info(\(name)) AS field").compactMap(
            CatalogColumn.init
        )
    }

    /// The connection returns only the first column of a plan, but a sort shows as a second step.
    func hasIndex(on table: CatalogTable, orderedBy columns: String) async -> Bool {
        (try? await query("EXPLAIN QUERY PLAN SELECT 1 FROM \(table.sql) ORDER BY \(columns)"))?.count ?? 1 <= 1
    }

    func volatileDefaults() async throws -> [(table: String, name: String, expression: String)] {
        // The date and time functions read the clock if they have the argument 'now', or none.
        let patterns = ["%current_time%", "%current_date%", "%(%''now''%", "%()%", "%randomblob(%", "strftime(''%'')"]
        return try await query(
            """
            SELECT \(SQLDialect.sqlite.joined("owner.name", "field.name", "dflt_value"))
            FROM sqlite_master AS owner, pragma_table_info(owner.name) AS field
            WHERE owner.type = 'table' AND NOT \(Self.isVirtualCondition) AND dflt_value NOT LIKE '''%'''
            AND dflt_value NOT LIKE 'json%()' AND (\(patterns.map { "dflt_value LIKE '\($0)'" }.joined(separator: " OR ")))
            """
        ).map(SQLDialect.fields).filter { $0.count == 3 }.map { ($0[0], $0[1], $0[2]) }
    }

    func sizeExpression(of column: String) -> String { "length(\(column))" }

    func encodingExpression(for column: String) -> String {
        """
        CASE typeof(\(column)) WHEN 'text' THEN 't' || hex(\(column)) WHEN 'blob' THEN 'b' || hex(\(column))
        ELSE 'n' || quote(\(column)) END
        """
    }

    func decodeKeyValue(_ word: String) -> (sql: String, text: String)? {
        let value = String(word.dropFirst())
        switch word.first {
        // Unlike a CAST, a concatenation gives the text no affinity, which would convert the column's values.
        case "t": return text(hexadecimal: value).map { ("(x'\(value)' || '')", "'\($0)'") }
        case "b": return text(hexadecimal: value).map { _ in ("x'\(value)'", "x'\(value)'") }
        case "n": return Double(value)?.isFinite == true ? (value, value) : nil
        default: return nil
        }
    }

    /// SQLite has no hash function, so the rows pass through the connection as one text.
    func checksum(of columns: [String], in source: String) async throws -> (rows: UInt32, checksum: String) {
        // Texts are in hexadecimal, because `quote` ends one at its first NUL. Floating-point numbers are listed apart
        // and parsed again, because their digits depend on the version of SQLite.
        let values = columns.map {
            "CASE typeof(\($0)) WHEN 'text' THEN ',t' || hex(\($0)) WHEN 'real' THEN ',r' ELSE ',' || quote(\($0)) END"
        }
        let reals = columns.map { "iif(typeof(\($0)) = 'real', ' ' || quote(\($0)), '')" }
        let row =
            try await query(
                """
                SELECT count(*) || coalesce(group_concat(reals, '') || group_concat(others, ''), '') FROM (
                    SELECT \(values.joined(separator: " || ")) AS others, \(reals.joined(separator: " || ")) AS reals
                    FROM (\(source)) ORDER BY 1, 2 LIMIT -1
                )
                """
            ).first ?? ""
        let end = row.utf8.firstIndex(of: UInt8(ascii: ",")) ?? row.endIndex
        let numbers = row.utf8[..<end].split(separator: UInt8(ascii: " ")).map { Double(Substring($0)) ?? .nan }
        let checksum = hash(numbers.map(\.description).joined(separator: " ") + row[end...])
        return (UInt32(exactly: numbers.first ?? 0) ?? 0, checksum)
    }
}
