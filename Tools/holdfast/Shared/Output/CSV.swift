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
        let scalars = text.unicodeScalars
        guard let first = scalars.first else { return false }
        if first < " " || first.properties.isWhitespace || "=+-@'#＝＋－＠".unicodeScalars.contains(first) { return true }
        guard scalars.contains(where: { $0.properties.numericType != nil }) else {
            return constants.contains(text.trimmingWhitespace.lowercased())
        }
        if text.hasPrefix("0x") || text.hasPrefix("0X") { return true }
        // The patterns of numbers and dates differ between programs and locales. So text with a digit is safe only if
        // it has a word that occurs in none of them.
        var rest = scalars[...]
        while let start = rest.firstIndex(where: \.properties.isAlphabetic) {
            let word = rest[start...].prefix(while: \.properties.isAlphabetic)
            guard wordsInValues.contains(String(word).lowercased()) else { return false }
            rest = rest[word.endIndex...]
        }
        return true
    }

    private static let constants = Set(
        words("true false wahr falsch vrai faux verdadero verdadeiro vero falso waar onwaar inf infinity nan")
    )

    /// The words of numbers, amounts, times and dates, including every abbreviation of a day or a month.
    ///
    /// The months are those of English, German, French, Spanish, Portuguese, Italian and Dutch.
    private static let wordsInValues: Set<String> = {
        let marks = "e t z a p m am pm utc gmt st nd rd th de mrz mrt r kr chf eur usd 年 月 日 時 时 分 秒 년 월 일"
        let names = """
            monday tuesday wednesday thursday friday saturday sunday
            january february march april may june july august september october november december
            jänner märz mai juni juli oktober dezember
            janvier février mars avril juin juillet août septembre octobre novembre décembre
            enero febrero marzo abril mayo junio julio agosto septiembre octubre noviembre diciembre
            janeiro fevereiro março maio junho julho setembro outubro novembro dezembro
            gennaio febbraio aprile maggio giugno luglio settembre ottobre dicembre
            januari februari maart mei augustus
            """
        return Set(words(marks) + words(names).flatMap { name in (3...name.count).map { String(name.prefix($0)) } })
    }()

    private static func words(_ list: String) -> [String] {
        list.split(whereSeparator: \.isWhitespace).map(String.init)
    }

    private static func quoted(_ text: String) -> String {
        let hasSeparator = text.utf8.contains { $0 < 0x20 || ",;\"".utf8.contains($0) }
        guard hasSeparator || text.unicodeScalars.last?.properties.isWhitespace == true else { return text }
        // Work on bytes, because a quotation mark followed by a combining mark is a single `Character`.
        let doubled = text.utf8.flatMap { $0 == UInt8(ascii: "\"") ? [$0, $0] : [$0] }
        return "\"\(String(decoding: doubled, as: UTF8.self))\""
    }
}
