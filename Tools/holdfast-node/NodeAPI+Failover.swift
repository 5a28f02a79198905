#if Etcd
import Holdfast
import Hummingbird
import Logging
import RaftApply
import TextFormats

extension NodeAPI {
    /// Which region would lead after a failover, and what each region lacks.
    func plan(_ consistency: ReadConsistency) async throws -> JSON {
        let plan = try await controller.plan(consistency)
        return plan.json(next: command(plan))
    }

    /// Takes the lead from a region, and gives it to the next one, or to the one that the request names.
    func fail(_ query: Query, ifEpoch epoch: UInt64?, by caller: String) async throws -> Response {
        let (failed, force) = (try query.region(), try query.flag("force"))
        let successor = try query["to"].map(regionName)
        guard successor != nil || !force else { throw BadRequest("'force' needs 'to', the region that leads then.") }
        let closing = try query.number("primaryIsOff")
        do throws(HoldfastError) {
            if let closing {
                return await lead(try await controller.demoteAndPromote(failed, primaryIsOff: closing), by: caller)
            }
            let promotion = try await controller.demoteAndPromote(
                failed,
                to: successor,
                force: force,
                ifEpoch: epoch,
                progress: logWait
            )
            return await lead(promotion, by: caller)
        } catch {
            guard error.code == .noSecondaryAvailable, let next = try? await plan(.local).members?["next"] else {
                throw error
            }
            // During an incident, the answer must be enough to go on.
            return .json(.object([("error", .object(error.members + [("next", next)]))]), error.httpStatus)
        }
    }

    func switchover(_ query: Query, ifEpoch epoch: UInt64?, by caller: String) async throws -> Response {
        let within = try query.number("withinMs").map { Int64(clamping: $0) } ?? LeadChange.withinMilliseconds
        let promotion = try await controller.switchover(
            to: try query.region(),
            ifEpoch: epoch,
            withinMilliseconds: within,
            progress: logWait
        )
        return await lead(promotion, by: caller)
    }

    private func logWait(_ progress: LeadProgress) {
        replica.options.logger.notice("The change of the lead waits: \(progress)")
    }

    /// The lead and the closing that is under way; with `after`, once the epoch is above that one, or after 50 s.
    func lead(_ query: Query) async throws -> JSON {
        var machine = try await controller.machine(try query.consistency())
        if let epoch = try query.number("after") {
            let end = ContinuousClock.now + .seconds(50)
            while machine.epoch <= epoch, ContinuousClock.now < end {
                try await Task.sleep(for: .milliseconds(20))
                machine = try await controller.machine(.local)
            }
        }
        guard let closing = machine.leases.closing else { return Lead(machine).members.json }
        let more: Members = [
            "number": closing.number, "kind": closing.isHandover ? "handover" : "failover", "to": closing.successor,
            "stage": "\(closing.stage)", "deadlineMs": closing.deadline,
        ]
        return .object(Lead(machine).members.all + [("closing", more.json)])
    }

    func lease(_ query: Query) async throws -> JSON {
        let request = LeaseRequest(
            region: try query.region(),
            process: try query.number("process") ?? 0,
            drained: try query.number("drained")
        )
        return try await controller.lease(request).members.json
    }

    /// Counts and logs a change of the acting primary, and returns it with what the new one lacks.
    func lead(_ promotion: Promotion, by caller: String) async -> Response {
        failovers.count(promotion)
        for event in promotion.events { replica.options.logger.lead(event, by: caller) }
        return .json(
            .object(
                [
                    ("epoch", .unsigned(promotion.epoch)), ("actingPrimary", .string(promotion.promoted.rawValue)),
                    ("events", .array(promotion.events.map(\.json))),
                    ("missing", .object(promotion.missing(try? await controller.plan(.local)))),
                ] + JSON.members(["closedMs": promotion.closedMilliseconds.map(\.json)])
            )
        )
    }

    /// The command that carries out a plan, or the one that lets a silent region lead; nil if no region can lead.
    private func command(_ plan: FailoverPlan) -> String? {
        func post(_ path: String) -> String { "curl -d '' '\(snapshots.base)\(path)'" }
        if plan.successor != nil { return post("/fail?region=\(plan.actingPrimary)&epoch=\(plan.epoch)") }
        return plan.silentCandidate.map { post("/heartbeat?region=\($0)") }
    }
}
#endif
