/// The database engine, and the statements of the write path that differ between the engines.
package enum SQLDialect: String, Sendable {
    case sqlite, postgres

    /// Finds out which engine a connection leads to.
    package init(_ query: RegionService.Query) async throws {
        self = try await query("SELECT CAST(1 = 1 AS TEXT)") == ["true"] ? .postgres : .sqlite
    }

    /// A query that returns a row if one of Holdfast's tables exists.
    func tableExistsQuery(_ name: String) -> String {
        switch self {
        case .sqlite: "SELECT 'x' FROM sqlite_master WHERE name = '\(name)'"
        case .postgres: "SELECT 'x' WHERE to_regclass('\(name)') IS NOT NULL"
        }
    }

    /// A text expression whose value is constant in one of Holdfast's transactions, and different outside it.
    ///
    /// PostgreSQL's is the start of the transaction and the server process, which a write cannot reset.
    var transactionIDExpression: String {
        switch self {
        case .sqlite: "(SELECT '' || nonce FROM temp.holdfast_transaction)"
        case .postgres: "encode(timestamptz_send(pg_catalog.now()), 'hex') || pg_backend_pid()"
        }
    }

    // MARK: Quoting

    static func identifier(_ name: String) -> String { quoted(name, with: "\"") }

    /// A string literal whose meaning does not depend on the session's settings, and that cannot end a dollar quote.
    func literal(_ text: String) -> String {
        guard self == .postgres else { return Self.quoted(text, with: "'") }
        let escaped = text.unicodeScalars.map { scalar -> String in
            if (" "..."~").contains(scalar), !"'\\$".unicodeScalars.contains(scalar) { return String(scalar) }
            return "\\U" + ("0000000" + String(scalar.value, radix: 16)).suffix(8)
        }
        return "E'\(escaped.joined())'"
    }

    /// Works on scalars, because a quotation mark before a combining accent is not a `Character` of its own.
    private static func quoted(_ text: String, with mark: Unicode.Scalar) -> String {
        let doubled = text.unicodeScalars.flatMap { $0 == mark ? [$0, $0] : [$0] }
        return String(String.UnicodeScalarView([mark] + doubled + [mark]))
    }

    // MARK: Rows with several fields

    /// An expression that joins names or other fields without control characters, for ``fields(_:)``.
    ///
    /// The application's connection returns only one column.
    func joined(_ expressions: String...) -> String {
        expressions.joined(separator: self == .sqlite ? " || char(31) || " : " || chr(31) || ")
    }

    static func fields(_ row: String) -> [String] {
        row.utf8.split(separator: 31, omittingEmptySubsequences: false).map { String(decoding: $0, as: UTF8.self) }
    }
}
