#if Etcd
import Foundation
import Glibc
import HoldfastTesting
import TestSupport

/// Replicas with TLS, client certificates and tokens on one etcd member.
final class GuardedNodes: Sendable {
    static let tokens = ["read", "write", "operate"].map { (role: $0, token: "\($0)-0123456789abcdef") }

    let etcd: EtcdCluster
    let nodes: [Node]
    /// Another authority, with certificates of its own.
    let others: EtcdCertificates
    private let directory: TemporaryDirectory

    /// Starts the replicas, and returns when each one answers.
    init(replicas: Int = 2, _ arguments: [String] = []) async throws {
        let directory = try TemporaryDirectory()
        self.directory = directory
        let etcd = try await EtcdCluster()
        self.etcd = etcd
        others = try EtcdCertificates(in: directory.appending("others"))
        try Self.install(EtcdCertificates(in: directory.appending("certificates")), in: directory.path)
        try Self.install(Self.tokens.map { "\($0.role) \($0.token)" }, in: directory.path)
        nodes = try (0..<replicas).map { number in
            let port = try LoopbackPort.free()
            let options = ["--maintenance", "200", "--advertise", "localhost:\(port)"]
            return Node(
                "r\(number)",
                port: port,
                in: directory.path,
                etcd.endpoints,
                options + Self.options(in: directory.path) + ["--http-clients", directory.appending("authority.pem")]
                    + arguments
            )
        }
        for node in nodes { try node.start() }
        let deployment = #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}"#
        for number in nodes.indices { _ = try await must(number, "configure", ["-d", deployment]) }
    }

    deinit { for node in nodes { node.end(by: SIGKILL) } }

    /// The options with which a program uses the HTTP API.
    var options: [String] { Self.options(in: directory.path) }

    private static func options(in directory: String) -> [String] {
        [
            "--http-authority", "\(directory)/authority.pem", "--http-certificate", "\(directory)/node.pem",
            "--http-key", "\(directory)/node.key", "--http-tokens", "\(directory)/tokens",
        ]
    }

    // MARK: Files

    var tokensPath: String { directory.appending("tokens") }

    /// Replaces the certificates of all replicas.
    func install(_ certificates: EtcdCertificates) throws { try Self.install(certificates, in: directory.path) }

    /// Replaces the tokens of all replicas.
    func install(_ tokens: [String]) throws { try Self.install(tokens, in: directory.path) }

    private static func install(_ certificates: EtcdCertificates, in directory: String) throws {
        for (source, name) in [
            (certificates.authority, "authority.pem"), (certificates.certificate, "node.pem"),
            (certificates.key, "node.key"),
        ] {
            try Data(contentsOf: URL(fileURLWithPath: source)).write(to: URL(fileURLWithPath: "\(directory)/\(name)"))
        }
    }

    private static func install(_ tokens: [String], in directory: String) throws {
        try Data((tokens.joined(separator: "\n") + "\n").utf8).write(to: URL(fileURLWithPath: "\(directory)/tokens"))
    }

    // MARK: Requests

    /// Asks a replica with the certificate that all of them have, and with a token.
    func ask(
        _ node: Int,
        _ path: String,
        token: String? = nil,
        _ arguments: [String] = []
    ) async throws -> Curl.Answer {
        let files = [
            "--cacert", directory.appending("authority.pem"), "--cert", directory.appending("node.pem"), "--key",
            directory.appending("node.key"),
        ]
        let header = token.map { ["-H", "Authorization: Bearer \($0)"] } ?? []
        return try await Curl.ask(files + header + arguments + ["https://localhost:\(nodes[node].port)/\(path)"])
    }

    /// Repeats a request with the role `operate` until a replica answers 200 or 204.
    func must(_ node: Int, _ path: String, _ arguments: [String] = []) async throws -> String {
        var answer: Curl.Answer = (0, "")
        let begun = ContinuousClock.now
        while ContinuousClock.now - begun < .seconds(60) {
            try nodes[node].restartIfEnded()
            answer = try await ask(node, path, token: Self.tokens[2].token, arguments)
            if [200, 204].contains(answer.status) { return answer.text }
        }
        throw NodeCluster.Failure(description: "\(path): \(answer)\n\(nodes[node].log.suffix(4000))")
    }
}
#endif
