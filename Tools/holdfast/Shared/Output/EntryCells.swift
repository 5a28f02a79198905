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

extension DeadLetter {
    func fields(_ form: ValueForm) -> [Field] {
        let own = [
            Field("region", region), Field("position", position), Field("cause", causeName).optional(rank: 7),
            Field("attempts", attempts).optional(rank: 8),
            Field("parkedAtMs", parkedAt, as: "parked").optional(rank: 9),
            Field("enqueuedAtMs", enqueuedAt, as: "enqueued").optional(rank: 0), Field("reason", reason),
        ]
        return own + write.members(form).map { Field(json: $0.0, $0.1) }
            + write.cells(form).map { $0.inJSON(if: false) }
    }
}

extension OutstandingWrite {
    fileprivate func cells(_ form: ValueForm, _ enqueuedAt: Timestamp? = nil) -> [Field] {
        let key = String(validating: key, as: UTF8.self) ?? (form.carriesBytes ? form : .lengthAndHash).text(key)
        let printed = Field("value", form.text(value)).inTable(if: form != .none)
        return [
            Field("origin", origin).optional(rank: 2), Field("incarnation", incarnation).optional(rank: 1),
            Field("sequence", sequence).optional(rank: 3), Field("kind", kind.name).optional(rank: 5),
            Field("enqueued", enqueuedAt).inTable(if: enqueuedAt != nil).optional(rank: 6), Field("key", key),
            form.carriesBytes ? printed : printed.optional(rank: 4),
        ]
    }
}
