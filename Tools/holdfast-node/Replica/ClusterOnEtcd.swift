#if Etcd
import EtcdLog
import Foundation
import HoldfastCore
import HoldfastServerAPI
import HoldfastTextFormats
import RaftApply

/// Gives the node's API access to the rest of its cluster: the replicated log in etcd, and the other replicas.
struct ClusterOnEtcd: Cluster {
    let log: EtcdLog
    let snapshots: HTTPSnapshots
    let client: ReplicaClient
    let metrics: EtcdMetrics

    var place: (endpoints: [String], prefix: String) { log.place }

    var outage: (milliseconds: Int64, advice: String)? { log.outage.map { ($0.milliseconds, $0.advice) } }

    var logServers: [LogServer] {
        log.memberHealth.map { endpoint, outage in
            LogServer(
                endpoint: endpoint,
                failingMs: outage?.milliseconds ?? 0,
                failure: outage?.cause,
                space: metrics[endpoint].space,
                syncMs: metrics[endpoint].syncMilliseconds
            )
        }
    }

    func monitorLog() async {
        await withDiscardingTaskGroup { group in
            group.addTask { await log.monitorMembers() }
            for (endpoint, _) in log.memberHealth { group.addTask { await metrics.scrapeUntilCancelled(endpoint) } }
        }
    }

    func lastIndex() async throws(HoldfastError) -> UInt64 { try await log.barrier() }

    func leader() async throws(HoldfastError) -> String? { try await log.leader() }

    func registration(of member: String) async throws(HoldfastError) -> Registration? {
        try await log.node(member).map { ($0.address, $0.receivers) }
    }

    func checkWrites() async throws(HoldfastError) { try await log.checkWrites() }

    func get(_ url: String, within milliseconds: Int64) async throws -> JSON {
        guard let url = URL(string: url) else { throw ReplicaClient.Failure(description: "that is not a URL") }
        let response = try await client.read(url, atMost: milliseconds)
        guard let json = try? JSON(parsing: response.body) else {
            throw ReplicaClient.Failure(description: "the response has HTTP status \(response.status), and is not JSON")
        }
        return json
    }

    func publishSnapshot(of replica: Replica) async throws(HoldfastError) {
        try await replica.publishSnapshot(through: snapshots)
    }

    func path(ofSnapshot name: String) -> String { snapshots.file(named: name) }
}
#endif
