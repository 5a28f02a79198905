#if Etcd
import Foundation
import TestSupport
import Testing

@Suite(
    "The tool on the directory of a replica",
    .serialized,
    .timeout(minutes: 5),
    .withServers,
    .integration(needs: "etcd")
) struct SocketTests {
    @Test("each change goes through the log, and the next subcommand sees it") func subcommands() async throws {
        let cluster = try await NodeCluster(members: 1, replicas: 2)
        try await cluster.ask(
            0,
            "POST",
            "/configure",
            body: #"{"local":"us","regions":["us","eu","ap"],"suspectAfterMs":3600000}"#
        )
        let path = cluster.nodes[1].path
        @discardableResult func run(_ command: String, input: String? = nil, status: Int32 = 0) async throws -> String {
            let words = command.split(separator: " ").map { $0 == "R1" ? path : String($0) }
            let outcome = try await beside { try Tool.run(words + ["--format", "jsonl"], input: input) }
            #expect(outcome.status == status, "\(command): \(outcome.errorOutput)")
            return outcome.output
        }
        try await run("append R1 --region eu --region ap", input: ToolStore.lines(1...9))
        try await run("append R1 --region eu", input: #"{"key":"new","value":"v"}"#)
        #expect(try await run("region pause R1 ap --reason moved").contains(#""pauseReason":"moved""#))
        #expect(try await run("region status R1 ap").contains(#""paused":true"#))
        try await run("ack R1 --region eu --through 2")
        #expect(try await run("drain R1 --region eu --limit 3").count { $0 == "\n" } == 3)
        try await run("region limits R1 ap --entries 4 --overflow dropOldest --yes")
        try await run("replay R1 --region eu --once --exec cat")
        try await run("clock accept R1", status: 1)
        #expect(try await run("region fail R1 us --to ap --force --if-epoch 1").contains(#""promoted":"ap""#))
        let state = String(decoding: try await cluster.ask(0, "GET", "/state").body, as: UTF8.self)
        #expect(state.contains(#""epoch":2,"actingPrimary":"ap""#), "\(state)")
        #expect(state.contains(#""entries":0,"accepted":10,"acknowledged":7,"drained":3"#), "\(state)")
        #expect(state.contains(#""entries":4,"accepted":9,"acknowledged":0,"drained":0,"dropped":5"#), "\(state)")
        #expect(Set(try await cluster.digests()).count == 1)
    }
}
#endif
