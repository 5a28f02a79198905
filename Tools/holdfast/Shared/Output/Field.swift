import HoldfastCore
import HoldfastTextFormats

/// A value that a subcommand prints, in JSON or in a table.
protocol FieldValue: JSONValue {
    var text: String { get }
    /// Whether tables align the value to the right.
    static var isNumber: Bool { get }
}

extension FieldValue {
    var text: String { "\(self)" }
    static var isNumber: Bool { false }
}

extension String: FieldValue {
    var text: String { self }
}

extension Bool: FieldValue {}

extension FieldValue where Self: Numeric {
    static var isNumber: Bool { true }
}

extension UInt64: FieldValue {
    // Avoid string interpolation, which is several times slower; a listing can contain millions of numbers.
    var text: String { String(self) }
}

extension UInt8: FieldValue {}
extension UInt32: FieldValue {}
extension Int64: FieldValue {}
extension Int: FieldValue {}
extension Double: FieldValue {}

extension RegionID: FieldValue {
    var text: String { rawValue }
}

extension Timestamp: FieldValue {
    var text: String { timeText(self) }
}

extension FailoverEvent: FieldValue {}

extension Optional: FieldValue where Wrapped: FieldValue {
    var text: String { map(\.text) ?? "-" }
    static var isNumber: Bool { Wrapped.isNumber }
}

extension Array: FieldValue where Element: FieldValue {
    var text: String { map(\.text).joined(separator: ", ") }
}

extension JSON: FieldValue {}

/// A named value that a subcommand prints: a field of a JSON object, and a line or a cell of a table.
struct Field {
    /// The name in JSON; nil for a field that appears only in tables.
    private(set) var name: String?
    /// The field's JSON name, which CSV headers use; unlike `name`, it is kept if the field is omitted from JSON.
    private(set) var label: String?
    let json: JSON
    /// The table's column, or the title of a line; nil for a field that only JSON has.
    private(set) var column: Column?
    let text: String

    /// Makes a field that appears both in JSON and in tables.
    ///
    /// `title`: The title in a table; by default, `name`.
    /// `text`: The value's text in a table; by default, `value.text`.
    init<Value: FieldValue>(_ name: String, _ value: Value, as title: String? = nil, _ text: String? = nil) {
        (self.name, label, json, self.text) = (name, name, value.json, text ?? value.text)
        column = Column(title: title ?? name, isNumber: Value.isNumber)
    }

    /// Makes a field that only tables have.
    init(text title: String, _ text: String, isNumber: Bool = false) {
        (json, column, self.text) = (.null, Column(title: title, isNumber: isNumber), text)
    }

    /// Makes a field that only JSON has.
    init(json name: String, _ value: some FieldValue) {
        (self.name, json, text) = (name, value.json, "")
    }

    /// Makes a field for a result such as `ok` or `fail`, which a table shows in colour.
    init(verdict name: String, _ verdict: String) {
        self.init(name, verdict)
        column?.paint = { style, cell, padded in
            switch cell {
            case "ok": style.green(padded)
            case "fail", "error": style.red(padded)
            default: style.yellow(padded)
            }
        }
    }

    /// Makes the `flags` column of a table, which lists problems such as `paused`; JSON does not have this field.
    init(flags: [String]) {
        self.init(text: "flags", flags.isEmpty ? "-" : flags.joined(separator: ","))
        // Show a needed resync in red, and other flags in magenta, since yellow is unreadable on a light background.
        column?.paint = { style, cell, padded in
            cell == "-" ? padded : cell.contains("esync") ? style.red(padded) : style.magenta(padded)
        }
    }

    /// The same field, left out of JSON unless `isWanted`.
    func inJSON(if isWanted: Bool) -> Field {
        var field = self
        if !isWanted { field.name = nil }
        return field
    }

    /// The same field, left out of JSON where the value is null.
    var unlessNull: Field { inJSON(if: !json.isNull) }

    /// The same field, left out of tables unless `isWanted`.
    func inTable(if isWanted: Bool) -> Field {
        var field = self
        if !isWanted { field.column = nil }
        return field
    }

    /// The same field as a column that is omitted if the terminal is too narrow; the lowest `rank` is omitted first.
    func optional(rank: Int) -> Field {
        var field = self
        field.column?.rank = rank
        return field
    }

    /// The same field, left out everywhere unless `isWanted`.
    func only(if isWanted: Bool) -> Field { inJSON(if: isWanted).inTable(if: isWanted) }
}

extension [Field] {
    var members: [(String, JSON)] { compactMap { field in field.name.map { ($0, field.json) } } }
}

extension Format {
    /// Prints one object: as JSON, or as a table with one line per field.
    func print(_ fields: [Field]) throws { try print(.object(fields.members), fields) }

    func print(_ json: JSON, _ fields: [Field] = []) throws {
        let output = Output()
        if self == .table {
            let style = Style()
            let width = fields.compactMap(\.column?.title.count).max() ?? 0
            for field in fields {
                guard let title = field.column?.title else { continue }
                let space = String(repeating: " ", count: width - title.count + 2)
                let lines = wrapped(printable(field.text), to: Output.terminalColumns.map { $0 - width - 2 })
                try output.line(
                    style.bold(title) + space + lines.joined(separator: "\n" + String(repeating: " ", count: width + 2))
                )
            }
        } else if self == .csv {
            try output.print([CSV.header(fields), CSV.line(fields)])
        } else {
            try output.line(json)
        }
        try output.flush()
    }

    /// Prints a list whose rows are all in memory already.
    func print(rows: [[Field]]) throws {
        let printer = ListPrinter(self)
        for row in rows { try printer.row(row) }
        try printer.end(empty: "")
    }

    /// Prints a dry run: what a subcommand would do, and the command that applies the change.
    func printPlan(_ plan: String, _ fields: [Field], next: String) throws {
        let members = fields + [Field(json: "next", next)]
        try print([Field("plan", JSON.object(members.members), plan)] + members.map { $0.inJSON(if: false) })
        let line = printable("Nothing was changed. To apply this plan, run: \(next)")
        if self == .table {
            let fits = columnCount(line) <= Output.terminalColumns ?? .max
            try Output().print(
                fits ? [line] : ["Nothing was changed. To apply this plan, run:", "  " + printable(next)]
            )
        } else if HoldfastTool.takesText {
            errorOutput("holdfast: \(line)")
        }
    }
}
