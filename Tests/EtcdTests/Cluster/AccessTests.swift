#if Etcd
import Foundation
import Glibc
@testable import HoldfastNode
@testable import HoldfastServerAPI
@testable import HoldfastServerCore
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("Access to the HTTP API", .serialized, .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct AccessTests {
    private static func write(_ sequence: Int) -> [String] {
        ["-d", #"{"origin":"us","incarnation":1,"sequence":\#(sequence),"key":"k","value":"v"}"#]
    }

    @Test("a client needs a certificate, and a token with the role for its request") func roles() async throws {
        let cluster = try await GuardedNodes(replicas: 1)
        let (reads, writes, operates) = (["state", "metrics", "status"], ["heartbeat?region=eu"], ["pause?region=eu"])
        for (allowed, (role, token)) in GuardedNodes.tokens.enumerated() {
            for (needed, paths) in [reads, writes, operates].enumerated() {
                for path in paths {
                    let answer = try await cluster.ask(0, path, token: token, needed > 0 ? ["-d", ""] : [])
                    #expect(answer.status == (needed <= allowed ? 200 : 403), "\(role), \(path): \(answer)")
                }
            }
        }
        for token in [nil, "", "operate-0123456789abcdeF", "operate-0123456789abcde"] {
            #expect(try await cluster.ask(0, "state", token: token).status == 401, "\(token ?? "none")")
        }
        #expect(try await cluster.ask(0, "live").status == 200)
        // Without a certificate, or without TLS, there is no answer at all.
        let port = cluster.nodes[0].port
        #expect(try await Curl.ask(["-k", "https://localhost:\(port)/live"]).status == 0)
        #expect(try await Curl.ask(["http://localhost:\(port)/live"]).status == 0)
        #expect(!cluster.nodes[0].log.contains("0123456789abcdef"))
    }

    @Test("replicas fetch snapshots and deliveries from each other with their certificates and tokens")
    func transfers() async throws {
        let small = ["--retain-entries", "8", "--retain-bytes", "4000", "--region", "eu=http://127.0.0.1:1/writes"]
        let cluster = try await GuardedNodes(small)
        // One of the two follows, and asks the leader.
        for number in cluster.nodes.indices {
            try await until { try await cluster.must(number, "status").contains(#""hasAddress":true"#) }
        }
        cluster.nodes[1].end(by: SIGKILL)
        try cluster.nodes[1].wipe()
        var sequence = 0
        // Append until the log has lost its beginning, so that only a snapshot helps.
        while (try? await cluster.etcd.control(["get", "holdfast/head", "--rev", "2"])) != nil {
            for _ in 0..<10 {
                sequence += 1
                _ = try await cluster.must(0, "append?region=eu", Self.write(sequence))
            }
            _ = try await cluster.must(0, "snapshot", ["-d", ""])
        }
        try cluster.nodes[1].start()
        let state = try await cluster.must(1, "state")
        #expect(state.contains(#""entries":\#(sequence),"#), "\(state)")
        #expect(cluster.nodes[1].log.contains("Fetching a snapshot"))
    }

    @Test("changed tokens and certificates are used without a restart, and invalid ones are not")
    func changes() async throws {
        let cluster = try await GuardedNodes(replicas: 1)
        let (old, new) = (GuardedNodes.tokens[2].token, "another-0123456789abcdef")
        func wait(until isThere: () async throws -> Bool) async throws {
            let begun = ContinuousClock.now
            while !(try await isThere()) {
                try #require(ContinuousClock.now - begun < .seconds(30), "\(cluster.nodes[0].log.suffix(2000))")
            }
        }
        try cluster.install(["operate \(new)"])
        try await wait { try await cluster.ask(0, "state", token: new).status == 200 }
        #expect(try await cluster.ask(0, "state", token: old).status == 401)
        try cluster.install(["operate \(old)", "admin \(new)"])
        try await wait { cluster.nodes[0].log.contains("line 2 is not 'read TOKEN'") }
        #expect(try await cluster.ask(0, "state", token: new).status == 200)
        // The other authority replaces the replica's certificate, and the one of its clients.
        try cluster.install(["operate \(new)"])
        try cluster.install(cluster.others)
        try await wait { try await cluster.ask(0, "state", token: new).status == 200 }
    }

    @Test("the command 'status' uses the same files, and says which one is missing") func command() async throws {
        let cluster = try await GuardedNodes(replicas: 1)
        func status(_ options: some Collection<String>) async throws -> Tool.Outcome {
            let address = "https://localhost:\(cluster.nodes[0].port)"
            return try await Tool.runBeside(
                ["status", "--node", address, "--format", "table"] + options,
                program: Tool.path("holdfast-node")
            )
        }
        let all = cluster.options
        let good = try await status(all)
        #expect(good.status == 0 && good.output.contains("Status from r0"), "\(good.errorOutput)")
        for (options, word) in [
            (all[..<0], "--http-authority"), (all[..<2], "--http-certificate"), (all[..<6], "Bearer TOKEN"),
        ] {
            let refused = try await status(options)
            #expect(refused.status == (options.count == 6 ? 77 : 75))
            #expect(refused.errorOutput.contains(word), "\(options): \(refused.errorOutput)")
        }
    }

    @Test("replicas listen on IPv6 addresses and on names, and reach each other there") func addresses() async throws {
        let etcd = try await EtcdCluster()
        let directory = try TemporaryDirectory()
        let nodes = try ["[::1]", "localhost"].enumerated().map { number, host in
            Node(
                "r\(number)",
                port: try LoopbackPort.free(),
                on: host,
                in: directory.path,
                etcd.endpoints,
                ["--maintenance", "200", "--region", "eu=http://127.0.0.1:1/writes"]
            )
        }
        defer { for node in nodes { node.end(by: SIGKILL) } }
        for node in nodes { try node.start() }
        for (node, host) in zip(nodes, ["[::1]", "localhost"]) {
            let begun = ContinuousClock.now
            var last: Curl.Answer = (0, "")
            // The follower learns this from the leader.
            while !last.text.contains(#""hasAddress":true"#), ContinuousClock.now - begun < .seconds(60) {
                let deployment = #"{"local":"us","regions":["us","eu"]}"#
                _ = try await Curl.ask(["-d", deployment, "http://\(host):\(node.port)/configure"])
                last = try await Curl.ask(["http://\(host):\(node.port)/status"])
            }
            #expect(last.text.contains(#""hasAddress":true"#), "\(last)\n\(node.log)")
            #expect(last.text.contains(#""address":"http://\#(host):\#(node.port)""#), "\(last)")
        }
    }

    @Test("a replica that other machines reach without TLS or tokens says so") func exposed() throws {
        // No machine has the address 192.0.2.1. The invalid region ends the program before it listens anywhere.
        for (host, isExposed) in [("192.0.2.1", true), ("127.0.0.1", false)] {
            let outcome = try Tool.run(
                ["./r1", "--name", "r1", "--etcd", "127.0.0.1:1", "--listen", "\(host):7001", "--region", "eu"]
                    + ["--allow-anonymous"],
                program: Tool.path("holdfast-node")
            )
            #expect(outcome.status == 64)
            #expect(outcome.errorOutput.contains("everyone who reaches it can read and change everything") == isExposed)
        }
        #expect(APIEndpoint.exposure(true, true) == nil)
        for (isEncrypted, isGuarded) in [(true, false), (false, true), (false, false)] {
            let text = try #require(APIEndpoint.exposure(isEncrypted, isGuarded))
            #expect(text.contains("no TLS") == !isEncrypted && text.contains("needs no token") == !isGuarded)
            let status = ClusterStatus(
                member: "r1",
                mode: "local",
                version: "",
                needsCredentials: false,
                exposure: text,
                diskDelay: DiskDelay(),
                appliedIndex: 1,
                lastIndex: 1,
                leader: "r1",
                epoch: 1
            )
            let problem = try #require(status.problems("http://r1:7001").first)
            #expect(problem.text.contains(text) && problem.next.contains("--http-tokens"))
        }
    }

    @Test("an address has brackets around IPv6, and a wrong one is refused") func notation() throws {
        for text in ["127.0.0.1:7001", "[::1]:7001", "r1.example.net:0"] {
            #expect(try ListenAddress(text).description == text)
        }
        for text in ["", "7001", ":7001", "::1:7001", "[]:7001", "r1:", "r1:70000", "r1:http"] {
            #expect(throws: (any Error).self) { try ListenAddress(text) }
        }
    }
}
#endif
