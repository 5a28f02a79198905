import HoldfastTextFormats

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
        let isNumber = field.column?.isNumber == true
        switch field.json {
        // An integer in a text column is a time, which a spreadsheet may show as one.
        case .integer, .unsigned: return isNumber ? integer(field.json.line) : quoted(field.text)
        case .double: if isNumber { return field.json.line }
        case .string: break
        default: if field.text == "-" { return "" }
        }
        if field.label == nil, isNumber, UInt64(field.text) != nil { return integer(field.text) }
        if case .bool = field.json, field.text == field.json.line { return field.text }
        let text = isTerminal ? printable(field.text) : field.text
        return quoted(needsApostrophe(text) ? "'" + text : text)
    }

    /// Marks an integer as text if it has more than the 15 digits that a spreadsheet keeps.
    private static func integer(_ text: String) -> String {
        text.utf8.count - (text.hasPrefix("-") ? 1 : 0) > 15 ? "'" + text : text
    }

    private static let isTerminal = Output.isTerminal

    /// Whether a spreadsheet might trim the text, or take it for a formula, an error, a number, a date or a Boolean.
    ///
    /// Such text is escaped with a leading apostrophe. Text that already begins with an apostrophe is escaped too, so
    /// that removing one leading apostrophe always restores the original.
    private static func needsApostrophe(_ text: String) -> Bool {
        guard let first = text.unicodeScalars.first else { return false }
        if first <= " " || "=+-@'#＝＋－＠".unicodeScalars.contains(first) || text.utf8.starts(with: "0x".utf8) {
            return true
        }
        if !first.isASCII, first.properties.isWhitespace { return true }
        guard text.unicodeScalars.contains(where: { $0.isASCII ? "0"..."9" ~= $0 : $0.properties.numericType != nil })
        else { return text.utf8.count < 16 && constants.contains(text.trimmingWhitespace.lowercased()[...]) }
        // The patterns of numbers and dates differ between programs and locales. So text with a digit is safe only if
        // it has an ASCII word that does not begin like a word in any of them.
        return text.utf8.split { $0 < 0x80 && !(0x61...0x7A).contains($0 | 0x20) }.allSatisfy { word in
            word.contains { $0 >= 0x80 } || stems.contains(word.prefix(3).reduce(0) { $0 << 8 | Int($1 | 0x20) })
        }
    }

    private static let constants = Set(
        "true false wahr falsch vrai faux verdadero verdadeiro vero falso waar onwaar inf infinity nan".split(
            separator: " "
        )
    )

    /// The first three letters of the words in numbers, amounts, times and dates, packed into numbers.
    private static let stems = Set(
        """
        e t z a p m am pm utc gmt st nd rd th de r kr chf eur usd mon tue wed thu fri sat sun jan feb mar apr may jun \
        jul aug sep oct nov dec mrz mai okt dez avr jui ene abr ago dic fev set out gen mag giu lug ott maa mrt mei
        """.split(separator: " ").map { $0.utf8.reduce(0) { $0 << 8 | Int($1) } }
    )

    private static func quoted(_ text: String) -> String {
        let hasSeparator = text.utf8.contains { $0 < 0x20 || ",;\"".utf8.contains($0) }
        guard hasSeparator || text.unicodeScalars.last?.properties.isWhitespace == true else { return text }
        // Work on bytes, because a quotation mark followed by a combining mark is a single `Character`.
        let doubled = text.utf8.flatMap { $0 == UInt8(ascii: "\"") ? [$0, $0] : [$0] }
        return "\"\(String(decoding: doubled, as: UTF8.self))\""
    }
}
