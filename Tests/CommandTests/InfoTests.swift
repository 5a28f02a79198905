import Foundation
import TestSupport
import Testing

@Suite("holdfast info", .throttled) struct InfoTests {
    @Test("info shows the deployment's settings, in JSON with the names that simulate and the node read")
    func settings() throws {
        let store = try ToolStore()
        let object = try #require(
            try JSONSerialization.jsonObject(with: Data(try store.run("info").output.utf8)) as? [String: Any]
        )
        let configuration = try #require(object["configuration"] as? [String: Any])
        #expect(configuration["automaticFailover"] as? Bool == false)
        #expect(configuration["suspectAfterMs"] as? Int == 15_000)
        #expect(configuration["regions"] as? [String] == ["us", "eu", "ap"])
        let table = try store.run("info", "--format", "table").output
        #expect(table.contains(/automatic failover +off\n/))
        #expect(table.contains(/suspect after +15.0 s of silence\n/))
    }
}
