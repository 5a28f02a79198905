internal import HoldfastTextFormats
internal import RegionFailover
internal import ReplayFormat
package import ReplayStore

// Encodes command outcomes and compound request values as the JSON fields of control messages.

extension FailoverOutcome {
    /// The outcome as the JSON fields of an `ok` response on the control socket.
    var jsonFields: JSONFields {
        switch self {
        case .done, .drained, .refused: [:]
        case .events(let events): ["events": events]
        case .promotion(let promotion):
            [
                "failed": promotion.failed, "promoted": promotion.promoted, "epoch": promotion.epoch,
                "events": promotion.events, "closedMs": promotion.closedMilliseconds,
            ]
        case .appended(let receipts): ["receipts": receipts]
        case .acknowledged(let receipt):
            [
                "region": receipt.region, "acknowledged": receipt.acknowledged, "goneBefore": receipt.goneBefore,
                "remaining": receipt.remaining, "events": receipt.events,
            ]
        case .count(let count, _): ["count": count]
        }
    }

    /// Decodes the response to a command or to an append.
    package init(_ response: ControlMessage) throws(HoldfastError) {
        self = try response.read { (members) throws(JSONError) in
            // Skip unknown events, which a newer service may send.
            let events = try members.optional("events", [JSON].self)?.compactMap(FailoverEvent.init(json:))
            if let receipts: [JSONFields] = try members.optional("receipts") {
                return .appended(try receipts.map(AppendReceipt.init))
            }
            if let count: UInt64 = try members.optional("count") { return .count(count, isLast: true) }
            guard let events else { return .done }
            if let promoted: RegionID = try members.optional("promoted") {
                let (failed, epoch): (RegionID, UInt64) = (
                    try members.required("failed"), try members.required("epoch")
                )
                var promotion = Promotion(failed: failed, promoted: promoted, epoch: epoch, events: events)
                promotion.closedMilliseconds = try members.optional("closedMs")
                return .promotion(promotion)
            }
            guard let acknowledged: UInt64 = try members.optional("acknowledged") else { return .events(events) }
            return .acknowledged(
                AcknowledgeReceipt(
                    region: try members.required("region"),
                    acknowledged: acknowledged,
                    goneBefore: try members.required("goneBefore"),
                    remaining: try members.required("remaining"),
                    events: events
                )
            )
        }
    }
}

extension SentBatch {
    var jsonFields: JSONFields {
        [
            "queue": queue, "entries": entries, "goneBefore": goneBefore, "resyncs": report?.resyncs,
            "confirmed": report?.confirmed?.text, "address": report?.address, "heldBackAt": report?.heldBackAt,
            "routine": isRoutine ? true : nil,
        ]
    }

    init(_ members: JSONFields) throws(JSONError) {
        self.init(
            queue: try members.required("queue"),
            entries: try members.required("entries"),
            goneBefore: try members.required("goneBefore")
        )
        guard let resyncs = try members.optional("resyncs", UInt32.self) else { return }
        report = DeliveryReport(
            confirmed: try members.optional("confirmed", String.self).flatMap(WriteIdentity.init(text:)),
            resyncs: resyncs,
            address: try members.optional("address"),
            heldBackAt: try members.optional("heldBackAt")
        )
        isRoutine = try members.optional("routine") == true
    }
}

extension ParkedEntries {
    init(_ members: JSONFields) throws(JSONError) {
        let (first, last): (UInt64, UInt64) = (try members.required("first"), try members.required("through"))
        guard first <= last else { throw JSONError("\"first\" is greater than \"through\"") }
        self.init(
            queue: try members.required("queue"),
            positions: first...last,
            cause: try members.optional("byKey") == true ? .key : .attempts,
            attempts: try members.optional("attempts") ?? 0,
            reason: try members.optional("reason") ?? ""
        )
    }
}

extension DeadLetterSelection {
    func jsonFields(_ region: RegionID) -> JSONFields {
        switch self {
        case .all: ["region": region, "all": true]
        case .positions(let positions): ["region": region, "positions": positions.sorted()]
        case .key(let key): JSONFields([("region", region.json)] + ValueForm.base64.members("key", key))
        }
    }

    init(_ members: JSONFields) throws(JSONError) {
        var given: [Self] = try members.optional("all") == true ? [.all] : []
        if let positions: [UInt64] = try members.optional("positions") { given.append(.positions(Set(positions))) }
        if let text: String = try members.optional("keyBase64") {
            guard let key = base64Bytes(text) else { throw JSONError("\"keyBase64\" is not valid base64") }
            given.append(.key(key))
        }
        guard given.count == 1 else { throw JSONError("it needs one of \"all\", \"positions\" and \"keyBase64\"") }
        self = given[0]
    }
}
