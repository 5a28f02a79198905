private import HoldfastBytes

/// The engine-specific SQL with which the comparison finds the application's tables and reads their rows.
protocol Catalog {
    /// Sets, for the rest of the transaction, everything that affects the text of values or the cost of a range.
    func configureTransaction() async throws

    func tables() async throws -> [CatalogTable]
    func columns(of table: CatalogTable) async throws -> [CatalogColumn]

    /// Whether an index returns the rows of a table in the ascending order of these columns.
    func hasIndex(on table: CatalogTable, orderedBy columns: String) async -> Bool

    /// The columns whose default is a sequence, the clock or a random number.
    func volatileDefaults() async throws -> [(table: String, name: String, expression: String)]

    /// An expression for the approximate size of a value, in bytes.
    func sizeExpression(of column: String) -> String

    /// An expression that encodes a value of a key as one word of ASCII, in which form it travels between regions.
    func encodingExpression(for column: String) -> String

    /// Decodes a value of a key into a safe SQL expression, and a text for operators; nil if it is malformed.
    func decodeKeyValue(_ word: String) -> (sql: String, text: String)?

    /// The number and the checksum of the rows that `source` selects, whatever their physical order.
    func checksum(of columns: [String], in source: String) async throws -> (rows: UInt32, checksum: String)
}

struct CatalogTable {
    /// The name in messages, reports and exclusions.
    let name: String
    /// The quoted name for a FROM clause.
    let sql: String
    var isVirtual = false
}

struct CatalogColumn {
    let name: String
    /// The column's position in the primary key, counted from 1; 0 for other columns.
    let keyOrdinal: Int
    let collation: String
    /// Whether the column is in the primary key and can be NULL nevertheless, which only SQLite allows.
    let isNullableKey: Bool

    /// Decodes a row with these four fields.
    init?(_ row: String) {
        let fields = SQLDialect.fields(row)
        guard fields.count == 4, let keyOrdinal = Int(fields[1]) else { return nil }
        (name, self.keyOrdinal, collation, isNullableKey) = (fields[0], keyOrdinal, fields[2], fields[3] == "1")
    }
}

extension Catalog {
    func hash(_ text: String) -> String {
        let bytes = Array(text.utf8)
        return String(XXH3.hash64(bytes.span), radix: 16)
    }

    /// The UTF-8 text that hexadecimal digits encode; nil if they are not such digits.
    func text(hexadecimal digits: some StringProtocol) -> String? {
        let bytes = Array(digits.utf8)
        return hexadecimalBytes(bytes.span).map { String(decoding: $0, as: UTF8.self) }
    }
}

extension WALTransaction {
    var catalog: any Catalog {
        let query: RegionService.Query = { [connection] in try await connection.inspect($0) }
        return dialect == .sqlite ? SQLiteCatalog(query: query) : PostgresCatalog(query: query)
    }
}
