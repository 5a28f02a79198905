#if Etcd
import Foundation
import Glibc
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing
import HoldfastProcess

@Suite("Operating holdfast-node", .serialized, .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct OperatingTests {
    private static let deployment = #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}"#

    private static func write(_ sequence: Int, key: String = "k") -> String {
        #"{"origin":"us","incarnation":1,"sequence":\#(sequence),"key":"\#(key)","value":"v"}"# + "\n"
    }

    private func text(_ cluster: NodeCluster, _ method: String, _ path: String, body: String = "") async throws
        -> String
    {
        String(decoding: try await cluster.ask(0, method, path, body: body).body, as: UTF8.self)
    }

    /// Repeats a request until the answer meets a condition; fails after 30 seconds.
    private func wait(_ cluster: NodeCluster, _ path: String, until isThere: (String) -> Bool) async throws -> String {
        var last = ""
        let begun = ContinuousClock.now
        while ContinuousClock.now - begun < .seconds(30) {
            last = try await text(cluster, "GET", path)
            if isThere(last) { return last }
            await Task.yield()
        }
        throw NodeCluster.Failure(description: "\(path) never came to that: \(last)")
    }

    @Test("a node reports the write that a region refuses, and the operator can park it and send it again")
    func refused() async throws {
        let receiver = try Receiver()
        let cluster = try await NodeCluster(
            members: 1,
            replicas: 1,
            ["--region", "eu=http://127.0.0.1:\(receiver.port)/w"]
        )
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        for write in [Self.write(1), Self.write(2, key: "bad"), Self.write(3)] {
            try await cluster.ask(0, "POST", "/append?region=eu", body: write)
        }
        _ = try await wait(cluster, "/metrics") { $0.contains(#"holdfast_replay_refused_position{region="eu"} 2"#) }
        let metrics = try await text(cluster, "GET", "/metrics")
        let count = metrics.firstMatch(of: /failed_sends_total{region="eu",reason="refused"} ([0-9]+)/)?.output.1
        let failed = try #require(count.flatMap { Int($0) })
        #expect(failed > 0)
        let found = cluster.nodes[0].log.split(separator: "\n").first { $0.contains("The region refused a write") }
        let line = try #require(found)
        for word in ["region=eu", "position=2", "origin=us", "incarnation=1", "sequence=2"] {
            #expect(line.contains("holdfast.\(word)"), "\(word)")
        }
        // Control characters in the region's answer are escaped in the log.
        #expect(!cluster.nodes[0].log.contains("\u{1B}"))
        #expect(!cluster.nodes[0].log.contains("\ncritical"))

        let table = try await Tool.runBeside(
            ["status", "--node", "127.0.0.1:\(cluster.nodes[0].port)", "--format", "table"],
            program: Tool.path("holdfast-node")
        )
        #expect(table.status == 0)
        #expect(table.output.contains("eu refuses position 2 (us/1/2), with 2 writes queued"))
        #expect(table.output.contains(#"no\u{1b}[2J\u{a}critical"#))
        #expect(!table.output.contains("\u{1B}"))

        // The command that the table suggests.
        try await cluster.ask(0, "POST", "/replay?region=eu", body: #"{"attemptsMax":1,"exhausted":"parkKey"}"#)
        let letters = try await wait(cluster, "/dlq?region=eu") { !$0.isEmpty }
        #expect(letters.hasPrefix(#"{"region":"eu","position":2,"cause":"attempts","#))
        #expect(!letters.contains("valueBase64"))
        #expect(try await text(cluster, "GET", "/dlq?region=eu&position=2&values=utf8").contains(#""value":"v""#))
        _ = try await wait(cluster, "/state") {
            $0.contains(#""region":"eu","role":"secondary","state":"healthy","head":4"#)
        }
        #expect(receiver.taken == [1, 3])
        #expect(try await text(cluster, "GET", "/metrics").contains(#"refused_position{region="eu"} 0"#))

        let port = cluster.nodes[0].port
        #expect(await NodeClient.ask(port, "POST", "/dlq/retry?region=eu")?.status == 400)
        #expect(await NodeClient.ask(port, "POST", "/dlq/retry?region=eu&position=3")?.code == "notFound")
        receiver.relent()
        let retried = try await text(cluster, "POST", "/dlq/retry?region=eu&position=2")
        #expect(retried.hasPrefix(#"{"region":"eu","retried":1,"#) && retried.contains(#""dead":0"#))
        try await until { receiver.taken.count >= 3 }
        #expect(receiver.taken == [1, 3, 2])
    }

    @Test("dead letters are dropped only if the request says which ones") func dropped() async throws {
        let receiver = try Receiver()
        let cluster = try await NodeCluster(
            members: 1,
            replicas: 1,
            ["--region", "eu=http://127.0.0.1:\(receiver.port)/w"]
        )
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        try await cluster.ask(0, "POST", "/replay?region=eu", body: #"{"attemptsMax":1,"exhausted":"parkKey"}"#)
        try await cluster.ask(
            0,
            "POST",
            "/append?region=eu",
            body: Self.write(1, key: "bad") + Self.write(2, key: "bad")
        )
        _ = try await wait(cluster, "/dlq?region=eu") { $0.split(separator: "\n").count == 2 }
        let port = cluster.nodes[0].port
        // A retry of one dead letter is refused. The key's other dead letter would park it again, in another order.
        #expect(await NodeClient.ask(port, "POST", "/dlq/retry?region=eu&position=1")?.code == "partOfKey")
        #expect(await NodeClient.ask(port, "POST", "/dlq/drop?region=eu")?.status == 400)
        #expect(await NodeClient.ask(port, "POST", "/dlq/drop?region=eu&all=true&key=bad")?.status == 400)
        let first = try await text(cluster, "GET", "/dlq?region=eu&max=1&values=base64")
        #expect(first.contains(#""sequence":1,"#) && !first.contains(#""sequence":2,"#))
        #expect(try await text(cluster, "GET", "/dlq?region=eu&from=2").contains(#""sequence":2,"#))
        let dropped = try await text(cluster, "POST", "/dlq/drop?region=eu&key=bad")
        #expect(dropped == #"{"region":"eu","dropped":2,"dead":0}"# + "\n")
        #expect(try await text(cluster, "GET", "/dlq?region=eu").isEmpty)
    }

    @Test("a replay request changes only the settings that it names") func replaySettings() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        try await cluster.ask(0, "POST", "/replay?region=eu", body: #"{"rate":500,"timeoutMs":2000,"attemptsMax":3}"#)
        let changed = try await text(cluster, "POST", "/replay?region=eu", body: #"{"rate":null,"exhausted":"park"}"#)
        let expected =
            #"{"region":"eu","batchEntries":256,"batchBytes":1048576,"rate":null,"bytesRate":null,"timeoutMs":2000,"#
            + #""attemptsMax":3,"exhausted":"park","backoffBaseMs":100,"backoffMaxMs":30000,"receipts":"auto"}"#
            + "\n"
        #expect(changed == expected)
        let port = cluster.nodes[0].port
        for body in [
            "", "[]", #"{"attemptsMax":0}"#, #"{"batchEntries":1e9}"#, #"{"timeoutMs":"soon"}"#, #"{"exhausted":"no"}"#,
            #"{"speed":1}"#, #"{"backoffBaseMs":60000}"#,
        ] {
            #expect(await NodeClient.ask(port, "POST", "/replay?region=eu", body: body)?.status == 400, "\(body)")
        }
        #expect(await NodeClient.ask(port, "POST", "/replay?region=xx", body: "{}")?.status == 404)
        // Sending the answer back as a request changes nothing.
        #expect(try await text(cluster, "POST", "/replay?region=eu", body: expected) == expected)
        #expect(try await text(cluster, "GET", "/replay?region=eu") == expected)
    }

    @Test("a node reports separately whether it works and whether it is ready to serve") func readiness() async throws {
        struct Ready: Decodable {
            var ready: Bool
            var appliedIndex: UInt64
            var lastIndex: UInt64?
            var reason: String?
        }
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        let port = cluster.nodes[0].port
        func ready(_ query: String = "?for=append") async throws -> (status: Int, Ready) {
            guard let answer = await NodeClient.ask(port, "GET", "/ready" + query) else {
                throw NodeCluster.Failure(description: "/ready gave no answer")
            }
            return (answer.status, try answer.decode(Ready.self))
        }
        var (status, answer) = try await ready()
        #expect((status, answer.ready, answer.reason) == (503, false, "notConfigured"))
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        (status, answer) = try await ready()
        #expect((status, answer.ready, answer.reason) == (200, true, nil))
        let last = try #require(answer.lastIndex)
        #expect(answer.appliedIndex >= last)
        cluster.etcd.kill(0)
        (status, answer) = try await ready()
        #expect((status, answer.reason, answer.lastIndex) == (503, "logUnavailable", nil))
        try await until { try await ready("").status == 503 }
        #expect(await NodeClient.ask(port, "GET", "/live")?.status == 200)
        #expect(await NodeClient.ask(port, "GET", "/health")?.status == 200)
        #expect(try await text(cluster, "GET", "/metrics").contains("holdfast_log_reachable 0\n"))
    }

    @Test("a replica that needs a snapshot reports it, with its applied index") func needsSnapshot() async throws {
        let arguments = ["--retain-entries", "8", "--retain-bytes", "4000"]
        let cluster = try await NodeCluster(members: 1, replicas: 2, arguments)
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        cluster.nodes[1].end(by: SIGKILL)
        try cluster.nodes[1].wipe()
        var sequence = 0
        // Append until the log has trimmed its first entries, and etcd has compacted them.
        while (try? await cluster.etcd.control(["get", "holdfast/head", "--rev", "2"])) != nil {
            for _ in 0..<10 {
                sequence += 1
                try await cluster.ask(0, "POST", "/append?region=eu", body: Self.write(sequence))
            }
            try await cluster.ask(0, "POST", "/snapshot")
        }
        // Only this replica has a snapshot.
        cluster.nodes[0].end(by: SIGKILL)
        try cluster.nodes[1].start()
        var answer: Answer?
        let begun = ContinuousClock.now
        while answer.map({ !String(decoding: $0.body, as: UTF8.self).contains("needsSnapshot") }) ?? true,
            ContinuousClock.now - begun < .seconds(30)
        {
            answer = await NodeClient.ask(cluster.nodes[1].port, "GET", "/ready")
        }
        #expect(answer?.status == 503)
        let last = try #require(answer)
        let said = String(decoding: last.body, as: UTF8.self)
        #expect(said.contains(#""ready":false,"member":"r1","appliedIndex":0,"lastIndex":"#), "\(said)")
        #expect(await NodeClient.ask(cluster.nodes[1].port, "GET", "/live")?.status == 200)
    }

    @Test("two replicas with the same name cannot run at the same time") func sameName() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        // A replica can be ready before it has claimed its name, and the process that claims it first keeps it.
        try await until { try await cluster.etcd.control(["get", "", "--prefix", "--keys-only"]).contains("node/r0") }
        let directory = try TemporaryDirectory()
        let other = Node(
            "r0",
            port: try LoopbackPort.free(),
            in: directory.path,
            cluster.etcd.endpoints,
            ["--maintenance", "200"]
        )
        try other.start()
        defer { other.end(by: SIGKILL) }
        #expect(other.ended() == .exited(75))
        #expect(
            other.log.contains(
                "Another process is already running the replica 'r0', with its HTTP API at http://127.0.0.1:"
            )
        )
        #expect(try await text(cluster, "GET", "/health").hasPrefix("good"))
        // After a kill, the same replica can use its name again at once.
        cluster.nodes[0].end(by: SIGKILL)
        try cluster.nodes[0].start()
        try await cluster.waitUntilReady()
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
    }

    @Test("the metrics count failovers by reason, and show the leader and each replica's lag")
    func metrics() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 2)
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        try await cluster.ask(0, "POST", "/switchover?region=eu")
        try await cluster.ask(0, "POST", "/fail?region=eu")
        // Replicas accept commands before the election has ended, and before each has reported its progress.
        let asked = try await wait(cluster, "/metrics") {
            $0.contains(/holdfast_leader{member="r[01]"} 1/) && $0.ranges(of: "holdfast_replica_lag{").count >= 2
        }
        #expect(asked.contains(#"holdfast_failovers_total{reason="switchover"} 1"#))
        #expect(asked.contains(#"holdfast_failovers_total{reason="demanded"} 1"#))
        #expect(asked.contains(#"holdfast_failovers_total{reason="automatic"} 0"#))
        #expect(asked.matches(of: /holdfast_leader{member="r[01]"} 1/).count == 1)
        #expect(asked.matches(of: /holdfast_replica_lag{member="r[01]"} [0-9]+/).count == 2)
        // us leads, and sends no heartbeats. The leading replica counts the failovers that it decides by itself.
        try await cluster.ask(0, "POST", "/heartbeat?region=eu")
        try await cluster.ask(0, "POST", "/readmit?region=eu")
        try await cluster.ask(0, "POST", "/configure", body: #"{"suspectAfterMs":1000,"automaticFailover":true}"#)
        var count = 0
        let begun = ContinuousClock.now
        while count == 0, ContinuousClock.now - begun < .seconds(30) {
            try await cluster.ask(0, "POST", "/heartbeat?region=eu")
            count = 0
            for node in cluster.nodes.indices {
                let metrics = String(decoding: try await cluster.ask(node, "GET", "/metrics").body, as: UTF8.self)
                if metrics.contains(#"holdfast_failovers_total{reason="automatic"} 1"#) { count += 1 }
            }
        }
        #expect(count == 1)
    }

    @Test("a replica's directory may have the name of a subcommand") func subcommands() throws {
        for directory in ["status", "run", "help", "./r1"] {
            let outcome = try Tool.run(
                [directory, "--name", "r1", "--etcd", "127.0.0.1:1", "--listen", "nowhere"],
                program: Tool.path("holdfast-node")
            )
            #expect(outcome.status == 64)
            #expect(outcome.errorOutput.contains("'nowhere' is not HOST:PORT"), "\(directory): \(outcome.errorOutput)")
        }
        let status = try Tool.run(["status", "--node", "127.0.0.1:1"], program: Tool.path("holdfast-node"))
        #expect(status.status == 75)
        #expect(status.errorOutput.contains("http://127.0.0.1:1 did not respond"))
    }
}
#endif
