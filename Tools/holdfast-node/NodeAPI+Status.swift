#if Etcd
import EtcdLog
import Foundation
import Holdfast
import TextFormats
import RaftApply

/// The status of all replicas and all regions, as far as this replica can find it out.
extension NodeAPI {
    /// How long etcd may take to answer, and then the leading replica.
    private static let (logMilliseconds, leaderMilliseconds): (Int64, Int64) = (2000, 2000)

    func status() async throws -> JSON {
        let look = await ClusterLook.take(log, atMost: Self.logMilliseconds)
        let view = try await controller.view(.local)
        let sends = await sends(look, view.queues)
        let failure = look == nil ? nil : await writeFailure()
        let wal = try await replica.stateMachine.store.read { (view) throws(HoldfastError) in try view.wal() }
        let awaited = wal?.awaited(among: view.queues.map(\.region)) ?? []
        var regions: [JSON] = []
        for queue in view.queues {
            guard let status = try view.machine?.status(of: queue.region) else { continue }
            let settings = try await controller.replaySettings(for: queue.region, .local)
            let database = wal.map { wal -> Members in
                let isAwaited = awaited.contains(queue.region)
                let finding = isAwaited || queue.needsResync ? wal.diagnosis(of: queue.region) : nil
                return ["isAwaited": isAwaited, "finding": finding]
            }
            regions.append(
                .object(
                    queue.members(status) + [
                        ("oldestMs", .integer(queue.oldestMilliseconds(at: replica.stateMachine.time))),
                        ("needsResync", .bool(queue.needsResync)), ("pauseReason", .string(queue.pauseReason)),
                        ("replay", settings.members(queue.region).json),
                        ("hasAddress", sends.map { .bool($0[queue.region.rawValue] != nil) } ?? .null),
                        ("delivery", sends?[queue.region.rawValue] ?? .null),
                    ] + JSON.members(["database": database?.json])
                )
            )
        }
        let machine = view.machine
        let members = look?.members.map(\.json) ?? []
        let answer = JSON.members([
            "member": replica.options.name.json, "appliedIndex": view.index.json,
            "lastIndex": (look?.lastIndex).json, "log": Self.log(log.place, failure), "leader": (look?.leader).json,
            "epoch": (machine?.epoch).json, "actingPrimary": (machine?.actingPrimary.rawValue).json,
            "configuration": (machine?.configuration.json).json, "replicas": members.json, "regions": regions.json,
            "exposure": endpoint.exposure.map { .string($0) }, "credentialsProblem": endpoint.credentials.problem?.json,
        ])
        return .object(answer)
    }

    /// Where the log is, and why it takes no writes.
    private static func log(_ place: (endpoints: [String], prefix: String), _ failure: String?) -> JSON {
        .object([("endpoints", place.endpoints.json), ("prefix", place.prefix.json), ("writeFailure", failure.json)])
    }

    /// The results of the leading replica's sends, by region; nil if that replica cannot be asked.
    private func sends(_ look: ClusterLook?, _ queues: [QueueStatistics]) async -> [String: JSON]? {
        var answer: JSON?
        if replica.isLeading {
            answer = deliveries.json(queues)
        } else if let look, let leader = look.members.first(where: { $0.report.member == look.leader }) {
            guard let url = leader.address.flatMap({ URL(string: $0 + "/deliveries") }) else { return nil }
            answer = await fetch(url)
        }
        guard let regions = answer?.elements else { return nil }
        return Dictionary(
            regions.compactMap { region in region.members?["region"]?.stringValue.map { ($0, region) } },
            uniquingKeysWith: { first, _ in first }
        )
    }

    private func fetch(_ url: URL) async -> JSON? {
        let client = ReplicaClient(credentials: endpoint.credentials)
        return (try? await client.read(url, atMost: Self.leaderMilliseconds)).flatMap { try? JSON(parsing: $0.body) }
    }
}
#endif
