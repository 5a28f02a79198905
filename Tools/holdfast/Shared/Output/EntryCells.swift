import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

extension ValueForm: ExpressibleByArgument {}

/// The option `--values` of a subcommand that needs all bytes of each value.
struct ByteForm: ExpressibleByArgument {
    static let base64 = Self(form: .base64)
    static let allValueStrings = ValueForm.allCases.filter(\.carriesBytes).map(\.rawValue)

    let form: ValueForm

    var defaultValueDescription: String { form.rawValue }

    /// Throws if `--values` names a form that omits the value's bytes; the message is clearer than the parser's would
    /// be.
    func check(_ subcommand: String) throws {
        guard form.carriesBytes else {
            throw ValidationError("'\(subcommand)' always prints the value: --values must be hex, base64 or utf8.")
        }
    }
}

extension ByteForm {
    init?(argument: String) {
        guard let form = ValueForm(rawValue: argument) else { return nil }
        self.form = form
    }
}

extension FormatOption {
    /// The form of a single value without `--values`: text in a table on a terminal, and otherwise `forScripts`.
    func defaultValueForm(forScripts: ValueForm) -> ValueForm {
        Output.isTerminal && forObject == .table ? .utf8 : forScripts
    }
}

extension QueueEntry {
    func cells(_ region: RegionID, _ form: ValueForm) -> [Field] {
        [Field("region", region), Field("position", position)] + write.cells(form, enqueuedAt)
    }
}

extension ListPrinter {
    /// Prints an entry with the cells of ``QueueEntry/cells(_:_:)``, but without the cost of creating its fields.
    func row(_ entry: QueueEntry, of region: RegionID, _ form: ValueForm) throws {
        try row(json: entry.jsonWithBoundary(region, form), columns: entry.cells(region, form)) { cells in
            cells.add(region.rawValue)
            cells.add(entry.position)
            cells.add(entry.write.origin.rawValue)
            cells.add(entry.write.incarnation)
            cells.add(entry.write.sequence)
            cells.add(entry.write.kind.name)
            cells.add(entry.enqueuedAt)
            cells.add(.text) { entry.write.keyForm(beside: form).appendText(for: entry.write.key, to: &$0) }
            if form != .none { cells.add(.text) { form.appendText(for: entry.write.value, to: &$0) } }
        }
    }
}

extension DeadLetter {
    func cells(_ form: ValueForm) -> [Field] {
        [
            Field("region", region), Field("position", position), Field("cause", causeName).optional(rank: 7),
            Field("attempts", attempts).optional(rank: 8),
            Field("parkedAtMs", parkedAt, as: "parked").optional(rank: 9),
            Field("enqueuedAtMs", enqueuedAt, as: "enqueued").optional(rank: 0), Field("reason", reason),
        ] + write.cells(form)
    }
}

extension OutstandingWrite {
    fileprivate func cells(_ form: ValueForm, _ enqueuedAt: Timestamp? = nil) -> [Field] {
        let key = keyForm(beside: form).text(key)
        let printed = Field("value", form.text(value)).inTable(if: form != .none)
        return [
            Field("origin", origin).optional(rank: 2), Field("incarnation", incarnation).optional(rank: 1),
            Field("sequence", sequence).optional(rank: 3), Field("kind", kind.name).optional(rank: 5),
            Field("enqueued", enqueuedAt).inTable(if: enqueuedAt != nil).optional(rank: 6), Field("key", key),
            form.carriesBytes ? printed : printed.optional(rank: 4),
        ]
    }
}
