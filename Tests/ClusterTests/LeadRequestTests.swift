#if Etcd
import EtcdSupport
import Foundation
import Holdfast
import TestSupport
import Testing

@Suite("Leases by HTTP, and a proxy that follows the lead", .serialized, .timeLimit(.minutes(5)))
struct LeadRequestTests {
    @Test("a keeper works by HTTP, and a waiting request learns of a switchover") func http() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 2)
        try await cluster.ask(
            0,
            "POST",
            "/configure",
            #"{"local":"us","regions":["us","eu"],"suspectAfterMs":3600000,"leaseMs":2000}"#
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

    /// It is among these suites because it needs the processors for itself.
    @Test("a service in three regions has each write once after planned moves") func moves() async throws {
        let words = [Tool.path("LeadWorker"), "--moves", "3", "--rate", "100"]
        let outcome = try await Tool.runBeside(words, program: Tool.source("Tests/LeadWorker/rounds.py").path)
        #expect(outcome.status == 0 && outcome.output.contains("3 planned moves"), "\(outcome.output)\(outcome.talk)")
    }

    @Test("nginx sends requests to each new primary") func nginx() async throws {
        let ports = try (0..<3).map { _ in "\(try LoopbackPort.free())" }
        let outcome = try await Tool.runBeside([Tool.path()] + ports, program: Tool.source("Examples/Nginx/run").path)
        #expect(
            outcome.lines == ["us", "eu", "us"].map { "requests reach \($0)" } && outcome.status == 0,
            "\(outcome.talk)"
        )
    }
}
#endif
