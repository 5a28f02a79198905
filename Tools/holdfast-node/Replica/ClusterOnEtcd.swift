#if Etcd
import EtcdLog
import Foundation
import Holdfast
import RaftApply
import ServerAPI
import TextFormats

/// Gives the node's API access to the rest of its cluster: the replicated log in etcd, and the other replicas.
struct ClusterOnEtcd: Cluster {
    let log: EtcdLog
    let snapshots: HTTPSnapshots
    let client: ReplicaClient

    var place: (endpoints: [String], prefix: String) { log.place }

    func lastIndex() async throws(HoldfastError) -> UInt64 { try await log.barrier() }

    func checkWrites() async throws(HoldfastError) { try await log.checkWrites() }

    func progress() async throws(HoldfastError) -> ClusterProgress {
        let (leader, last, reports) = (try await log.leader(), try await log.barrier(), try await log.members())
        var addresses: [String: String] = [:]
        for report in reports { addresses[report.member] = try await log.node(report.member)?.address }
        return ClusterProgress(lastIndex: last, leader: leader, reports, addresses: addresses)
    }

    func get(_ url: String, within milliseconds: Int64) async -> JSON? {
        guard let url = URL(string: url) else { return nil }
        return (try? await client.read(url, atMost: milliseconds)).flatMap { try? JSON(parsing: $0.body) }
    }

    func publishSnapshot(of replica: Replica) async throws(HoldfastError) {
        try await replica.publishSnapshot(through: snapshots)
    }

    func path(ofSnapshot name: String) -> String { snapshots.file(named: name) }
}
#endif
