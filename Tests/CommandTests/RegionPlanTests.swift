import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("The plan of a failover", .throttled) struct RegionPlanTests {
    private func rows(_ plan: [String: Any]) throws -> [[String: Any]] {
        try #require(plan["regions"] as? [[String: Any]])
    }

    @Test("region plan lists the regions in the order of choice, and its last line carries out the plan")
    func plan() throws {
        let store = try ToolStore("--suspect-after-ms", "1")
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...50))
        let plan = try #require(try object(try store.run("region plan").output))
        #expect(plan["successor"] as? String == "ap" && plan["actingPrimary"] as? String == "us")
        #expect(try rows(plan).map { $0["region"] as? String } == ["ap", "eu", "us"])
        #expect(try rows(plan).map { $0["entries"] as? Int } == [0, 50, 0])
        #expect(try rows(plan).map { $0["choice"] as? Int } == [1, 2, nil])
        #expect(try rows(plan).map { $0["isBehind"] as? Bool } == [false, true, false])

        let table = try store.run("region plan", "--format", "table").lines
        #expect(table.count == 6, "\(table)")
        let next = try #require(table.last)
        #expect(next == plan["next"] as? String)
        let done = try Tool.run(next.split(separator: " ").dropFirst().map(String.init) + ["--format", "json"])
        let result = try #require(try object(done.output), "\(done.errorOutput)")
        #expect(result["promoted"] as? String == "ap")
        #expect((result["missing"] as? [String: Any])?["entries"] as? Int == 0)
    }

    @Test("if no region can lead, the plan names the command that lets a silent one lead") func silent() async throws {
        let store = try ToolStore("--suspect-after-ms", "1", "--tiers", "us,ap")
        let controller = try await RegionFailoverController.open(at: store.path, options: .testing())
        while controller.statuses.contains(where: { $0.state == .healthy }) { try await controller.tick() }
        await controller.close()
        let refused = try store.run("region fail", "us")
        #expect(
            refused.status == 1 && refused.errorOutput.contains("holdfast region plan \(store.path)"),
            "\(refused.errorOutput)"
        )
        let next = try #require(try store.run("region plan", "--format", "table").lines.last)
        #expect(next == "holdfast region heartbeat \(store.path) --region ap")
        #expect(try store.run("region fail", "us", "--to", "eu").status == 1)
        #expect(try store.run("region fail", "us", "--force").status == 64)
        let forced = try store.run("region fail", "us", "--to", "eu", "--force")
        #expect(try object(forced.output)?["promoted"] as? String == "eu", "\(forced.errorOutput)")
    }

    @Test("init can name the first primary, if the service runs in another region") func firstPrimary() throws {
        let store = try ToolStore("--primary", "eu")
        #expect(try object(try store.run("region plan").output)?["actingPrimary"] as? String == "eu")
        #expect(try ToolStore().run("region plan").output.contains(#""actingPrimary":"us""#))
        let unknown = try Tool.run(["init", store.path + "-2", "--local", "us", "--regions", "us", "--primary", "eu"])
        #expect(unknown.status == 64 && unknown.errorOutput.contains("first primary 'eu'"), "\(unknown.errorOutput)")
    }
}
