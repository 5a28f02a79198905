import FoundationEssentials
import HoldfastCore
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
    private var waiting: [[String]]? = []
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
    }

    func row(_ fields: [Field]) throws { try row(.object(fields.members), fields) }

    /// Prints a row; evaluates only the argument that the format needs.
    func row(_ json: @autoclosure () -> JSON, _ cells: @autoclosure () -> [Field]) throws {
        count += 1
        switch format {
        case .jsonl: try output.line(json())
        case .json:
            output.text(count == 1 ? "[" : ",\n")
            output.text(json().line)
            if count % 64 == 0 { try output.flush() }
        case .csv:
            let cells = cells()
            if count == 1 { try output.line(CSV.header(cells)) }
            try output.line(CSV.line(cells))
        case .table:
            let cells = cells()
            if columns.isEmpty { columns = cells.compactMap(\.column) }
            let row = cells.filter { $0.column != nil }.map { printable($0.text) }
            guard waiting != nil else { return try line(row) }
            waiting?.append(row)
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
            for (index, cell) in row.enumerated() { widths[index] = max(widths[index], min(60, columnCount(cell))) }
        }
        fit()
        if !isExpanded { try line(columns.map(\.title), isTitle: true) }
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

    private func line(_ cells: [String], isTitle: Bool = false) throws {
        guard !isExpanded else { return try expand(cells) }
        var line = ""
        for index in shown {
            let (cell, column, isLast) = (cells[index], columns[index], index == shown.last)
            let padding = String(repeating: " ", count: max(0, widths[index] - columnCount(cell)))
            if index != shown.first { line += "  " }
            var padded = column.isNumber ? padding + cell : isLast ? cell : cell + padding
            if isLast, !column.isNumber, let available = Output.terminalColumns {
                let indent = String(repeating: " ", count: available - widths[index])
                padded = wrapped(cell, to: widths[index]).joined(separator: "\n" + indent)
            }
            line += isTitle ? padded : column.paint?(style, cell, padded) ?? padded
        }
        while line.last == " " { line.removeLast() }
        try output.line(isTitle ? style.bold(line) : line)
    }

    private func expand(_ cells: [String]) throws {
        try output.flush()
        try Format.table.print(zip(columns, cells).map { Field(text: $0.title, $1) })
        try output.line("")
    }
}

extension ClosedRange<UInt64> {
    /// The first and last position, as fields of a JSON object.
    var members: [(String, JSON)] { [("first", lowerBound.json), ("last", upperBound.json)] }

    /// The range of positions as text, such as "3-7", or "3" for a single position.
    var text: String { lowerBound == upperBound ? "\(lowerBound)" : "\(lowerBound)-\(upperBound)" }
}

extension [ClosedRange<UInt64>] {
    /// Adds a position above all existing ones, extending the last range if it is adjacent or else starting a new
    /// range.
    mutating func extend(by position: UInt64) {
        guard let last, last.upperBound + 1 == position else { return append(position...position) }
        self[count - 1] = last.lowerBound...position
    }
}

/// Ranges of positions as text for a user, at most `most` of them.
func positionsText(_ ranges: [ClosedRange<UInt64>], most: Int) -> String {
    ranges.prefix(most).map(\.text).joined(separator: ", ") + (ranges.count > most ? " and more" : "")
}

/// A number of bytes, as text for a user.
func bytesText(_ count: UInt64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"]
    var (value, unit) = (Double(count), "B")
    for larger in units where value >= 1024 { (value, unit) = (value / 1024, larger) }
    return unit == "B" ? "\(count) B" : "\(decimal(value)) \(unit)"
}

/// A count with its noun, such as "2 writes"; `many` is the plural, and defaults to `one` followed by an "s".
func counted(_ count: UInt64, _ one: String, _ many: String? = nil) -> String {
    count == 1 ? "1 \(one)" : "\(count) \(many ?? one + "s")"
}

/// A number with one decimal place.
func decimal(_ value: Double) -> String {
    guard value.isFinite, value.magnitude < 1e15 else { return "\(value)" }
    let tenths = Int64((value * 10).rounded())
    return "\(tenths < 0 ? "-" : "")\(tenths.magnitude / 10).\(tenths.magnitude % 10)"
}

/// A duration, as text for a user.
func durationText(_ milliseconds: Int64) -> String {
    switch milliseconds {
    case ..<1000: "\(milliseconds) ms"
    case ..<60_000: "\(decimal(Double(milliseconds) / 1000)) s"
    case ..<3_600_000: "\(milliseconds / 60_000) min \(milliseconds / 1000 % 60) s"
    case ..<172_800_000: "\(milliseconds / 3_600_000) h \(milliseconds / 60_000 % 60) min"
    default: "\(milliseconds / 86_400_000) d \(milliseconds / 3_600_000 % 24) h"
    }
}

/// A time as text for a user: UTC, to the second.
func timeText(_ time: Timestamp) -> String {
    // The formatter supports the years 1 to 9999; other times are printed as milliseconds.
    let range: ClosedRange<Int64> = -62_135_596_800_000...253_402_300_799_999
    guard range.contains(time.milliseconds) else { return "\(time.milliseconds) ms" }
    return Date(timeIntervalSince1970: Double(time.milliseconds) / 1000).formatted(.iso8601)
}
