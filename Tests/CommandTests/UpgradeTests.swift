import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("An upgrade", .throttled) struct UpgradeTests {
    @Test("an upgrade of a store in the newest format does nothing, and names both versions") func nothing() throws {
        let store = try ToolStore()
        let plan = try store.run("upgrade", "--format", "table")
        #expect(plan.status == 0)
        #expect(plan.output.contains("1; this program's is 1"))
        #expect(plan.output.contains("nothing to do"))
        let done = try object(try store.run("upgrade", "--yes", "--format", "json").output)
        #expect(done?["format"] as? Int == 1)
        #expect(done?["newest"] as? Int == 1)
        #expect(done?["done"] as? Bool == true)
        #expect(try Tool.run(["upgrade", store.directory.appending("nope")]).status == 66)
        #expect(try store.run("append", "--region", "eu", input: ToolStore.lines(1...5)).status == 0)
    }

    @Test("an upgrade is refused while the store is open") func inUse() async throws {
        let store = try ToolStore()
        let controller = try await RegionFailoverController.open(at: store.path, options: .testing())
        #expect(try store.run("upgrade", "--wait", "0s").status == 75)
        await controller.close()
        #expect(try store.run("upgrade").status == 0)
    }
}
