/// Divides one table into ranges of its primary key, and computes their checksums.
struct TableRanges {
    /// The reason why a range cannot be compared.
    struct Skipped: Error, CustomStringConvertible { let description: String }

    /// A range ends at whichever of these limits it reaches first.
    private static let (rowsMax, bytesMax) = (2000, 1 << 20)
    /// A table without a primary key is a single range, and is skipped if it reaches this many times either limit.
    private static let keylessFactor = 10
    private static let encodedKeyBytesMax = 8 << 10

    private let transaction: WALTransaction
    private let table: CatalogTable
    /// The quoted columns in the order of their names, because their order in the table may differ between regions.
    private let columns: [String]
    private let key: [CatalogColumn]

    init(_ table: CatalogTable, excluding excluded: [String], in transaction: WALTransaction) async throws {
        guard !table.isVirtual else { throw Skipped(description: "it is a virtual table") }
        let all = try await transaction.catalog.columns(of: table)
        let names = all.map(\.name).filter { !excluded.contains("\(table.name).\($0)") }
        guard !names.isEmpty else { throw Skipped(description: "it has no column to compare") }
        let key = all.filter { $0.keyPlace > 0 }.sorted { $0.keyPlace < $1.keyPlace }
        (self.transaction, self.table, columns) = (transaction, table, names.sorted().map(SQLDialect.identifier))
        self.key = key.allSatisfy { names.contains($0.name) } ? key : []
    }

    private var catalog: any Catalog { transaction.catalog }
    private var keyColumns: [String] { key.map { SQLDialect.identifier($0.name) } }
    private var keyList: String { keyColumns.joined(separator: ", ") }
    private var ordered: String { key.isEmpty ? "" : "ORDER BY \(keyList)" }
    private var shape: String { catalog.hash(columns.joined(separator: ", ") + ordered) }
    private var collation: String { catalog.hash(key.map(\.collation).joined(separator: " ")) }

    /// Chooses the range that follows a key, as the primary does.
    ///
    /// The first and the last range are open, so that they include the rows that other regions have beyond its keys.
    func range(after: [String]?) async throws -> RowSample.Range {
        // A migration may have changed the key since the previous range.
        var range = RowSample.Range(table: table.name, after: after?.count == key.count ? after : nil)
        let factor = key.isEmpty ? Self.keylessFactor : 1
        let (rows, bytes) = (Self.rowsMax * factor, Self.bytesMax * factor)
        let size = columns.map { "coalesce(\(catalog.size(of: $0)), 0)" }.joined(separator: " + ")
        let last = try await transaction.connection.inspect(
            """
            SELECT \((["''"] + keyColumns.map(catalog.encoded)).joined(separator: " || ' ' || ")) FROM (
                SELECT \(key.isEmpty ? "1" : keyList), count(*) OVER prefix AS holdfast_rows,
                    sum(\(size)) OVER prefix AS holdfast_bytes
                FROM \(table.sql) WHERE \(try condition(range))
                WINDOW prefix AS (\(ordered) ROWS UNBOUNDED PRECEDING) LIMIT \(rows)
            ) AS part WHERE holdfast_rows = \(rows) OR holdfast_bytes >= \(bytes) LIMIT 1
            """
        ).first
        if let last {
            guard !key.isEmpty else {
                throw Skipped(description: "it has no primary key, and at least \(rows) rows or \(bytes >> 20) MiB")
            }
            guard last.utf8.count <= Self.encodedKeyBytesMax else { throw Skipped(description: "a key is too long") }
            range.through = last.split(separator: " ").map(String.init)
        }
        (range.shape, range.collation, range.text) = (shape, collation, try text(range))
        let found = try await checksum(range, rowsMax: rows)
        (range.rows, range.checksum) = (found.rows, found.checksum)
        return range
    }

    /// This database's checksum of a range that the primary has chosen.
    func checksum(of range: RowSample.Range) async throws -> String {
        guard range.shape == shape else { return RowSample.Range.otherShape + shape }
        guard range.collation == collation || range.after == nil && range.through == nil else {
            throw Skipped(description: "its primary key has another collation than in the primary")
        }
        // The range can have any number of rows here. A few more than the primary's are enough to show the difference.
        return try await checksum(range, rowsMax: Int(range.rows) + 100).checksum
    }

    private func checksum(_ range: RowSample.Range, rowsMax: Int) async throws -> (rows: UInt32, checksum: String) {
        let list = columns.joined(separator: ", ")
        let select = "SELECT \(list) FROM \(table.sql) WHERE"
        var source = "\(select) \(try condition(range)) \(ordered) LIMIT \(rowsMax)"
        if transaction.dialect == .sqlite, range.after == nil, !key.isEmpty {
            // SQLite allows NULL in most primary keys. Such rows belong to the first range.
            let isNull = keyColumns.map { "\($0) IS NULL" }.joined(separator: " OR ")
            let nulls = "\(select) \(isNull) ORDER BY \(list) LIMIT \(Self.rowsMax * Self.keylessFactor)"
            source = "SELECT * FROM (\(source)) UNION ALL SELECT * FROM (\(nulls))"
        }
        return try await catalog.checksum(of: columns, in: source)
    }

    // MARK: Bounds

    private func bounds(_ range: RowSample.Range) throws -> [(sign: String, values: [(sql: String, text: String)])] {
        try [(">", range.after), ("<=", range.through)].compactMap { sign, words in
            guard let values = words?.compactMap(catalog.decode) else { return nil }
            guard values.count == key.count else { throw Skipped(description: "a bound of the range is malformed") }
            return (sign, values)
        }
    }

    private func condition(_ range: RowSample.Range) throws -> String {
        // The plus sign keeps SQLite from starting its index scan at this test instead of at the lower bound.
        let known = transaction.dialect == .sqlite ? keyColumns.map { "+\($0) IS NOT NULL" } : []
        let limits = try bounds(range).map {
            "(\(keyList)) \($0.sign) (\($0.values.map(\.sql).joined(separator: ", ")))"
        }
        return (["1 = 1"] + known + limits).joined(separator: " AND ")
    }

    private func text(_ range: RowSample.Range) throws -> String {
        func tuple(_ parts: [String]) -> String {
            let list = parts.map { $0.count > 80 ? $0.prefix(80) + "…" : $0 }.joined(separator: ", ")
            return parts.count == 1 ? list : "(\(list))"
        }
        let limits = try bounds(range).map { "\(tuple(key.map(\.name))) \($0.sign) \(tuple($0.values.map(\.text)))" }
        return limits.isEmpty ? "all rows" : limits.joined(separator: " AND ")
    }
}
