#if Etcd
import TestSupport
import Foundation
import Glibc
import HoldfastTesting

/// Replica processes on an etcd cluster, where each replica reaches each etcd member through a relay of its own.
final class NodeCluster: Sendable {
    struct Failure: Error, CustomStringConvertible {
        var description: String
    }

    let etcd: EtcdCluster
    let nodes: [Node]
    /// For each replica, a relay to each etcd member.
    let relays: [[Relay]]
    private let directory: TemporaryDirectory

    /// Starts a cluster, and returns when every replica answers.
    ///
    /// Each replica also gets the command-line options `arguments`.
    init(members: Int = 3, replicas: Int = 3, _ arguments: [String] = []) async throws {
        var options = EtcdCluster.Options(members: members)
        // The disks of a test machine are slow, so etcd needs longer timeouts.
        options.arguments = ["--heartbeat-interval", "100", "--election-timeout", "1000"]
        etcd = try await EtcdCluster(options)
        let endpoints = etcd.endpoints
        directory = try TemporaryDirectory()
        var relays: [[Relay]] = []
        var nodes: [Node] = []
        for number in 0..<replicas {
            var own: [Relay] = []
            for endpoint in endpoints { own.append(try await Relay(to: endpoint)) }
            relays.append(own)
            nodes.append(
                Node(
                    "r\(number)",
                    port: try LoopbackPort.free(),
                    in: directory.path,
                    own.map(\.endpoint),
                    ["--maintenance", "200"] + arguments
                )
            )
        }
        self.relays = relays
        self.nodes = nodes
        for node in nodes { try node.start() }
        try await waitUntilReady()
    }

    deinit { for node in nodes { node.end(by: SIGKILL) } }

    /// Waits until all replicas answer linearizable reads.
    ///
    /// It restarts replicas that have ended by themselves.
    func waitUntilReady() async throws {
        for node in nodes {
            var last: Answer?
            var isReady = false
            for _ in 0..<120 where !isReady {
                last = await NodeClient.ask(node.port, "GET", "/state", seconds: 5)
                isReady = last?.status == 200 || last?.code == "notConfigured"
                if !isReady {
                    try node.restartIfEnded()
                    try await Task.sleep(for: .milliseconds(250))
                }
            }
            guard isReady else {
                let said = last.map { String(decoding: $0.body, as: UTF8.self) } ?? "nothing"
                throw Failure(description: "\(node.name) is not ready: \(said)\n\(node.log.suffix(4000))")
            }
        }
    }

    /// Sends a request to a replica, and throws unless the answer has status 200 or 204.
    @discardableResult
    func ask(_ node: Int, _ method: String, _ path: String, body: String = "") async throws -> Answer {
        let answer = await NodeClient.ask(nodes[node].port, method, path, body: body, seconds: 60)
        guard let answer, answer.status == 200 || answer.status == 204 else {
            let said = answer.map { "\($0.status) \(String(decoding: $0.body, as: UTF8.self))" } ?? "no answer"
            throw Failure(description: "\(nodes[node].name) answered to \(method) \(path): \(said)")
        }
        return answer
    }

    /// The digests of all replicas at the same index.
    func digests() async throws -> [String] {
        struct Digest: Decodable {
            var index: UInt64
            var digest: String
        }
        let index = try await ask(0, "POST", "/check-digest").decode(Digest.self).index
        var digests: [String] = []
        for node in nodes.indices {
            digests.append(try await ask(node, "GET", "/digest?index=\(index)").decode(Digest.self).digest)
        }
        return digests
    }
}
#endif
