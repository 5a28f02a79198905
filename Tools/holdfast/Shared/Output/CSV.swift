import TextFormats

/// Tables as comma-separated values (RFC 4180), for spreadsheets.
enum CSV {
    /// The header line, with the names of the columns.
    ///
    /// Numeric columns hold raw values, such as bytes instead of MiB, so they use their JSON names, which include the
    /// unit.
    static func header(_ fields: [Field]) -> String {
        fields.compactMap { field in field.column.map { quoted($0.isNumber ? field.label ?? $0.title : $0.title) } }
            .joined(separator: ",")
    }

    static func line(_ fields: [Field]) -> String {
        fields.filter { $0.column != nil }.map(cell).joined(separator: ",")
    }

    private static func cell(_ field: Field) -> String {
        switch field.json {
        case .integer, .unsigned, .double: if field.column?.isNumber == true { return field.json.line }
        case .string: break
        default: if field.text == "-" { return "" }
        }
        if field.label == nil, field.column?.isNumber == true, UInt64(field.text) != nil { return field.text }
        if case .bool = field.json, field.text == field.json.line { return field.text }
        let text = isTerminal ? printable(field.text) : field.text
        return quoted(needsApostrophe(text) ? "'" + text : text)
    }

    private static let isTerminal = Output.isTerminal

    /// Whether a spreadsheet would interpret the text as a formula, a number, a date or a Boolean.
    ///
    /// Such text is escaped with a leading apostrophe. Text that already begins with an apostrophe is escaped too, so
    /// that removing one leading apostrophe always restores the original.
    private static func needsApostrophe(_ text: String) -> Bool {
        let bytes = text.utf8.drop { $0 == UInt8(ascii: " ") }
        guard let first = bytes.first else { return false }
        if first < 0x20 || "=+-@'".utf8.contains(first) { return true }
        let isDigit = { (byte: UInt8) in (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte) }
        if bytes.contains(where: isDigit), bytes.allSatisfy({ isDigit($0) || " .,:/+-%$()eE".utf8.contains($0) }) {
            return true
        }
        return bytes.count <= 5 && ["true", "false"].contains(text.lowercased())
    }

    private static func quoted(_ text: String) -> String {
        guard text.utf8.contains(where: { $0 < 0x20 || ",;\"".utf8.contains($0) }) else { return text }
        // Work on bytes, because a quotation mark followed by a combining mark is a single `Character`.
        let doubled = text.utf8.flatMap { $0 == UInt8(ascii: "\"") ? [$0, $0] : [$0] }
        return "\"\(String(decoding: doubled, as: UTF8.self))\""
    }
}
