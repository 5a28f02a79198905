import Holdfast
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("Write-ahead replication on replicas", .timeout(minutes: 20), .throttled) struct ReplicaWALTests {
    @Test("each command of version 4 survives its encoding") func encoded() throws {
        let (base, head) = (WALPosition(index: 1, tag: 2), WALPosition(index: 3, tag: 4))
        let cursor = DatabaseCursor(deployment: 5, log: 6, position: head)
        let frames = LogFrame.build([Replicas.write(1)], enqueuedAt: Timestamp(milliseconds: 7), level: 1)
        let steps: [WALCommand] = [
            .start(nonce: 8), .reset(ifLog: nil, nonce: 9), .reset(ifLog: 10, nonce: 11), .skip("a"),
            .append(.init(region: "a", log: 12, base: base, head: head, fence: 13, raisesFence: true), frames),
            .claimed("a", log: 14, cursor),
            .report("a", .init(log: 15, cursor: cursor, matchesLog: false, through: nil)),
            .report("a", .init(log: 16, cursor: cursor, matchesLog: true, through: .init(queue: 17, position: 18))),
        ]
        for command in steps.map(FailoverCommand.wal) + [.appendFromOutbox(["a", "b"], frames)] {
            #expect(try FailoverCommand.decode(kind: command.kind, command.encoded()) == command)
        }
    }

    @Test("the log survives a restart of a replica and a restored primary, and all replicas agree", .needsPython)
    func replicated() async throws {
        let replicas = try await Replicas(MemoryLog())
        let controllers = replicas.replicas.map { ReplicatedController($0) }
        try await controllers[0].configure(Replicas.configuration)
        // The replay needs the deployment on its own replica.
        _ = try await controllers[1].machine()
        let regions = try zip(Replicas.regions, [0, 1, 1]).map { name, number in
            try WALRegion(name, at: replicas.directory.appending(name.rawValue)) {
                await controllers[number].answer($0, from: .anybody)
            }
        }
        let sinks = Dictionary(uniqueKeysWithValues: regions.map { ($0.name, $0 as any ReplayTarget) })
        let running =
            regions.map { region in Task { try await region.database.run() } }
            + [Task { try await ReplayService(controllers[1], sinks: sinks).run() }]
        try await regions[0].write("a")
        await replicas.stop("r2")
        try await regions[0].expectSoon { try await controllers[0].statistics().allSatisfy { $0.entries == 0 } }
        try await regions[0].restore()
        try await regions[1].write("b")
        try await replicas.start("r2")
        try await regions[0].restore(try regions[1].backup())
        try await regions[0].expectSoon {
            try await controllers[0].statistics().allSatisfy { $0.entries == 0 && !$0.needsResync }
        }
        #expect(try regions.map { try $0.items } == Array(repeating: ["a=1", "b=1"], count: 3))
        #expect(try await replicas.haveOneState)
        for task in running { task.cancel() }
        for task in running { try await task.value }
        await replicas.stopAll()
    }
}
