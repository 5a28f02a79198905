import HoldfastBytes
import HoldfastTextFormats

struct Column {
    var title: String
    /// Whether the cells are numbers, which are aligned to the right.
    var isNumber = false
    /// Set for a column that a narrow terminal may leave out; see ``Field/optional(rank:)``.
    var rank: Int?
    /// Returns a cell's `padded` text in a colour that is chosen from its unpadded text, `cell`.
    var paint: (@Sendable (Style, _ cell: String, _ padded: String) -> String)?
}

/// Prints a list in the chosen format, row by row; for a table, only the first rows are kept in memory, to compute the
/// widths.
final class ListPrinter {
    private let output: Output
    private let format: Format
    /// The table's columns, which the fields of the first row define.
    private var columns: [Column] = []
    private let style: Style
    /// The first rows, buffered until the column widths have been computed from them; nil after that.
    private var waiting: [Cells]? = []
    /// The current row, whose memory the next one reuses.
    private var cells: Cells
    private var widths: [Int] = []
    /// The indices of the columns that are printed.
    private var shown: [Int] = []
    /// Whether the terminal is so narrow that each row is printed with one line per column.
    private var isExpanded = false
    private(set) var count = 0

    private static let rowsMeasured = 256
    /// The minimum width to which the last column is wrapped.
    private static let wrappedWidthMin = 22

    init(_ format: Format, to output: Output = Output(), style: Style = Style()) {
        self.style = style
        self.output = output
        self.format = format
        cells = format == .csv ? CSV.cells() : Cells(isPrintable: true)
    }

    func row(_ fields: [Field]) throws { try row(.object(fields.members), fields) }

    /// Prints a row; evaluates only the argument that the format needs.
    func row(_ json: @autoclosure () -> JSON, _ fields: @autoclosure () -> [Field]) throws {
        try row(json: json(), columns: fields()) { [format] cells in
            if format == .csv { return CSV.add(fields(), to: &cells) }
            for field in fields() where field.column != nil { cells.add(field.text) }
        }
    }

    /// Prints a row whose cells `fill` adds; only the first row calls `fields`, which defines the columns.
    func row(json: @autoclosure () -> JSON, columns fields: @autoclosure () -> [Field], _ fill: (inout Cells) -> Void)
        throws
    {
        count += 1
        if !format.isJSON {
            cells.removeAll()
            fill(&cells)
        }
        switch format {
        case .jsonl: try output.line(json())
        case .json:
            output.text(count == 1 ? "[" : ",\n")
            output.text(json().line)
            if count % 64 == 0 { try output.flush() }
        case .csv:
            if count == 1 { try output.line(CSV.header(fields())) }
            try output.line { CSV.append(cells, to: &$0) }
        case .table:
            if count == 1 { columns = fields().compactMap(\.column) }
            guard waiting != nil else { return try line(cells) }
            waiting?.append(cells)
            if waiting?.count == Self.rowsMeasured { try measure() }
        }
    }

    /// Writes the rows so far; for a table, the first flush fixes the column widths for all later rows.
    func flush() throws {
        if count > 0, format == .table { try measure() }
        try output.flush()
    }

    /// Prints the remaining rows; `empty` is printed for a table without rows, and `notes` below a table.
    func end(empty: String, notes: [String] = []) throws {
        switch format {
        case .jsonl, .csv: break
        case .json: try output.line(count == 0 ? "[]" : "]")
        case .table:
            if count == 0 { errorOutput(empty) } else { try measure() }
            let hidden = columns.indices.filter { !shown.contains($0) }.map { columns[$0].title }
            let more = hidden.isEmpty ? [] : ["Not shown at this width: \(hidden.text). --format csv has all columns."]
            for note in notes + more {
                for line in wrapped(printable(note), to: Output.terminalColumns) { try output.line(line) }
            }
        }
        try output.flush()
    }

    private func measure() throws {
        guard let rows = waiting else { return }
        waiting = nil
        widths = columns.map { columnCount($0.title) }
        for row in rows {
            for (index, cell) in row.all.enumerated() { widths[index] = max(widths[index], min(60, cell.width)) }
        }
        fit()
        var titles = Cells(isPrintable: true)
        for column in columns { titles.add(column.title) }
        if !isExpanded { try line(titles, isTitle: true) }
        for row in rows { try line(row) }
    }

    /// Fits the table to the terminal's width.
    ///
    /// It first tries to wrap the last column, then omits optional columns, and as a last resort prints each row with
    /// one line per column.
    private func fit() {
        shown = Array(columns.indices)
        guard let available = Output.terminalColumns, let last = shown.last else { return }
        var optional = shown.filter { columns[$0].rank != nil }.sorted { columns[$0].rank ?? 0 > columns[$1].rank ?? 0 }
        while true {
            let end = shown.last ?? last
            let left = available - shown.dropLast().reduce(0) { $0 + widths[$1] + 2 }
            if left >= widths[end] || left >= Self.wrappedWidthMin && !columns[end].isNumber {
                widths[end] = columns[end].isNumber ? widths[end] : left
                return
            }
            guard let next = optional.popLast() else { break }
            shown.removeAll { $0 == next }
        }
        (shown, isExpanded) = (Array(columns.indices), true)
    }

    private func line(_ cells: Cells, isTitle: Bool = false) throws {
        guard !isExpanded else { return try expand(cells) }
        let (shown, columns, widths, bytes) = (shown, columns, widths, cells.bytes)
        try output.line { line in
            let lineStart = line.count
            for index in shown {
                let (cell, isNumber, isLast) = (cells.all[index], columns[index].isNumber, index == shown.last)
                let padding = max(0, widths[index] - cell.width)
                let gap = index == shown.first ? 0 : 2
                let start = line.count + gap
                line.append(addingCapacity: gap + padding + cell.range.count) { line in
                    line.append(repeating: 0x20, count: gap + (isNumber ? padding : 0))
                    line.append(copying: bytes.span.extracting(cell.range))
                    if !isNumber, !isLast { line.append(repeating: 0x20, count: padding) }
                }
                if isLast, !isNumber, let available = Output.terminalColumns {
                    let indent = String(repeating: " ", count: available - widths[index])
                    line.rewrite(from: start) { wrapped($0, to: widths[index]).joined(separator: "\n" + indent) }
                }
                if !isTitle, let paint = columns[index].paint {
                    line.rewrite(from: start) { paint(style, cells[index], $0) }
                }
            }
            while line.count > lineStart, line.last == 0x20 { line.removeLast() }
            if isTitle { line.rewrite(from: lineStart, style.bold) }
        }
    }

    private func expand(_ cells: Cells) throws {
        try output.flush()
        try Format.table.print(columns.indices.map { Field(text: columns[$0].title, cells[$0]) })
        try output.line("")
    }
}

extension [UInt8] {
    /// Replaces the UTF-8 from an offset on with a changed text.
    fileprivate mutating func rewrite(from start: Int, _ change: (String) -> String) {
        replaceSubrange(start..., with: change(String(decoding: self[start...], as: UTF8.self)).utf8)
    }
}
