internal import Holdfast
private import Platform
internal import RaftApply
internal import TextFormats

/// The status of all replicas and all regions, as seen from this node.
extension NodeAPI {
    /// The timeouts for reading the replicas' progress from etcd, and the delivery results from the leader.
    private static let (logMilliseconds, leaderMilliseconds): (Int64, Int64) = (2000, 2000)

    func status() async throws -> JSON {
        let progress = await backend.replicated?.progress(within: Self.logMilliseconds)
        let view = try await backend.view(.local)
        let failure = progress == nil ? nil : await backend.replicated?.writeFailure()
        return try await status(view, progress, writeFailure: failure, asksLeader: true)
    }

    /// Builds the status; without `asksLeader`, only the node that delivers knows the results of the deliveries.
    func status(_ view: ReplicaView, _ progress: ClusterProgress?, writeFailure failure: String?, asksLeader: Bool)
        async throws -> JSON
    {
        let (replicated, server) = (backend.replicated, server())
        let regions = try await regions(view, await sends(asksLeader ? progress : nil, view.queues))
        let totalUse = try await backend.target?.store.totalLimits().pressure(on: view.queues)
        let refusal = await backend.refusal().map { ["code": "\($0.code)", "message": $0.message] as JSONFields }
        let log = replicated.map(\.cluster.place).map {
            ["endpoints": $0.endpoints, "prefix": $0.prefix, "writeFailure": failure.json] as JSONFields
        }
        let (lastIndex, leader): (UInt64?, String?) =
            replicated == nil ? (0, backend.name) : (progress?.lastIndex, progress?.leader)
        let certificates = server.certificates.sorted { $0.key < $1.key }.map { path, end -> JSONFields in
            ["path": path, "validMs": end * 1000 - System.wallMilliseconds]
        }
        let disk = (try? FileSystem.space(at: backend.path)).map {
            ["freeBytes": $0.free, "totalBytes": $0.total] as JSONFields
        }
        let machine = view.machine
        let members: JSONFields = [
            "member": backend.name, "appliedIndex": view.index, "lastIndex": lastIndex.json, "log": log,
            "leader": leader.json,
            "epoch": (machine?.epoch).json, "actingPrimary": (machine?.actingPrimary).json,
            "configuration": (machine?.configuration.json).json, "replicas": progress?.members.map(\.json) ?? [],
            "regions": regions, "awaitsPrimary": machine?.leases.awaitsPrimary,
            "mode": replicated == nil ? "local" : "replicated", "version": server.version,
            "needsCredentials": server.needsCredentials, "exposure": server.exposure,
            "credentialsProblem": server.credentialsProblem,
            "configurationProblem": server.configurationProblem, "certificates": certificates, "disk": disk,
            "totalLimitUse": totalUse, "refusal": refusal,
        ]
        return members.json
    }

    private func regions(_ view: ReplicaView, _ sends: [String: JSON]?) async throws -> [JSON] {
        guard let machine = view.machine, let store = backend.target?.store else { return [] }
        let (wal, comparison) = try await store.read { (view) throws(HoldfastError) in
            (try view.wal(), try view.superblock.comparisonReport())
        }
        let (awaited, now) = (wal?.awaited(among: view.queues.map(\.region)) ?? [], backend.time)
        var regions: [JSON] = []
        for queue in view.queues {
            let database = wal.map { wal -> JSONFields in
                let isAwaited = awaited.contains(queue.region)
                return [
                    "isAwaited": isAwaited,
                    "finding": isAwaited || queue.needsResync ? wal.diagnosis(of: queue.region) : nil,
                    "rowDifference": comparison.diagnosis(of: queue.region),
                ]
            }
            let delivery = sends?[queue.region.rawValue]
            let more: JSONFields = [
                "oldestMs": queue.oldestMilliseconds(at: now), "needsResync": queue.needsResync,
                "pauseReason": queue.pauseReason,
                "replay": try await store.replaySettings(for: queue.region).members(queue.region),
                "hasAddress": sends.map { _ in delivery != nil }.json, "delivery": delivery.json, "database": database,
                "limitUse": queue.limitUse(at: now).flatMap { $0.isFinite ? $0 : 1 },
            ]
            regions.append(.object(queue.members(try machine.status(of: queue.region)) + more.all))
        }
        return regions
    }

    /// The delivery results by region, from the node that delivers; nil if that node cannot be reached.
    private func sends(_ progress: ClusterProgress?, _ queues: [QueueStatistics]) async -> [String: JSON]? {
        var response: JSON?
        if backend.isSending {
            response = deliveries.json(queues)
        } else if let address = progress?.members.first(where: { $0.report.member == progress?.leader })?.address {
            response = await backend.replicated?.cluster.get(address + "/deliveries", within: Self.leaderMilliseconds)
        }
        guard let regions = response?.elements else { return nil }
        return Dictionary(
            regions.compactMap { region in region.members?["region"]?.stringValue.map { ($0, region) } },
            uniquingKeysWith: { first, _ in first }
        )
    }
}
