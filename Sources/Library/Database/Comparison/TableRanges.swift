/// Divides one table into ranges of its primary key, and computes their checksums.
struct TableRanges {
    /// The reason why a range cannot be compared.
    struct Skipped: Error, CustomStringConvertible { let description: String }

    /// A range ends at whichever of these limits it reaches first.
    private static let (rowsMax, bytesMax) = (2000, 1 << 20)
    /// A table without a primary key is a single range, and is skipped if it reaches this many times either limit.
    ///
    /// So is a table whose ranges no index can read, because each of them takes a scan of all rows.
    private static let keylessFactor = 10
    private static let sizeLimitText =
        "at least \(rowsMax * keylessFactor) rows or \((bytesMax * keylessFactor) >> 20) MiB"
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
        let key = all.filter { $0.keyOrdinal > 0 }.sorted { $0.keyOrdinal < $1.keyOrdinal }
        (self.transaction, self.table, columns) = (transaction, table, names.sorted().map(SQLDialect.identifier))
        self.key = key.allSatisfy { names.contains($0.name) } ? key : []
        guard !self.key.isEmpty, await !catalog.hasIndex(on: table, orderedBy: keyList),
            try await keyAtSizeLimit(where: "1 = 1", key: [], factor: Self.keylessFactor) != nil
        else { return }
        throw Skipped(
            description: "no index has the ascending order of its primary key, and it has \(Self.sizeLimitText)"
        )
    }

    private var catalog: any Catalog { transaction.catalog }
    private var keyColumns: [String] { key.map { SQLDialect.identifier($0.name) } }
    private var keyList: String { keyColumns.joined(separator: ", ") }
    private var orderByClause: String { key.isEmpty ? "" : "ORDER BY \(keyList)" }
    private var schemaHash: String { catalog.hash(columns.joined(separator: ", ") + orderByClause) }
    /// A hash of what decides which rows lie between two bounds.
    ///
    /// Earlier releases put all rows with NULL in their key into the first range. Where that can select other rows, the
    /// hash differs from theirs, so that both sides skip the table instead of reporting a difference.
    private var collationHash: String {
        let nulls = key.dropFirst().contains(where: \.isNullableKey) ? ["nulls in order"] : []
        return catalog.hash((key.map(\.collation) + nulls).joined(separator: " "))
    }

    /// Chooses the range that follows a key, as the primary does.
    ///
    /// The first and the last range are open, so that they include the rows that other regions have beyond its keys.
    func range(after: [String]?) async throws -> RowSample.Range {
        // A migration may have changed the key since the previous range.
        var range = RowSample.Range(table: table.name, after: after?.count == key.count ? after : nil)
        let factor = key.isEmpty ? Self.keylessFactor : 1
        if let last = try await keyAtSizeLimit(where: try condition(range), key: keyColumns, factor: factor) {
            guard !key.isEmpty else { throw Skipped(description: "it has no primary key, and \(Self.sizeLimitText)") }
            guard last.utf8.count <= Self.encodedKeyBytesMax else { throw Skipped(description: "a key is too long") }
            range.through = last.split(separator: " ").map(String.init)
        }
        (range.schemaHash, range.collationHash, range.text) = (schemaHash, collationHash, try describe(range))
        let found = try await checksum(range, rowsMax: Self.rowsMax * factor)
        (range.rows, range.checksum) = (found.rows, found.checksum)
        return range
    }

    /// The encoded key of the row at which the rows that meet a condition reach `factor` times a limit of a range.
    private func keyAtSizeLimit(where condition: String, key: [String], factor: Int) async throws -> String? {
        let (rows, bytes, list) = (Self.rowsMax * factor, Self.bytesMax * factor, key.joined(separator: ", "))
        let size = columns.map { "coalesce(\(catalog.sizeExpression(of: $0)), 0)" }.joined(separator: " + ")
        return try await transaction.connection.inspect(
            """
            SELECT \(encodingExpression(for: key)) FROM (
                SELECT \(key.isEmpty ? "1" : list), count(*) OVER prefix AS holdfast_rows,
                    sum(\(size)) OVER prefix AS holdfast_bytes
                FROM \(table.sql) WHERE \(condition)
                WINDOW prefix AS (\(key.isEmpty ? "" : "ORDER BY \(list)") ROWS UNBOUNDED PRECEDING) LIMIT \(rows)
            ) AS part WHERE holdfast_rows = \(rows) OR holdfast_bytes >= \(bytes) LIMIT 1
            """
        ).first
    }

    private func encodingExpression(for key: [String]) -> String {
        (["''"] + key.map(catalog.encodingExpression)).joined(separator: " || ' ' || ")
    }

    /// This database's checksum of a range that the primary has chosen.
    func checksum(of range: RowSample.Range) async throws -> String {
        guard range.schemaHash == schemaHash else { return RowSample.Range.schemaMismatchPrefix + schemaHash }
        guard range.collationHash == collationHash || range.after == nil && range.through == nil else {
            throw Skipped(description: "its primary key has another collation, or the primary runs an earlier release")
        }
        // The range can have any number of rows here. A few more than the primary's are enough to show the difference.
        return try await checksum(range, rowsMax: Int(range.rows) + 100).checksum
    }

    private func checksum(_ range: RowSample.Range, rowsMax: Int) async throws -> (rows: UInt32, checksum: String) {
        let list = columns.joined(separator: ", ")
        let select = "SELECT \(list) FROM \(table.sql) WHERE"
        guard transaction.dialect == .sqlite else {
            // PostgreSQL ends an index scan only on the first column of a composite bound, so the limit must end it.
            let from = "\(select) \(try condition(RowSample.Range(table: table.name, after: range.after)))"
            let source =
                "SELECT * FROM (\(from) \(orderByClause) LIMIT \(rowsMax)) AS part WHERE \(try condition(range))"
            return try await catalog.checksum(of: columns, in: source)
        }
        let nulls = try nullConditions(range).map {
            "\(select) \($0) ORDER BY \(list) LIMIT \(Self.rowsMax * Self.keylessFactor)"
        }
        let sources = ["\(select) \(try condition(range)) \(orderByClause) LIMIT \(rowsMax)"] + nulls
        return try await catalog.checksum(
            of: columns,
            in: sources.map { "SELECT * FROM (\($0))" }.joined(separator: " UNION ALL ")
        )
    }

    /// Conditions for the rows of a range that have NULL in their key, each of which the key's index can answer.
    private func nullConditions(_ range: RowSample.Range) throws -> [String] {
        let nullable = key.indices.filter { key[$0].isNullableKey }
        var conditions = nullable.first == 0 && range.after == nil ? ["\(keyColumns[0]) IS NULL"] : []
        let later = nullable.filter { $0 > 0 }
        guard !later.isEmpty else { return conditions }
        let isNull = later.map { "+\(keyColumns[$0]) IS NULL" }.joined(separator: " OR ")
        conditions.append(
            (["+\(keyColumns[0]) IS NOT NULL", "(\(isNull))"] + (try boundConditions(range))).joined(separator: " AND ")
        )
        // A row that equals the upper bound up to its NULL is neither below that bound nor above it.
        guard let through = range.through else { return conditions }
        return conditions
            + (try later.map { "\(try keyPrefixCondition(length: $0, of: through)) AND \(keyColumns[$0]) IS NULL" })
    }

    // MARK: Growth

    /// Returns the key after which a pass continues, skipping the rows that were appended while it read this table.
    ///
    /// Otherwise a pass would never leave a table that grows faster than it is read. The same holds for the rows of one
    /// device in a table with the key `(device, time)`. So `ends[n]` is the last key that shared its first `n` columns
    /// with `after` when the pass reached those rows. The next pass compares the rows that this one leaves out.
    func skippingNewRows(after: [String], ends: inout [[String]]) async throws -> [String] {
        guard after.count == key.count else { return after }
        for length in key.indices {
            if length >= ends.count || ends[length].count != key.count
                || !ends[length].starts(with: after.prefix(length))
            {
                ends = ends.prefix(length) + [try await lastKey(sharingPrefix: length, with: after)]
                continue
            }
            let (left, new) = (
                RowSample.Range(table: table.name, after: after),
                RowSample.Range(table: table.name, after: ends[length])
            )
            let next = "SELECT \(keyList) FROM \(table.sql) WHERE \(try condition(left)) \(orderByClause) LIMIT 1"
            let isNew = "SELECT 'x' FROM (\(next)) AS part WHERE \(try condition(new))"
            if try await !transaction.connection.inspect(isNew).isEmpty {
                return try await lastKey(sharingPrefix: length, with: after)
            }
        }
        return after
    }

    /// The last key whose first columns equal those of `other`; `other` itself if there is none.
    private func lastKey(sharingPrefix length: Int, with other: [String]) async throws -> [String] {
        let descending = keyColumns.map { "\($0) DESC" }.joined(separator: ", ")
        let condition =
            "\(try condition(RowSample.Range(table: table.name))) AND \(try keyPrefixCondition(length: length, of: other))"
        let last = try await transaction.connection.inspect(
            "SELECT \(encodingExpression(for: keyColumns)) FROM \(table.sql) WHERE \(condition) ORDER BY \(descending) LIMIT 1"
        ).first
        guard last?.utf8.count ?? 0 <= Self.encodedKeyBytesMax else { throw Skipped(description: "a key is too long") }
        return last?.split(separator: " ").map(String.init) ?? other
    }

    // MARK: Bounds

    private func decodeKey(_ words: [String]) throws -> [(sql: String, text: String)] {
        let values = words.compactMap(catalog.decodeKeyValue)
        guard values.count == key.count else { throw Skipped(description: "a bound of the range is malformed") }
        return values
    }

    private func bounds(_ range: RowSample.Range) throws -> [(sign: String, values: [(sql: String, text: String)])] {
        try [(">", range.after), ("<=", range.through)].compactMap { sign, words in
            try words.map { (sign, try decodeKey($0)) }
        }
    }

    private func boundConditions(_ range: RowSample.Range) throws -> [String] {
        try bounds(range).map { "(\(keyList)) \($0.sign) (\($0.values.map(\.sql).joined(separator: ", ")))" }
    }

    private func condition(_ range: RowSample.Range) throws -> String {
        // The plus sign keeps SQLite from starting its index scan at this test instead of at the lower bound.
        let known = transaction.dialect == .sqlite ? keyColumns.map { "+\($0) IS NOT NULL" } : []
        return (["1 = 1"] + known + (try boundConditions(range))).joined(separator: " AND ")
    }

    /// A condition for the rows whose key has the same first columns as `other`.
    private func keyPrefixCondition(length: Int, of other: [String]) throws -> String {
        (["1 = 1"] + zip(keyColumns, try decodeKey(other)).prefix(length).map { "\($0) = \($1.sql)" }).joined(
            separator: " AND "
        )
    }

    private func describe(_ range: RowSample.Range) throws -> String {
        func tuple(_ parts: [String]) -> String {
            let list = parts.map { $0.count > 80 ? $0.prefix(80) + "…" : $0 }.joined(separator: ", ")
            return parts.count == 1 ? list : "(\(list))"
        }
        let limits = try bounds(range).map { "\(tuple(key.map(\.name))) \($0.sign) \(tuple($0.values.map(\.text)))" }
        return limits.isEmpty ? "all rows" : limits.joined(separator: " AND ")
    }
}
