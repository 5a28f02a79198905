import TestSupport
import Testing

@testable import HoldfastServerAPI

@Suite("The status of a node", .throttled) struct StatusTests {
    @Test("the status and the metrics respond while a region is removed") func removal() async throws {
        let node = try await LocalAPI()
        try await withThrowingTaskGroup { group in
            group.addTask {
                for _ in 0..<100 {
                    try await node.must("POST", "/configure", #"{"add":["a1","a2","sa"]}"#)
                    try await node.must("POST", "/configure", #"{"remove":["a1","a2","sa"]}"#)
                }
            }
            for path in ["/status", "/metrics"] {
                group.addTask { while !Task.isCancelled { try #require(await node.ask("GET", path).status != 404) } }
            }
            try await group.next()
            group.cancelAll()
        }
        await node.backend.close()
    }
}
