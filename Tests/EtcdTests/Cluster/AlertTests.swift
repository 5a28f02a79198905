#if Etcd
import Foundation
import HoldfastTesting
import TestSupport
import Testing

/// What operators and their alerts see of a cluster that needs help.
@Suite("Alerts of holdfast-node", .serialized, .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct AlertTests {
    private struct Status: Decodable {
        struct Problem: Decodable {
            var problem: String
            var next: String
        }

        var problems: [Problem]
    }

    private func problems(_ cluster: NodeCluster) async throws -> [Status.Problem] {
        let node = "127.0.0.1:\(cluster.nodes[0].port)"
        let arguments = ["status", "--node", node, "--format", "json"]
        let outcome = try await Tool.runBeside(arguments, program: Tool.path("holdfast-node"))
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        return try JSONDecoder().decode(Status.self, from: Data(outcome.output.utf8)).problems
    }

    /// Runs the next command of a problem, as an operator would.
    private func follow(_ problem: Status.Problem) async throws {
        let outcome = try await Tool.runBeside(["-c", problem.next], program: "/bin/sh")
        #expect(outcome.status == 0 && !outcome.output.contains(#""error""#), "\(problem): \(outcome)")
    }

    /// Repeats a request until the answer meets a condition; fails after 30 seconds.
    @discardableResult
    private func wait(_ cluster: NodeCluster, _ path: String, until isThere: (String) -> Bool) async throws -> String {
        var last = ""
        let begun = ContinuousClock.now
        while ContinuousClock.now - begun < .seconds(30) {
            let answer = await NodeClient.ask(cluster.nodes[0].port, "GET", path)
            last = answer.map { "\($0.status) \(String(decoding: $0.body, as: UTF8.self))" } ?? "no answer"
            if isThere(last) { return last }
            await Task.yield()
        }
        throw NodeCluster.Failure(description: "\(path) never came to that: \(last)")
    }

    @Test("an etcd that answers reads and takes no writes is a problem in status, /ready, metrics and log")
    func noSpace() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        let deployment = #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}"#
        try await cluster.ask(0, "POST", "/configure", body: deployment)
        #expect(try await wait(cluster, "/metrics") { _ in true }.contains("holdfast_log_reachable 1\n"))
        #expect(try await problems(cluster).isEmpty)
        // The database is larger than this quota, so the next write raises the alarm.
        cluster.etcd.kill(0)
        try cluster.etcd.start(0, arguments: ["--quota-backend-bytes", "8192"])
        let ready = try await wait(cluster, "/ready?for=append") { $0.hasPrefix("503") && $0.contains("NOSPACE") }
        #expect(ready.contains(#""reason":"logUnavailable""#))
        // No other replica would be better off, so clients stay.
        try await wait(cluster, "/ready") { $0.hasPrefix("200") && $0.contains("NOSPACE") }
        // Reads still work.
        try await cluster.ask(0, "GET", "/state")
        #expect(try await wait(cluster, "/metrics") { _ in true }.contains("holdfast_log_reachable 0\n"))
        let problem = try #require(try await problems(cluster).first)
        #expect(problem.problem.hasPrefix("etcd is rejecting writes, so all changes fail"), "\(problem)")
        #expect(cluster.nodes[0].log.contains("etcd takes no writes"))

        // With a larger quota, the advised command ends the alarm.
        cluster.etcd.kill(0)
        try cluster.etcd.start(0)
        try await wait(cluster, "/ready") { $0.contains("NOSPACE") }
        try await follow(problem)
        try await wait(cluster, "/ready?for=append") { $0.hasPrefix("200") }
        // The size of the database is measured only from time to time.
        try await until { try await problems(cluster).isEmpty }
        try await cluster.ask(0, "POST", "/append?region=eu", body: #"{"key":"k","value":"v"}"#)
    }

    @Test(
        "a silent primary changes metrics even without automatic failover, and the advice leads back to two candidates"
    )
    func silentPrimary() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        let deployment = #"{"local":"us","regions":["us","eu"],"suspectAfterMs":1000}"#
        try await cluster.ask(0, "POST", "/configure", body: deployment)
        let metrics = try await wait(cluster, "/metrics") {
            $0.contains(#"holdfast_region_state{region="us",state="suspect"} 1"#)
        }
        #expect(metrics.contains(#"holdfast_region_state{region="us",state="healthy"} 0"#))
        #expect(metrics.contains(#"holdfast_acting_primary{region="us"} 1"#))
        #expect(metrics.contains(#"holdfast_awaits_readmission{region="us"} 0"#))

        // From here on, silence does not matter.
        try await cluster.ask(0, "POST", "/configure", body: #"{"suspectAfterMs":3600000}"#)
        for _ in 0..<2 {
            for region in ["us", "eu"] { try await cluster.ask(0, "POST", "/heartbeat?region=\(region)") }
        }
        try await cluster.ask(0, "POST", "/fail?region=us")
        let line = "Region 'eu' is now the primary, replacing 'us': epoch 2; missing writes: 0 queued, 0 dead letters; "
        #expect(cluster.nodes[0].log.contains(line + "decided by POST /fail from 127.0.0.1"))
        try await cluster.ask(0, "POST", "/heartbeat?region=us")
        try await wait(cluster, "/metrics") { $0.contains(#"holdfast_awaits_readmission{region="us"} 1"#) }
        // Under load, the queue of the old primary is never empty.
        let lines = (1...5).map { #"{"key":"k\#($0)","value":"v"}"# }.joined(separator: "\n")
        try await cluster.ask(0, "POST", "/append?region=us", body: lines)
        let grown = try await wait(cluster, "/metrics") { _ in true }
        #expect(grown.contains(#"holdfast_queue_growth{region="us"} 5"#), "\(grown)")
        let found = try await problems(cluster).first {
            $0.problem.hasPrefix("us is responding again after a failover")
        }
        let problem = try #require(found)
        #expect(problem.problem.contains("5 writes are still queued for it"), "\(problem)")
        try await follow(problem)
        let state = try await wait(cluster, "/state") { _ in true }
        #expect(state.contains(#""region":"us","role":"secondary","state":"healthy""#), "\(state)")
        #expect(try await wait(cluster, "/metrics") { _ in true }.contains(#"awaits_readmission{region="us"} 0"#))
    }
}
#endif
