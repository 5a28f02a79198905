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
        guard let successor = try query["to"].map(regionName) else {
            guard !force else { throw BadRequest("'force' needs 'to', the region that leads then.") }
            do throws(HoldfastError) {
                return await lead(try await controller.demoteAndPromote(failed, ifEpoch: epoch), by: caller)
            } catch {
                guard error.code == .noSecondaryAvailable, let next = try? await plan(.local).members?["next"] else {
                    throw error
                }
                // During an incident, the answer must be enough to go on.
                return .json(.object([("error", .object(error.members + [("next", next)]))]), error.httpStatus)
            }
        }
        return await lead(
            try await controller.demoteAndPromote(failed, to: successor, force: force, ifEpoch: epoch),
            by: caller
        )
    }

    /// Counts and logs a change of the acting primary, and returns it with what the new one lacks.
    func lead(_ promotion: Promotion, by caller: String) async -> Response {
        failovers.count(promotion)
        for event in promotion.events { replica.options.logger.lead(event, by: caller) }
        return .json(
            .object([
                ("epoch", .unsigned(promotion.epoch)), ("actingPrimary", .string(promotion.promoted.rawValue)),
                ("events", .array(promotion.events.map(\.json))),
                ("missing", .object(promotion.missing(try? await controller.plan(.local)))),
            ])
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
