internal import HoldfastCore
private import HoldfastPlatform
internal import HoldfastTextFormats
internal import RaftApply

/// The status of all replicas and all regions, as seen from this node.
extension NodeAPI {
    /// The timeouts for reading the replicas' progress from etcd, and the delivery results from the leader.
    private static let (logMilliseconds, leaderMilliseconds): (Int64, Int64) = (2000, 2000)

    /// Returns the status, together with the data from the store, so that a caller need not read that again.
    func status() async throws -> (json: JSON, facts: StoreFacts) {
        let progress = await backend.replicated?.progress(within: Self.logMilliseconds)
        let facts = try await observer.facts()
        let failure = progress == nil ? nil : await backend.replicated?.writeFailure(within: 1000)
        return (try await status(facts, progress, writeFailure: failure, asksLeader: true), facts)
    }

    /// Builds the status; without `asksLeader`, only the node that delivers knows the results of the deliveries.
    func status(_ facts: StoreFacts, _ progress: ClusterProgress?, writeFailure failure: String?, asksLeader: Bool)
        async throws -> JSON
    {
        let (replicated, server, view) = (backend.replicated, facts.server, facts.view)
        let regions = try regions(facts, await deliveryResults(asksLeader ? progress : nil, view.queues))
        let refusal = facts.refusal.map { ["code": "\($0.code)", "message": $0.message] as JSONFields }
        let log = replicated.map { replicated -> JSONFields in
            let cluster = replicated.cluster
            return [
                "endpoints": cluster.place.endpoints, "prefix": cluster.place.prefix, "writeFailure": failure.json,
                "failure": progress == nil ? replicated.logFailure : nil, "members": cluster.logServers.map(\.members),
            ]
        }
        let (lastIndex, leader): (UInt64?, String?) =
            replicated == nil ? (0, backend.name) : (progress?.lastIndex, progress?.leader)
        let certificates = server.certificates.sorted { $0.key < $1.key }.map { path, end -> JSONFields in
            ["path": path, "validMs": end * 1000 - System.wallMilliseconds]
        }
        let disk = facts.space.map { ["freeBytes": $0.free, "totalBytes": $0.total] as JSONFields }
        let receivers = progress?.members.first { $0.report.member == backend.name }?.receivers
        let replicas = progress?.members.map { $0.json(contacts.all[$0.report.member], receivers: receivers) }
        let machine = view.machine
        var skipped: [RegionID] = []
        var backlog: UInt64?
        if let target = backend.target, let machine = target.machine {
            let ages = target.leaseRequestAges
            skipped = await target.store.skippedSuccessors(machine, leaseRequestAges: ages, now: target.now)
            backlog = await target.store.backlogBeforeLease(machine, target.leases)
        }
        let members: JSONFields = [
            "member": backend.name, "appliedIndex": view.index, "lastIndex": lastIndex.json, "log": log,
            "leader": leader.json,
            "epoch": (machine?.epoch).json, "actingPrimary": (machine?.actingPrimary).json,
            "configuration": (machine?.configuration.json).json, "replicas": replicas ?? [],
            "regions": regions, "awaitsPrimary": machine?.leases.awaitsPrimary, "backlog": backlog,
            "pendingFailover": machine?.leases.closing.flatMap { $0.isHandover ? nil : $0.number },
            "skippedSuccessors": skipped.isEmpty ? nil : skipped,
            "mode": replicated == nil ? "local" : "replicated", "version": server.version,
            "needsCredentials": server.needsCredentials, "exposure": server.exposure,
            "credentialsProblem": server.credentialsProblem,
            "configurationProblem": server.configurationProblem, "certificates": certificates, "disk": disk,
            "declarationProblem": server.declaration?.differences(from: machine?.configuration, view.queues),
            "totalLimitUse": facts.totalLimitUse, "refusal": refusal, "diskDelay": observer.delay.members,
            "commandVersion": replicated?.replica.stateMachine.version,
            "notices": replicated?.replica.upgradeNotice.map { [$0] },
        ]
        return members.json
    }

    private func regions(_ facts: StoreFacts, _ sends: [String: JSON]?) throws -> [JSON] {
        guard let machine = facts.view.machine else { return [] }
        let now = backend.time
        return try facts.view.queues.map { queue in
            let delivery = sends?[queue.region.rawValue]
            let more: JSONFields = [
                "oldestMs": queue.oldestMilliseconds(at: now), "needsResync": queue.needsResync,
                "pauseReason": queue.pauseReason, "replay": facts.replaySettings[queue.region],
                "hasAddress": sends.map { _ in delivery != nil }.json, "delivery": delivery.json,
                "database": facts.databases[queue.region], "deadLetterSpace": facts.excessiveDeadLetters[queue.region],
                "limitUse": queue.limitUse(at: now).flatMap { $0.isFinite ? $0 : 1 },
            ]
            return .object(queue.members(try machine.status(of: queue.region)) + more.all)
        }
    }

    /// The delivery results by region, from the node that delivers; nil if that node cannot be reached.
    private func deliveryResults(_ progress: ClusterProgress?, _ queues: [QueueStatistics]) async -> [String: JSON]? {
        var response: JSON?
        if backend.isSending {
            response = deliveries.json(queues, registry: backend.target?.consumers)
        } else if let address = progress?.members.first(where: { $0.report.member == progress?.leader })?.address {
            let cluster = backend.replicated?.cluster
            response = try? await cluster?.get(address + "/deliveries", within: Self.leaderMilliseconds)
        }
        guard let regions = response?.elements else { return nil }
        return Dictionary(
            regions.compactMap { region in region.members?["region"]?.stringValue.map { ($0, region) } },
            uniquingKeysWith: { first, _ in first }
        )
    }
}
