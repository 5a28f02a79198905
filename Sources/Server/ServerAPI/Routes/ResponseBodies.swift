internal import HoldfastCore
internal import HoldfastTextFormats
internal import RaftApply

// The response bodies of the HTTP API, which use the same field names as the output of `holdfast`.

extension DrainReceipt {
    func json(_ region: RegionID) -> JSON {
        .object([
            ("region", .string(region.rawValue)), ("entries", .array(entries.map { $0.json(region, .base64) })),
            ("remaining", .unsigned(remaining)),
        ])
    }
}

extension FailoverMachine {
    /// The response to `GET /state`: the deployment and its queues, as of the log index of `view`.
    func json(_ view: ReplicaView, member: String) throws -> JSON {
        .object([
            ("member", .string(member)), ("index", .unsigned(view.index)), ("epoch", .unsigned(epoch)),
            ("actingPrimary", .string(actingPrimary.rawValue)),
            ("regions", .array(try view.queues.map { JSON.object($0.members(try status(of: $0.region))) })),
            ("configuration", configuration.json),
        ])
    }
}

extension QueueStatistics {
    func members(_ status: RegionStatus) -> [(String, JSON)] {
        [
            ("region", .string(region.rawValue)), ("role", .string(status.role.rawValue)),
            ("state", .string(status.state.rawValue)), ("head", .unsigned(headPosition)),
            ("next", .unsigned(nextPosition)),
            ("entries", .unsigned(entries)), ("accepted", .unsigned(accepted)),
            ("acknowledged", .unsigned(acknowledged)),
            ("drained", .unsigned(drained)), ("dropped", .unsigned(dropped)), ("dead", .unsigned(dead)),
            ("lost", .unsigned(lost)), ("isPaused", .bool(isPaused)),
        ]
    }
}
