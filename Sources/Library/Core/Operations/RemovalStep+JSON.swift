package import HoldfastTextFormats
internal import RegionFailover
package import ReplayFormat
internal import ReplayStore

// The JSON encoding of the `remove` request, and of what a move or an export adds to `append`.

extension RemovalStep {
    static let names = ["action", "region", "queue", "positions", "selected", "target", "reason", "selective"]

    var jsonFields: JSONFields {
        func pair(_ range: ClosedRange<UInt64>) -> [UInt64] { [range.lowerBound, range.upperBound] }
        return [
            "action": intent.action.name, "region": intent.region, "queue": intent.queue,
            "positions": positions.map(pair), "selected": pair(intent.positions), "target": intent.target,
            "reason": intent.cause.reason, "selective": isSelective ? true : nil,
        ]
    }

    /// Decodes the fields of a `remove` request; `caller` describes the client, for the history.
    init(_ members: JSONFields, by caller: String) throws(JSONError) {
        func range(_ pair: [UInt64]) throws(JSONError) -> ClosedRange<UInt64> {
            guard pair.count == 2, pair[0] <= pair[1] else {
                throw JSONError("a range of positions is not [first, last]")
            }
            return pair[0]...pair[1]
        }
        guard let action = try members.choice("action", by: \Removal.Action.name) else {
            throw JSONError("\"action\" is missing")
        }
        let positions = try members.required("positions", [[UInt64]].self).map(range)
        let ends = [positions.first?.lowerBound, positions.last?.upperBound].compactMap(\.self)
        let intent = Removal.Intent(
            action,
            try members.required("region"),
            queue: try members.required("queue"),
            positions: try range(try members.optional("selected") ?? ends),
            target: try members.optional("target") ?? "",
            cause: LeadCause(by: caller, reason: try members.optional("reason") ?? "")
        )
        self.init(intent, positions, isSelective: try members.optional("selective") ?? false)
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

    /// Decodes the fields `moved` and `requeued` of an `append` request; nil if it has neither.
    init?(members: JSONFields) throws(JSONError) {
        let moved = try members.optional("moved", JSONFields.self)
        let requeued = try members.optional("requeued", [JSONFields].self)
        guard moved != nil || requeued != nil else { return nil }
        self.init()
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
