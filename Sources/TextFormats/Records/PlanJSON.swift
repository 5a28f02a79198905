package import RegionFailover

extension FailoverPlan {
    /// The plan as the tool and the node return it; `next` is the command that carries it out.
    package func json(next: String?) -> JSON {
        var choice: UInt64 = 0
        let rows = regions.map { region -> JSON in
            if region.obstacle == nil { choice += 1 }
            return region.json(choice: region.obstacle == nil ? choice : nil)
        }
        return .object([
            ("epoch", epoch.json), ("actingPrimary", actingPrimary.json), ("successor", successor.json),
            ("regions", rows.json), ("next", next.json),
        ])
    }
}

extension FailoverPlan.Region {
    fileprivate func json(choice: UInt64?) -> JSON {
        .object(
            [
                ("region", status.region.json), ("choice", choice.json),
                ("role", .string(status.role.rawValue)), ("state", .string(status.state.rawValue)),
                ("silenceMs", .integer(silenceMilliseconds)), ("isBehind", .bool(isBehind)),
                ("reason", obstacle.map { .string($0.message) } ?? .null),
            ] + missing
        )
    }

    /// Counts of the writes that the region is missing.
    package var missing: [(String, JSON)] {
        [
            ("entries", .unsigned(pending.entries)), ("bytes", .unsigned(pending.bytes)),
            ("oldestMs", .integer(pending.oldestMilliseconds)), ("dead", .unsigned(pending.dead)),
            ("lost", .unsigned(lost)), ("needsResync", .bool(pending.needsResync)),
        ]
    }
}

extension Promotion {
    /// Counts of the writes that the new primary is missing, from a plan that was made after the promotion.
    ///
    /// If `plan` is nil, this returns no fields instead of failing, because the promotion has happened and must still
    /// be reported.
    package func missing(_ plan: FailoverPlan?) -> [(String, JSON)] {
        var region = plan?.regions.first { $0.status.region == promoted }
        region?.pending = pending
        return region?.missing ?? []
    }
}
