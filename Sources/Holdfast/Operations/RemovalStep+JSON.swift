internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore
internal import TextFormats

// The JSON encoding of the `remove` request, and of the receipt that a move adds to `append`.

extension RemovalStep {
    static let names = ["action", "region", "queue", "positions", "selected", "target", "reason"]

    var members: JSONFields {
        func pair(_ range: ClosedRange<UInt64>) -> [UInt64] { [range.lowerBound, range.upperBound] }
        return [
            "action": intent.action.name, "region": intent.region, "queue": intent.queue,
            "positions": positions.map(pair), "selected": pair(intent.positions), "target": intent.target,
            "reason": intent.cause.reason,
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
        self.init(intent, positions)
    }
}

extension MoveReceipt {
    init(members: JSONFields) throws(JSONError) {
        self.init(
            queue: try members.required("queue"),
            source: try members.required("source"),
            through: try members.required("through")
        )
    }
}
