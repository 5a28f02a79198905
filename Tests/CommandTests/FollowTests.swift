import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("holdfast region follow, and the processes around it", .timeout(minutes: 5), .throttled) struct FollowTests {
    @Test("a background process of --exec outlives the tool, and can still log", arguments: [true, false])
    func background(follows: Bool) async throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...1))
        let (go, status) = (store.directory.appending("go"), store.directory.appending("status"))
        try #require(unsafe mkfifo(go, 0o600) == 0)
        let command = "cat; (sh -c 'read word <\(go); echo logged >&2'; echo $? >\(status)) &"
        let outcome =
            follows
            ? try store.run("region follow", "--limit", "1", "--exec", command)
            : try store.run("replay", "--region", "eu", "--once", "--exec", command)
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        try await beside { try FileHandle(forWritingTo: URL(fileURLWithPath: go)).write(contentsOf: Data("go\n".utf8)) }
        try await poll { FileManager.default.contents(atPath: status)?.isEmpty == false }
        #expect(try String(contentsOfFile: status, encoding: .utf8) == "0\n")
    }

    @Test("it says when the service has stopped, and when it is back") func stale() async throws {
        let store = try ToolStore()
        let service = try Service(opening: store.path)
        let follow = try RunningTool(["region", "follow", store.path])
        try await poll { follow.output.contains("epoch 1") }
        // The tool learns of this change from the service, so it has been connected afterwards.
        try store.run("region fail", "us")
        try await poll { follow.output.contains("epoch 2") }
        #expect(follow.errors == "")
        service.kill()
        try await poll { follow.errors.contains("in epoch 2, may be stale") }
        let next = try Service(opening: store.path)
        try await poll { follow.errors.contains("The service is responding again") }
        #expect(try next.close())
    }
}
