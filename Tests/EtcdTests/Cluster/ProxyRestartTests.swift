#if Etcd
import Foundation
import Glibc
import HoldfastPlatform
import TestSupport
import Testing
import HoldfastProcess

@Suite("Replicas that share a proxy of etcd", .serialized, .withServers, .integration(needs: "etcd"))
struct ProxyRestartTests {
    /// etcd sends a lagging watch at most 1,000 revisions at a time, so this backlog takes more than one response.
    private static let backlogEntries = 1600
    private static let clients = 20

    /// Only etcd's proxy interprets watches, so the others are left to a thorough run.
    @Test(
        "replicas that return to a large backlog have every acknowledged write",
        arguments: Array([EtcdProxy.Kind.etcd, .nginx, .haproxy].prefix(Rounds.count(1, thorough: 3)))
    )
    func restarts(kind: EtcdProxy.Kind) async throws {
        let cluster = try await NodeCluster(members: 1, proxy: kind, ["--shutdown-delay", "0"])
        try await cluster.ask(0, "POST", "/configure", body: #"{"local":"us","regions":["us","eu"]}"#)
        var acknowledged: [String] = []
        for round in 0..<Rounds.count(1, thorough: 6) {
            let survivor = round % 3
            let absent = cluster.nodes.filter { $0 !== cluster.nodes[survivor] }
            _ = try await cluster.digests()
            #expect(absent[0].end(by: SIGTERM) == .exited(0))
            absent[1].end(by: SIGKILL)
            acknowledged += try await fillLog(of: cluster, through: survivor, keyPrefix: "\(round)")
            for node in absent { try await start(node) }
            cluster.nodes[survivor].end(by: SIGKILL)
            try await start(cluster.nodes[survivor])
            #expect(Set(try await cluster.digests()).count == 1)
            for node in cluster.nodes.indices {
                #expect(try await queuedKeys(of: cluster, on: node).sorted() == acknowledged.sorted())
            }
        }
    }

    /// Starts a replica once; `waitUntilReady` would hide an exit by starting it again.
    private func start(_ node: Node) async throws {
        try node.start()
        try await poll { await NodeClient.ask(node.port, "GET", "/ready")?.status == 200 }
    }

    /// Adds the backlog to the log, and returns the keys of the writes that are spread over it.
    private func fillLog(of cluster: NodeCluster, through node: Int, keyPrefix: String) async throws -> [String] {
        try await withThrowingTaskGroup { group in
            for client in 0..<Self.clients {
                group.addTask {
                    let keys = (0..<Self.backlogEntries / Self.clients / 10).map { "\(keyPrefix)-\(client)-\($0)" }
                    for key in keys {
                        // Concurrent appends share entries, whereas each of these changes takes one.
                        for _ in 0..<10 {
                            try await cluster.ask(node, "POST", "/limits?region=eu", body: #"{"entries":9999}"#)
                        }
                        try await cluster.ask(
                            node,
                            "POST",
                            "/append?region=eu",
                            body: #"{"key":"\#(key)","value":"v"}"#
                        )
                    }
                    return keys
                }
            }
            return try await group.reduce(into: [String]()) { $0 += $1 }
        }
    }

    private func queuedKeys(of cluster: NodeCluster, on node: Int) async throws -> [String] {
        struct Write: Decodable { let key: String }
        let lines = try await cluster.ask(node, "GET", "/batches?region=eu&max=9999").body
        return try lines.split(separator: UInt8(ascii: "\n")).map { try JSONDecoder().decode(Write.self, from: $0).key }
    }
}
#endif
