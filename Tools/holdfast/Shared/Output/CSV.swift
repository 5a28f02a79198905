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
                case .text: Spreadsheet.needsApostrophe(text)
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
        guard last >= 0x80 else { return last == 0x20 }
        let end = String(decoding: text.indices.suffix(4).map { text[$0] }, as: UTF8.self)
        return end.unicodeScalars.last?.properties.isWhitespace == true
    }

}
