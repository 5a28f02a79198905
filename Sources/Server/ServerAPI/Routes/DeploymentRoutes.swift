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
        .post(
            "/configure",
            role: .operate,
            summary: "Creates the deployment, or changes the settings that the body contains.",
            parameters: [.epoch],
            body: .json([
                "local?": .region, "regions?": .list(.region), "add?": .list(.region), "remove?": .list(.region),
                "tiers?": .list(.list(.region)), "suspectAfterMs?": .integer, "historyCapacity?": .integer,
                "detectorPauseAfterMs?": .integer, "automaticFailover?": .flag, "leaseMs?": .integer,
                "entriesMax?": .count,
                "bytesMax?": .count, "force?": .flag,
            ]),
            returns: .json(.events)
        ) { api, request in
            let (epoch, body) = (try request.query.number("epoch"), try JSON(parsing: request.body))
            if try await api.backend.create({ try DeploymentChange(body, changing: nil) }) { return api.response([]) }
            let change = try DeploymentChange(
                body,
                changing: try await api.backend.view(.linearizable).machine?.configuration
            )
            return api.response(try await change.perform(on: try api.backend.requireTarget(), ifEpoch: epoch))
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
        .post(
            "/heartbeat",
            role: .write,
            summary: "Reports that a region is alive.",
            parameters: [.region, .epoch],
            returns: .json(.events)
        ) { api, request in
            api.response(try await api.perform(.heartbeat(try request.query.region()), request).events)
        },
        .post(
            "/readmit",
            role: .operate,
            summary: "Makes a demoted primary a secondary again, so that it can be promoted.",
            parameters: [
                .region,
                Parameter("maximumPending", .count, "The maximum number of writes that may still be queued for it."),
                Parameter("force", .flag, "Readmit the region even if it is missing writes."), .epoch,
            ],
            returns: .json(.events)
        ) { api, request in
            let query = request.query
            let command = FailoverCommand.readmit(
                try query.region(),
                maximumPending: try query.number("maximumPending") ?? 0,
                force: try query.flag("force"),
                ifEpoch: try query.number("epoch")
            )
            return api.response(try await api.backend.requireTarget().perform(command, adding: []).events)
        },
        .post(
            "/clear-resync",
            role: .operate,
            summary: "Records that a region has received its missing writes by other means.",
            parameters: [
                .region, Parameter("force", .flag, "Clears the mark although earlier entries are still queued."),
                .epoch,
            ],
            returns: .json(.events)
        ) { api, request in
            let query = request.query
            let command = FailoverCommand.clearResync(try query.region(), force: try query.flag("force"))
            return api.response(try await api.perform(command, request).events)
        },
    ]
}
