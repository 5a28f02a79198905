import HoldfastTextFormats

/// What spreadsheets do to the text of a cell.
enum Spreadsheet {
    /// Whether a spreadsheet might trim the text, or take it for a formula, an error, a number, a date or a Boolean.
    ///
    /// Such text is escaped with a leading apostrophe. Text that already begins with an apostrophe is escaped too, so
    /// that removing one leading apostrophe always restores the original.
    static func needsApostrophe(_ text: Span<UInt8>) -> Bool {
        !isOrdinary(text) && mayBeConverted(String(decoding: text.indices.map { text[$0] }, as: UTF8.self))
    }

    /// Recognises most safe texts without Unicode's properties, by an ASCII word that begins like no known one.
    private static func isOrdinary(_ text: Span<UInt8>) -> Bool {
        func isLetter(_ byte: UInt8) -> Bool { (0x61...0x7A).contains(byte | 0x20) }
        guard !text.isEmpty, isLetter(text[0]) || (0x30...0x39).contains(text[0]) else { return false }
        if text.count > 1, text[0] == UInt8(ascii: "0"), text[1] | 0x20 == UInt8(ascii: "x") { return false }
        var stem: UInt32 = 0
        for place in 0...text.count {
            let byte = place < text.count ? text[place] : 0
            guard byte < 0x80 else { return false }
            if isLetter(byte) {
                if stem < 1 << 16 { stem = stem << 8 | UInt32(byte | 0x20) }
            } else if stem != 0 {
                if stems.reduce(0, { $0 | ($1 == stem ? 1 : 0) }) == UInt32(0) { return true }
                stem = 0
            }
        }
        return false
    }

    /// The first three bytes of the known words, packed into numbers.
    private static let stems = Array(
        Set(wordsInValues.union(constants).map { $0.utf8.prefix(3).reduce(UInt32(0)) { $0 << 8 | UInt32($1) } })
    )

    private static func mayBeConverted(_ text: String) -> Bool {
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
}
