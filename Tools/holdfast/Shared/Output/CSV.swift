import HoldfastBytes
import HoldfastTextFormats

/// Tables as comma-separated values (RFC 4180), for spreadsheets.
enum CSV {
    /// The header line, with the names of the columns.
    ///
    /// Numeric columns hold raw values, such as bytes instead of MiB, so they use their JSON names, which include the
    /// unit.
    static func header(_ fields: [Field]) -> String {
        var cells = cells()
        for field in fields {
            guard let column = field.column else { continue }
            cells.add(column.isNumber ? field.label ?? column.title : column.title, as: .convertible)
        }
        return line(cells)
    }

    static func line(_ fields: [Field]) -> String {
        var cells = cells()
        add(fields, to: &cells)
        return line(cells)
    }

    static func cells() -> Cells { Cells(isPrintable: Output.isTerminal) }

    static func add(_ fields: [Field], to cells: inout Cells) {
        for field in fields where field.column != nil {
            let (text, kind) = cell(field)
            cells.add(text, as: kind)
        }
    }

    private static func cell(_ field: Field) -> (String, Cells.Kind) {
        let isNumber = field.column?.isNumber == true
        switch field.json {
        // An integer in a text column is a time, which a spreadsheet may show as one.
        case .integer, .unsigned: return isNumber ? (field.json.line, .integer) : (field.text, .convertible)
        case .double: if isNumber { return (field.json.line, .convertible) }
        case .string: break
        default: if field.text == "-" { return ("", .text) }
        }
        if field.label == nil, isNumber, UInt64(field.text) != nil { return (field.text, .integer) }
        if case .bool = field.json, field.text == field.json.line { return (field.text, .convertible) }
        return (field.text, .text)
    }

    private static func line(_ cells: Cells) -> String {
        var line: [UInt8] = []
        append(cells, to: &line)
        return String(decoding: line, as: UTF8.self)
    }

    static func append(_ cells: Cells, to line: inout [UInt8]) {
        let (bytes, quote) = (cells.bytes, UInt8(ascii: "\""))
        for (index, cell) in cells.all.enumerated() {
            let text = bytes.span.extracting(cell.range)
            let isMarked =
                switch cell.kind {
                // A spreadsheet keeps only 15 digits of a number.
                case .integer: text.count - (text[0] == UInt8(ascii: "-") ? 1 : 0) > 15
                case .text: needsApostrophe(text)
                case .convertible: false
                }
            let isQuoted = cell.kind != .integer && needsQuotes(text)
            line.append(addingCapacity: 2 * text.count + 4) { line in
                if index > 0 { line.append(UInt8(ascii: ",")) }
                if isQuoted { line.append(quote) }
                if isMarked { line.append(UInt8(ascii: "'")) }
                guard isQuoted else { return line.append(copying: text) }
                for place in text.indices {
                    if text[place] == quote { line.append(quote) }
                    line.append(text[place])
                }
                line.append(quote)
            }
        }
    }

    private static func needsQuotes(_ text: Span<UInt8>) -> Bool {
        // The loop is branch-free, so that the compiler can vectorise it.
        var found: UInt8 = 0
        for place in text.indices {
            let byte = text[place]
            found |= (byte < 0x20 ? 1 : 0) | (byte == 0x22 ? 1 : 0) | (byte == 0x2C ? 1 : 0) | (byte == 0x3B ? 1 : 0)
        }
        guard found == 0, !text.isEmpty else { return found != 0 }
        let last = text[text.count - 1]
        return last < 0x80 ? last == 0x20 : scalars(text).last?.properties.isWhitespace == true
    }

    /// Whether a spreadsheet might trim the text, or take it for a formula, an error, a number, a date or a Boolean.
    ///
    /// Such text is escaped with a leading apostrophe. Text that already begins with an apostrophe is escaped too, so
    /// that removing one leading apostrophe always restores the original.
    private static func needsApostrophe(_ text: Span<UInt8>) -> Bool {
        guard !text.isEmpty else { return false }
        switch Unicode.Scalar(text[0]) {
        case ..." ", "=", "+", "-", "@", "'", "#": return true
        case "0" where text.count > 1 && text[1] == UInt8(ascii: "x"): return true
        case "\u{80}"...:
            let first = scalars(text).first ?? " "
            if first.properties.isWhitespace || "＝＋－＠".unicodeScalars.contains(first) { return true }
        default: break
        }
        // The patterns of numbers and dates differ between programs and locales. So text with a digit is safe only if
        // it has an ASCII word that does not begin like a word in any of them.
        var (stem, isForeign, hasDigit, isASCII): (UInt32, Bool, Bool, Bool) = (0, false, false, true)
        for place in 0...text.count {
            let byte = place < text.count ? text[place] : 0
            if byte >= 0x80 {
                (isForeign, isASCII) = (true, false)
            } else if (0x61...0x7A).contains(byte | 0x20) {
                if stem < 1 << 16 { stem = stem << 8 | UInt32(byte | 0x20) }
            } else {
                if stem != 0, !isForeign, !isStem(stem) { return isConstant(text) }
                (stem, isForeign, hasDigit) = (0, false, hasDigit || (0x30...0x39).contains(byte))
            }
        }
        return hasDigit || !isASCII && scalars(text).contains { $0.properties.numericType != nil }
    }

    private static func isStem(_ word: UInt32) -> Bool { stems.reduce(0) { $0 | ($1 == word ? 1 : 0) } != 0 }

    private static func isConstant(_ text: Span<UInt8>) -> Bool {
        var count = text.count
        while count > 0, text[count - 1] <= 0x20 { count -= 1 }
        return (3...10).contains(count)
            && constants.contains { $0.count == count && $0.enumerated().allSatisfy { text[$0] | 0x20 == $1 } }
    }

    private static func scalars(_ text: Span<UInt8>) -> String.UnicodeScalarView {
        String(decoding: text.indices.map { text[$0] }, as: UTF8.self).unicodeScalars
    }

    private static let constants =
        "true false wahr falsch vrai faux verdadero verdadeiro vero falso waar onwaar inf infinity nan"
        .split(separator: " ").map { Array($0.utf8) }

    /// The first three letters of the words in numbers, amounts, times and dates, packed into numbers.
    private static let stems = """
        e t z a p m am pm utc gmt st nd rd th de r kr chf eur usd mon tue wed thu fri sat sun jan feb mar apr may jun \
        jul aug sep oct nov dec mrz mai okt dez avr jui ene abr ago dic fev set out gen mag giu lug ott maa mrt mei
        """.split(separator: " ").map { $0.utf8.reduce(UInt32(0)) { $0 << 8 | UInt32($1) } }
}
