package import HoldfastTextFormats
internal import RegionFailover
package import ReplayFormat
internal import ReplayStore

// The JSON encoding of the `remove` request, and of what a move or an export adds to `append`.

extension RemovalStep {
    static let names = ["action", "region", "queue", "positions", "selected", "target", "reason", "selective"]

    var jsonFields: JSONFields {
        [
            "action": intent.action.name, "region": intent.region, "queue": intent.queue,
            "positions": positions.map(\.pair), "selected": intent.positions.pair, "target": intent.target,
            "reason": intent.cause.reason, "selective": isSelective ? true : nil,
        ]
    }

    /// Decodes the fields of a `remove` request; `caller` describes the client, for the history.
    init(_ members: JSONFields, by caller: String) throws(JSONError) {
        guard let action = try members.choice("action", by: \Removal.Action.name) else {
            throw JSONError("\"action\" is missing")
        }
        let positions = try members.required("positions", [[UInt64]].self).map(ClosedRange.init(pair:))
        let ends = [positions.first?.lowerBound, positions.last?.upperBound].compactMap(\.self)
        let intent = Removal.Intent(
            action,
            try members.required("region"),
            queue: try members.required("queue"),
            positions: try ClosedRange(pair: try members.optional("selected") ?? ends),
            target: try members.optional("target") ?? "",
            cause: LeadCause(by: caller, reason: try members.optional("reason") ?? "")
        )
        self.init(intent, positions, isSelective: try members.optional("selective") ?? false)
    }
}

extension ClosedRange<UInt64> {
    var pair: [UInt64] { [lowerBound, upperBound] }

    init(pair: [UInt64]) throws(JSONError) {
        guard pair.count == 2, pair[0] <= pair[1] else { throw JSONError("a range of positions is not [first, last]") }
        self = pair[0]...pair[1]
    }
}

extension OrderCheck {
    package var jsonFields: JSONFields { ["region": region, "queue": queue, "through": through] }

    init(_ members: JSONFields) throws(JSONError) {
        self.init(try members.region(), queue: try members.required("queue"), through: try members.required("through"))
    }
}

extension Requeue {
    /// The field `moved` of an `append`; nil without a receipt.
    package var moved: JSONFields? { receipt.map { ["queue": $0.queue, "source": $0.source, "through": $0.through] } }

    /// The field `requeued` of an `append`.
    package var requeued: [JSONFields] {
        sources.map { source in
            let start = source.start
            return [
                "store": start.store?.description, "queue": start.queue, "position": start.position,
                "isFirst": start.isFirst, "timeMs": start.time, "count": source.count,
            ]
        }
    }

    /// Decodes the fields `moved`, `requeued` and `checked` of an `append` request; nil if it has none of them.
    init?(members: JSONFields) throws(JSONError) {
        let moved = try members.optional("moved", JSONFields.self)
        let requeued = try members.optional("requeued", [JSONFields].self)
        let checked = try members.optional("checked", [JSONFields].self)
        guard moved != nil || requeued != nil || checked != nil else { return nil }
        self.init()
        checks = try (checked ?? []).map(OrderCheck.init)
        if let moved {
            receipt = MoveReceipt(
                queue: try moved.required("queue"),
                source: try moved.required("source"),
                through: try moved.required("through")
            )
        }
        for source in requeued ?? [] {
            let name = try source.optional("store", String.self)
            let store = name.flatMap(StoreID.init(uuid:))
            guard store != nil || name == nil else { throw JSONError("\"store\" is not a UUID") }
            let start = Provenance(
                store: store,
                queue: try source.required("queue"),
                position: try source.required("position"),
                isFirst: try source.required("isFirst"),
                time: try source.optional("timeMs")
            )
            sources.append(Source(start, count: try source.required("count")))
        }
    }
}
