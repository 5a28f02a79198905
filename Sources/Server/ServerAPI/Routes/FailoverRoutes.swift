internal import Holdfast
private import Logging
internal import RaftApply
internal import TextFormats

extension Route {
    /// The routes that show or change the acting primary.
    static let failover: [Route] = [
        .get(
            "/plan",
            .read,
            "Shows which region would lead after a failover, and what each region lacks.",
            [.consistency],
            returns: .json(.lead + ["next?": .text])
        ) { api, request in .json(try await api.planWithCommand(try request.query.consistency())) },
        .post(
            "/fail",
            .operate,
            "Declares the acting primary failed, and promotes another region.",
            [
                .region, Parameter("to", .region, "The region to promote instead of the next one."),
                Parameter("force", .flag, "With 'to': promote it even if it is silent or in no tier."), .epoch,
                Parameter("primaryIsOff", .count, "Finish the failover with this closing at once."), reason,
            ],
            returns: .json(promotion)
        ) { api, request in try await api.fail(request) },
        .post(
            "/switchover",
            .operate,
            "Moves the lead to a region, without losing a write.",
            [
                .region, .epoch, Parameter("withinMs", .count, "How long to wait for the region; 5,000 by default."),
                reason,
            ],
            returns: .json(promotion)
        ) { api, request in
            let query = request.query
            let within = try query.number("withinMs").map { Int64(clamping: $0) } ?? LeadChange.withinMilliseconds
            let command = FailoverCommand.switchover(try query.region(), ifEpoch: try query.number("epoch"))
            return await api.response(try await api.leadChange(request).run(command, within: within))
        },
        .get(
            "/lead",
            .read,
            "Shows the acting primary, and a change that is under way.",
            [Parameter("after", .count, "Wait up to 50 seconds for an epoch above this one."), .consistency],
            returns: .json(
                .lead + [
                    "closing?": [
                        "number": .count, "kind": .text, "to?": .region, "stage": .text, "deadlineMs": .integer,
                    ]
                ]
            )
        ) { api, request in .json(try await api.lead(request.query)) },
        .post(
            "/lead",
            .write,
            "Requests a lease for a region.",
            [
                .region, Parameter("process", .count, "A random number that identifies the process."),
                Parameter("drained", .count, "Confirms this closing: the process has queued all its writes."), .epoch,
            ],
            returns: .json(
                .lead + ["validMs": .integer, "againMs": .integer, "asksDrained?": .flag, "closing?": .count]
            )
        ) { api, request in
            let query = request.query
            try await api.checkEpoch(request)
            let lease = LeaseRequest(
                region: try query.region(),
                process: try query.number("process") ?? 0,
                drained: try query.number("drained")
            )
            return .json(try await api.backend.requireTarget().lease(lease).members.json)
        },
    ]

    private static let reason = Parameter(
        "reason",
        .text,
        "Recorded in the history; at most \(LeadCause.bytesMax) bytes."
    )
    private static let promotion = Schema.events + ["missing": [:], "closedMs?": .integer]
}

extension NodeAPI {
    private func plan(_ consistency: ReadConsistency) async throws(HoldfastError) -> FailoverPlan {
        if let replicated = backend.replicated { return try await replicated.controller.plan(consistency) }
        let (machine, view) = try await backend.deployment(consistency)
        let hasWAL = try await backend.requireTarget().read { $0.superblock.hasWAL }
        return machine.plan(view.queues, hasWAL: hasWAL, now: backend.time)
    }

    /// The plan, with the command that carries it out, or with the one that lets a silent region lead.
    fileprivate func planWithCommand(_ consistency: ReadConsistency) async throws -> JSON {
        let plan = try await plan(consistency)
        let path =
            plan.successor != nil
            ? "/fail?region=\(plan.actingPrimary)&epoch=\(plan.epoch)"
            : plan.silentCandidate.map { "/heartbeat?region=\($0)" }
        return plan.json(next: path.map { "curl -d '' '\(server().address)\($0)'" })
    }

    fileprivate func leadChange(_ request: APIRequest) throws -> LeadChange {
        let reason = request.query["reason"] ?? ""
        guard reason.utf8.count <= LeadCause.bytesMax else {
            throw BadRequest("'reason' has more than \(LeadCause.bytesMax) bytes. Nothing was changed.")
        }
        return LeadChange(try backend.requireTarget(), cause: LeadCause(by: request.caller, reason: reason)) {
            progress in
            backend.logger.notice("The change of the lead waits: \(progress)")
        }
    }

    fileprivate func fail(_ request: APIRequest) async throws -> APIResponse {
        let query = request.query
        let (failed, force, epoch) = (try query.region(), try query.flag("force"), try query.number("epoch"))
        let successor = query["to"] == nil ? nil : try query.region("to")
        guard successor != nil || !force else { throw BadRequest("'force' needs 'to', the region that leads then.") }
        let (closing, change) = (try query.number("primaryIsOff"), try leadChange(request))
        do throws(HoldfastError) {
            if let closing { return await response(try await change.finishAtOnce(closing, of: failed)) }
            return await response(
                try await change.run(.failover(of: failed, to: successor, force: force, ifEpoch: epoch))
            )
        } catch {
            guard error.code == .noSecondaryAvailable, let next = try? await planWithCommand(.local).members?["next"]
            else {
                throw error
            }
            // During an incident, the response must be enough to go on.
            return .json(.object([("error", .object(error.members + [("next", next)]))]), error.httpStatus)
        }
    }

    fileprivate func lead(_ query: Query) async throws -> JSON {
        try await backend.wait(for: try query.consistency())
        let target = try backend.requireTarget()
        _ = try await target.lead(after: try query.number("after"), within: 50_000)
        guard let machine = target.machine else { throw HoldfastError.awaitsConfigure }
        guard let closing = machine.leases.closing else { return Lead(machine).members.json }
        let more: JSONFields = [
            "number": closing.number, "kind": closing.isHandover ? "handover" : "failover", "to": closing.successor,
            "stage": "\(closing.stage)", "deadlineMs": closing.deadline,
        ]
        return .object(Lead(machine).members.all + [("closing", more.json)])
    }

    /// A change of the acting primary, with what the new one lacks.
    fileprivate func response(_ promotion: Promotion) async -> APIResponse {
        let members: JSONFields = [
            "epoch": promotion.epoch, "actingPrimary": promotion.promoted, "events": promotion.events,
            "missing": JSONFields(promotion.missing(try? await plan(.local))), "closedMs": promotion.closedMilliseconds,
        ]
        return .json(members.json)
    }
}
