import Holdfast
import HoldfastTextFormats
import TestSupport
import Testing

@testable import HoldfastServerAPI
@testable import HoldfastServerCore

@Suite("The problems of a node", .throttled) struct ProblemTests {
    private func problems(_ node: LocalAPI) async throws -> [(text: String, isCommand: Bool)] {
        let overview = try JSON(parsing: Array(try await node.must("GET", "/overview").utf8))
        return try #require(JSONFields(json: overview)).required("problems", [JSONFields].self).map {
            (try $0.required("problem"), try $0.required("isCommand"))
        }
    }

    @Test("the status, the metrics and health() report the same problems") func shared() async throws {
        let node = try await LocalAPI()
        #expect(try await problems(node).isEmpty)
        try await node.must("POST", "/limits?region=eu", #"{"entries":5}"#)
        try await node.must("POST", "/append?region=eu", ToolStore.lines(1...4))
        try await node.must("POST", "/pause?region=eu&forMs=3600000")
        let found = try await problems(node)
        #expect(found.count == 2 && found[0].text.contains("is paused") && found[1].text.contains("80 %"), "\(found)")
        let active = try await node.must("GET", "/metrics").matches(of: /region="(\w+)",problem="(\w+)"} 1/)
        #expect(active.map { "\($0.output.1) \($0.output.2)" } == ["eu paused", "eu nearLimit"])
        #expect(try await node.target.health().regions.flatMap(\.problems) == [.paused, .nearLimit])
        await node.backend.close()
    }

    @Test("a certificate is a problem for its last two weeks, and only commands that run are offered") func server()
        async throws
    {
        var server = ServerState(address: "https://localhost:7001", version: "0")
        let now = SystemTime().wallMilliseconds / 1000
        server.certificates = ["soon.pem": now + 13 * 86_400, "later.pem": now + 15 * 86_400]
        for needsCredentials in [false, true] {
            server.needsCredentials = needsCredentials
            let node = try await LocalAPI(server)
            try await node.must("POST", "/pause?region=eu")
            let found = try await problems(node)
            #expect(
                found.map(\.isCommand) == [false, !needsCredentials] && found[0].text.contains("'soon.pem'"),
                "\(found)"
            )
            await node.backend.close()
        }
    }
}
