#if Etcd
import Foundation
import Holdfast
import HoldfastHTTP
import HoldfastTesting
import TestSupport
import Testing

@Suite("Leases by HTTP", .serialized, .timeout(minutes: 5), .withServers, .integration(needs: "etcd"))
struct LeadRequestTests {
    @Test("a keeper works by HTTP, and a waiting request learns of a switchover") func http() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 2)
        try await cluster.ask(
            0,
            "POST",
            "/configure",
            body: #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000,"leaseMs":2000}"#
        )
        let keepers = (["us", "eu"] as [RegionID]).map { region in
            LeadKeeper(region: region) { request in
                let path =
                    "/lead?region=\(region)&process=\(request.process)"
                    + (request.drained.map { "&drained=\($0)" } ?? "")
                return try await cluster.ask(1, "POST", path).decode(Lease.self)
            }
        }
        let running = keepers.map { keeper in Task { try await keeper.run() } }
        #expect(try await keepers[0].write(waitMilliseconds: 60_000) { $0 } == 1)
        async let next = cluster.ask(1, "GET", "/lead?after=1")
        let moved = try await cluster.ask(0, "POST", "/switchover?region=eu&withinMs=30000")
        #expect(String(decoding: moved.body, as: UTF8.self).contains(#""closedMs":"#))
        #expect(String(decoding: try await next.body, as: UTF8.self) == #"{"actingPrimary":"eu","epoch":2}"# + "\n")
        #expect(await code { try await keepers[0].write { $0 } } == .notLeader)
        try await until { (try? await keepers[1].write { $0 }) == 2 }
        #expect(Set(try await cluster.digests()).count == 1)
        for task in running { task.cancel() }
    }

    @Test("a region's service works with replicas, also when the first one is away") func link() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 2)
        try await cluster.ask(0, "POST", "/configure", body: #"{"local":"us","regions":["us","eu"],"leaseMs":5000}"#)
        let directory = try TemporaryDirectory()
        let database = try RegionDatabase(directory.appending("us"))
        let link = HTTPLink(urls: cluster.nodes.compactMap { URL(string: "http://127.0.0.1:\($0.port)/link") })
        let service = RegionService("us", regions: ["us", "eu"], controller: link, outbox: database.outbox)
        let running = Task { try await service.run() }
        for request in ["a", "b"] {
            try await service.write(waitMilliseconds: 60_000) { _ in try await database.take(request) }
            try await until { try database.saved() == 0 }
            cluster.nodes[0].end(by: SIGKILL)
        }
        let entries = try [QueueEntry](jsonLines: try await cluster.ask(1, "GET", "/batches?region=eu").body)
        #expect(entries.map(\.write.request) == ["a", "b"])
        running.cancel()
        try await running.value
    }
}
#endif
