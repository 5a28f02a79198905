internal import HoldfastCore
internal import HoldfastTextFormats
internal import RaftApply

extension Route {
    /// The routes for the regions, the configuration and the history.
    static let deployment: [Route] = [
        .get(
            "/state",
            role: .read,
            summary: "Shows the regions and their queues as of one commit.",
            parameters: [.consistency],
            returns: .json(
                .lead + ["member": .text, "index": .count, "regions": .list(.queue), "configuration": .configuration]
            )
        ) { api, request in
            let (machine, view) = try await api.backend.deployment(try request.query.consistency())
            return .json(try machine.json(view, member: api.backend.name))
        },
        .get(
            "/configuration",
            role: .read,
            summary: "Shows the configuration.",
            parameters: [.consistency],
            returns: .json(.configuration)
        ) { api, request in
            .json(try await api.backend.deployment(try request.query.consistency()).machine.configuration.json)
        },
        .alias(
            of: "configure",
            body: [
                "local?": .region, "regions?": .list(.region), "tiers?": .list(.list(.region)),
                "suspectAfterMs?": .integer, "historyCapacity?": .integer, "detectorPauseAfterMs?": .integer,
                "automaticFailover?": .flag, "leaseMs?": .integer, "entriesMax?": .count, "bytesMax?": .count,
                "force?": .flag, "add?": .list(.region), "remove?": .list(.region),
            ]
        ) { api, request, execute in
            let isCreated = try await api.backend.create {
                try DeploymentChange(try JSON(parsing: request.body), changing: nil)
            }
            return isCreated ? ["events": [FailoverEvent]()] : try await execute()
        },
        .get(
            "/history",
            role: .read,
            summary:
                "Lists the recorded events, oldest first, with the caller and the reason of each failover and removal.",
            parameters: [.consistency, .format],
            returns: .list(
                .event + [
                    "by?": .text, "reason?": .text, "entries?": .count, "first?": .count, "last?": .count,
                    "target?": .text, "mode?": .text, "sourceUUID?": .text, "sourceEpoch?": .count,
                    "sourceAtMs?": .integer,
                ]
            )
        ) { api, request in
            let store = try await api.backend.store(try request.query.consistency())
            let events = try await store.read { (view) throws(HoldfastError) in try view.historyEntries().map(\.json) }
            return try .list(events, for: request.query)
        },
    ]
}
