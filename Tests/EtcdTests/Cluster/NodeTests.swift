#if Etcd
import FoundationEssentials
import Glibc
@testable import HoldfastNode
import HoldfastPlatform
import HoldfastServerAPI
import HoldfastServerCore
import HoldfastTesting
import RegionFailover
import TestSupport
import Testing
import HoldfastProcess

@Suite("A replica as a process", .serialized, .timeout(minutes: 10), .withServers, .integration(needs: "etcd"))
struct NodeTests {
    private static let deployment = #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000}"#

    private static func line(_ sequence: Int) -> String {
        #"{"origin":"us","incarnation":1,"sequence":\#(sequence),"key":"k","value":"v\#(sequence)"}"#
    }

    private static func lines(_ sequences: ClosedRange<Int>) -> String {
        sequences.map(line).joined(separator: "\n")
    }

    private func queue(_ cluster: NodeCluster, _ node: Int = 0) async throws -> StateReply.Queue {
        let state = try await cluster.ask(node, "GET", "/state").decode(StateReply.self)
        return try #require(state.regions.first { $0.region.region == "eu" })
    }

    @Test("any replica queues writes without an identity, each as a new one, also after a restart")
    func unnumbered() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 2)
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        let body = #"{"key":"k","value":"a"}{"key":"k","kind":"delete"}"#
        for round in 0..<3 {
            for node in 0..<2 {
                let answer = try await cluster.ask(node, "POST", "/append?region=eu", body: body)
                #expect(try answer.decode([AppendReply].self).first?.accepted == 2)
            }
            guard round == 1 else { continue }
            cluster.nodes[1].end(by: SIGKILL)
            try cluster.nodes[1].start()
            try await cluster.waitUntilReady()
        }
        #expect(try await queue(cluster).next == 13)
        let mixed = await NodeClient.ask(cluster.nodes[0].port, "POST", "/append?region=eu", body: body + Self.line(1))
        #expect(mixed?.status == 400)
    }

    @Test("the HTTP API answers with the field names that the guide documents") func names() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        func text(_ method: String, _ path: String, _ body: String = "") async throws -> String {
            String(decoding: try await cluster.ask(0, method, path, body: body).body, as: UTF8.self)
        }
        let configured = try await text("POST", "/configure", Self.deployment)
        #expect(configured == #"{"epoch":1,"actingPrimary":"us","events":[]}"# + "\n")
        let appended = try await text("POST", "/append?region=eu", Self.line(1))
        #expect(appended == #"[{"region":"eu","accepted":1,"first":1,"duplicates":[],"dropped":0}]"# + "\n")
        let state = try await text("GET", "/state").replacing(/"index":[0-9]+/, with: #""index":0"#)
        #expect(
            state
                == #"{"member":"r0","index":0,"epoch":1,"actingPrimary":"us","regions":[{"region":"eu","#
                + #""role":"secondary","state":"healthy","head":1,"next":2,"entries":1,"accepted":1,"acknowledged":0,"#
                + #""drained":0,"dropped":0,"dead":0,"lost":0,"isPaused":false},{"region":"us","role":"primary","#
                + #""state":"healthy","head":1,"next":1,"entries":0,"accepted":0,"acknowledged":0,"drained":0,"#
                + #""dropped":0,"dead":0,"lost":0,"isPaused":false}],"configuration":{"local":"us","regions":["us","eu"],"#
                + #""tiers":[],"suspectAfterMs":3600000,"historyCapacity":256,"detectorPauseAfterMs":null,"#
                + #""automaticFailover":false}}"# + "\n"
        )
        let entry = try await text("GET", "/batches?region=eu").replacing(/Ms":[0-9]+/, with: #"Ms":0"#)
        #expect(
            entry
                == #"{"region":"eu","position":1,"origin":"us","incarnation":1,"sequence":1,"kind":"put","key":"k","#
                + #""valueBase64":"djE=","enqueuedAtMs":0}"# + "\n"
        )
        let acknowledged = try await text("POST", "/acknowledge?region=eu&through=1")
        #expect(acknowledged == #"{"region":"eu","acknowledged":1,"remaining":0}"# + "\n")
        #expect(try await text("GET", "/metrics").contains("holdfast_acknowledged_writes_total{region=\"eu\"} 1\n"))
        let failed = try await text("POST", "/fail?region=us").replacing(/Ms":[0-9]+/, with: #"Ms":0"#)
        #expect(failed.hasPrefix(#"{"epoch":2,"actingPrimary":"eu","events":[{"event":"#))
    }

    @Test("a configuration request changes only the settings that it names") func settings() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        try await cluster.ask(
            0,
            "POST",
            "/configure",
            body:
                #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000,"automaticFailover":true,"entriesMax":5,"#
                + #""detectorPauseAfterMs":9000}"#
        )
        try await cluster.ask(0, "POST", "/configure", body: #"{"regions":["us","eu","ap"],"bytesMax":1000000}"#)
        let settings = try await cluster.ask(0, "GET", "/configuration")
        #expect(
            String(decoding: settings.body, as: UTF8.self)
                == #"{"local":"us","regions":["us","eu","ap"],"tiers":[],"suspectAfterMs":3600000,"historyCapacity":256,"#
                + #""detectorPauseAfterMs":9000,"automaticFailover":true}"# + "\n"
        )
        let port = cluster.nodes[0].port
        #expect(await NodeClient.ask(port, "POST", "/append?region=eu", body: Self.lines(1...6))?.code == "full")
        // Sending the answer back as a request changes nothing.
        let again = try await cluster.ask(0, "POST", "/configure", body: String(decoding: settings.body, as: UTF8.self))
        #expect(String(decoding: again.body, as: UTF8.self).contains(#""events":[]"#))
        let metrics = try await cluster.ask(0, "GET", "/metrics")
        #expect(String(decoding: metrics.body, as: UTF8.self).contains("holdfast_automatic_failover 1\n"))
    }

    @Test("the HTTP API refuses invalid requests with the right status, and changes nothing")
    func badRequests() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        let port = cluster.nodes[0].port
        #expect(await NodeClient.ask(port, "POST", "/append?region=eu", body: Self.line(1))?.code == "notConfigured")
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        for (method, path, body, status) in [
            ("GET", "/nothing", "", 400), ("POST", "/append", Self.line(1), 400),
            ("POST", "/append?region=eu", "{}", 400),
            ("POST", "/append?region=eu", #"{"origin":"us","incarnation":1,"sequence":1,"key":"k"}"#, 400),
            ("POST", "/append?region=xx", Self.line(1), 404), ("POST", "/acknowledge?region=eu", "", 400),
            ("POST", "/acknowledge?region=eu&through=9", "", 400), ("POST", "/fail?region=us&epoch=7", "", 409),
            ("GET", "/state?consistency=soon", "", 400), ("GET", "/snapshots/..", "", 400),
            ("GET", "/snapshots/%2e%2e%2freplica%2fCURRENT", "", 404), ("POST", "/configure", "{]", 400),
        ] {
            let answer = await NodeClient.ask(port, method, path, body: body)
            #expect(answer?.status == status, "\(method) \(path) \(body)")
        }
        #expect(try await queue(cluster).next == 1)
    }

    @Test("a replica stops if etcd was restored from an older state, even if the log has grown, and keeps its data")
    func wentBack() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 2)
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        try await cluster.ask(0, "POST", "/append?region=eu", body: Self.lines(1...10))
        cluster.etcd.stop(0)
        try cluster.etcd.saveData()
        try cluster.etcd.start(0)
        try await cluster.etcd.waitUntilHealthy()
        try await cluster.waitUntilReady()
        try await cluster.ask(1, "POST", "/append?region=eu", body: Self.lines(11...20))
        for node in cluster.nodes.indices { _ = try await queue(cluster, node) }
        for node in cluster.nodes { node.end(by: SIGTERM) }
        cluster.etcd.stop(0)
        try cluster.etcd.restoreData()
        try cluster.etcd.start(0)
        try await cluster.etcd.waitUntilHealthy()
        let (lost, other) = (cluster.nodes[0], cluster.nodes[1])
        try lost.start()
        #expect(lost.ended() == .exited(1))
        #expect(lost.log.contains("logWentBack"))
        // A replica that lacks the lost commands cannot know of them, but the report of the other one stops it.
        try other.wipe()
        try other.start()
        #expect(other.ended() == .exited(1))
        #expect(other.log.contains("These replicas still have them: '\(lost.name)'"))
        try await cluster.etcd.control(["del", "holdfast/member/\(lost.name)"])
        try other.start()
        try await cluster.waitUntilReady([1])
        #expect(try await queue(cluster, 1).next == 11)
        for sequence in 101...140 { try await cluster.ask(1, "POST", "/append?region=eu", body: Self.line(sequence)) }
        try lost.start()
        #expect(lost.ended() == .exited(1))
        #expect(lost.log.contains("logConflict") || lost.log.contains("has none there"))
        #expect(other.ended() == .exited(1))
    }

    @Test("a replica without its directory takes a snapshot from another one, even if the log keeps few entries")
    func wiped() async throws {
        let cluster = try await NodeCluster(members: 1, ["--retain-entries", "8", "--retain-bytes", "4000"])
        try await cluster.ask(0, "POST", "/configure", body: Self.deployment)
        for batch in 0..<20 {
            try await cluster.ask(
                batch % 3,
                "POST",
                "/append?region=eu",
                body: Self.lines((batch * 20 + 1)...(batch * 20 + 20))
            )
        }
        cluster.nodes[2].end(by: SIGKILL)
        try cluster.nodes[2].wipe()
        try await cluster.ask(0, "POST", "/snapshot")
        for batch in 20..<40 {
            try await cluster.ask(
                batch % 2,
                "POST",
                "/append?region=eu",
                body: Self.lines((batch * 20 + 1)...(batch * 20 + 20))
            )
        }
        try await cluster.ask(1, "POST", "/snapshot")
        try cluster.nodes[2].start()
        try await cluster.waitUntilReady()
        #expect(try await queue(cluster, 2).next == 801)
        #expect(Set(try await cluster.digests()).count == 1)
    }

    @Test("replicas post a region's queue to its HTTP receiver, in order and from one member at a time")
    func sends() async throws {
        let received = Lock<[UInt64]>([])
        let port = try LoopbackPort.free()
        let server = try APIServer(address: ListenAddress("127.0.0.1:\(port)")) { request in
            let lines = request.body.split(separator: UInt8(ascii: "\n"))
            let entries = lines.compactMap { try? JSONDecoder().decode(EntryReply.self, from: Data($0)) }
            guard entries.count == lines.count else { return APIResponse(status: 400) }
            received.withLock { $0 += entries.map(\.position) }
            return APIResponse(status: 200)
        }
        let serving = Task { try await server.run() }
        defer { serving.cancel() }
        let cluster = try await NodeCluster(members: 1, ["--region", "eu=http://127.0.0.1:\(port)/writes"])
        let deployment = #"{"local":"us","regions":["us","eu","ap"],"suspectAfterMs":3600000}"#
        try await cluster.ask(0, "POST", "/configure", body: deployment)
        for batch in 0..<4 {
            try await cluster.ask(
                batch % 3,
                "POST",
                "/append?region=eu",
                body: Self.lines((batch * 50 + 1)...(batch * 50 + 50))
            )
            if batch < 2 {
                // Whichever replica leads, another one continues.
                cluster.nodes[batch].end(by: SIGKILL)
                try cluster.nodes[batch].start()
                try await cluster.waitUntilReady()
            }
        }
        try await until { try await queue(cluster).entries == 0 }
        var firsts: [UInt64] = []
        for position in received.withLock({ $0 }) where !firsts.contains(position) { firsts.append(position) }
        #expect(firsts == Array(1...200))
        // The warning about missing URLs names the secondary, but not the primary.
        #expect(cluster.nodes.contains { $0.log.contains("holdfast.regions=ap") })
        #expect(!cluster.nodes.contains { $0.log.contains("holdfast.regions=ap, us") })
    }
}
#endif
