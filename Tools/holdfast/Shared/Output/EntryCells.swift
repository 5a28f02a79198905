import ArgumentParser
import Holdfast
import TextFormats

extension ValueForm: ExpressibleByArgument {}

extension QueueEntry {
    func cells(_ region: RegionID, _ form: ValueForm) -> [Field] {
        [Field("region", region), Field("position", position)] + write.cells(form, enqueuedAt)
    }
}

extension DeadLetter {
    func fields(_ form: ValueForm) -> [Field] {
        let own = [
            Field("region", region), Field("position", position), Field("cause", cause.rawValue),
            Field("attempts", attempts), Field("parkedAtMs", parkedAt, as: "parked"),
            Field("enqueuedAtMs", enqueuedAt, as: "enqueued"), Field("reason", reason),
        ]
        return own + write.members(form).map { Field(json: $0.0, $0.1) }
            + write.cells(form).map { $0.inJSON(if: false) }
    }
}

extension OutstandingWrite {
    fileprivate func cells(_ form: ValueForm, _ enqueuedAt: Timestamp? = nil) -> [Field] {
        let key = String(validating: key, as: UTF8.self) ?? (form.carriesBytes ? form : .lengthAndHash).text(key)
        return [
            Field("origin", origin), Field("incarnation", incarnation), Field("sequence", sequence),
            Field("kind", kind.name), Field("enqueued", enqueuedAt).inTable(if: enqueuedAt != nil), Field("key", key),
            Field("value", form.text(value)).inTable(if: form != .none),
        ]
    }
}
