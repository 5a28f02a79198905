#if Etcd
import TestSupport
import Foundation
@testable import HoldfastNode
import RegionFailover
import Testing

@Suite("A failover by HTTP", .serialized, .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct FailoverRequestTests {
    private struct Plan: Decodable {
        struct Region: Decodable {
            var region: String
            var entries: UInt64
        }
        var successor: String?
        var regions: [Region]
        var next: String?
    }

    private struct Refused: Decodable {
        struct Content: Decodable { var next: String }
        var error: Content
    }

    /// The path and the parameters of a command of curl.
    private func request(_ command: String, _ cluster: NodeCluster) throws -> String {
        let start = "curl -d '' 'http://127.0.0.1:\(cluster.nodes[0].port)"
        try #require(command.hasPrefix(start) && command.hasSuffix("'"), "\(command)")
        return String(command.dropFirst(start.count).dropLast())
    }

    @Test("if no region can lead, the refusal has the request that changes that") func silent() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 1)
        let port = cluster.nodes[0].port
        try await cluster.ask(
            0,
            "POST",
            "/configure",
            body: #"{"local":"us","regions":["us","ap"],"suspectAfterMs":500}"#
        )
        try await cluster.ask(0, "POST", "/append?region=ap", body: #"{"key":"a","value":"b"}"#)
        var plan = try await cluster.ask(0, "GET", "/plan").decode(Plan.self)
        while plan.successor != nil { plan = try await cluster.ask(0, "GET", "/plan").decode(Plan.self) }
        #expect(plan.regions.map(\.region) == ["ap", "us"] && plan.regions.map(\.entries) == [1, 0])
        let refused = try #require(await NodeClient.ask(port, "POST", "/fail?region=us"))
        #expect(refused.status == 409 && refused.code == "noSecondaryAvailable")
        let next = try refused.decode(Refused.self).error.next
        #expect(try next == plan.next && request(next, cluster) == "/heartbeat?region=ap")
        // On a slow machine, the region may be suspected again before the failover.
        while await NodeClient.ask(port, "POST", "/fail?region=us&epoch=1")?.status == 409 {
            try await cluster.ask(0, "POST", try request(next, cluster))
        }
        #expect(try await cluster.ask(0, "GET", "/state").decode(StateReply.self).actingPrimary.region == "ap")
    }
}
#endif
