import Foundation
import Holdfast
import HoldfastTesting
import HoldfastTextFormats
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastServerAPI
@testable import HoldfastServerCore
@testable import RaftApply

@Suite("The conditions and causes of commands", .throttled) struct ContextTests {
    private static let commands: [FailoverCommand] = [
        .heartbeat("us"), .pause("ap", reason: "", until: nil), .resume("ap", until: nil), .clearResync("ap"),
        .drain("ap", max: 1), .dropExcess("ap"), .setLimits("ap", QueueLimits(entriesMax: 1)), .setLease(1000),
        .setTotalLimits(TotalLimits(entriesMax: 9)), .setReplaySettings("ap", ReplaySettings(batchEntriesMax: 1)),
        .retryDead("ap", .all, below: .max), .dropDead("ap", .all, below: .max),
    ]

    /// Queues two writes for ap, and makes the first one a dead letter.
    private func park(in node: LocalAPI) async throws {
        try await node.must("POST", "/append?region=ap", #"[{"key":"k","value":"old"},{"key":"k","value":"new"}]"#)
        let queue = try await node.target.store.statistics(of: "ap").queue
        let entries = ParkedEntries(queue: queue, positions: 1...1, cause: .attempts, attempts: 1, reason: "refused")
        _ = try await node.target.perform(.park("ap", entries), adding: [])
    }

    @Test("a command checks its epoch in its own transaction") func stale() async throws {
        let node = try await LocalAPI()
        try await park(in: node)
        try await node.must("POST", "/fail?region=us&to=eu")
        let before = try await node.must("GET", "/state")
        for command in Self.commands {
            let guarded = command.with(FailoverCommand.Context(ifEpoch: 1))
            let error = await #expect(throws: HoldfastError.self) { try await node.target.perform(guarded, adding: []) }
            #expect(error?.code == .staleEpoch, "\(command)")
            #expect(try FailoverCommand.decode(kind: guarded.kind, guarded.encoded()) == guarded)
        }
        #expect(try await node.must("GET", "/state") == before)
        await node.backend.close()
    }

    @Test("a change of the configuration cannot remove a region that was added meanwhile") func concurrent()
        async throws
    {
        let node = try await LocalAPI()
        let change = try DeploymentChange(
            .object([("remove", ["ap"].json), ("force", true.json)]),
            changing: node.target.machine?.configuration
        )
        try await node.must("POST", "/configure", #"{"add":["sa"]}"#)
        await #expect(throws: HoldfastError.self) { try await change.perform(on: node.target, ifEpoch: nil) }
        #expect(try node.target.regions == ["us", "eu", "ap", "sa"])
        await node.backend.close()
    }

    /// Pairs of requests that change different fields of the same settings to a number, and the route that shows both.
    private static let pairs = [
        ("/limits?region=eu", "entries", "bytes", "/limits?region=eu"), ("/limits", "entries", "bytes", "/limits"),
        ("/replay?region=eu", "rate", "timeoutMs", "/replay?region=eu"),
        ("/configure", "historyCapacity", "detectorPauseAfterMs", "/configuration"),
    ]

    @Test("concurrent changes of different settings both take effect", arguments: pairs)
    func concurrentSettings(path: String, first: String, second: String, shown: String) async throws {
        let node = try await LocalAPI()
        for number in 5001...5020 {
            async let one = node.must("POST", path, #"{"\#(first)":\#(number)}"#)
            async let other = node.must("POST", path, #"{"\#(second)":\#(number)}"#)
            _ = try await (one, other)
            let text = await node.ask("GET", shown).text
            try #require(text.contains(#""\#(first)":\#(number)"#) && text.contains(#""\#(second)":\#(number)"#))
        }
        await node.backend.close()
    }

    @Test("a change of outdated settings is refused")
    func outdatedSettings() async throws {
        let node = try await LocalAPI()
        let change = FailoverCommand.setLimits("eu", QueueLimits(entriesMax: 2))
        let guarded = change.with(FailoverCommand.Context(ifSettings: .setLimits("eu", QueueLimits(entriesMax: 1))))
        await #expect(throws: HoldfastError.self) { try await node.target.perform(guarded, adding: []) }
        #expect(try await node.target.store.statistics(of: "eu").limits == .unlimited)
        #expect(try FailoverCommand.decode(kind: 60, guarded.encoded()) == guarded)
        await node.backend.close()
    }

    @Test("a pause that would end in the past is refused as a route and as a message") func pastPause() async throws {
        let node = try await LocalAPI()
        #expect(await node.ask("POST", "/pause?region=eu&untilMs=1").status == 400)
        #expect(await node.ask("POST", "/control", #"pause {"region":"eu","untilMs":1}"#).text.contains("in the past"))
        #expect(try await !node.target.store.statistics(of: "eu").isPaused)
        await node.backend.close()
    }

    @Test("the encoding of a context is fixed, and a context cannot contain another one") func bytes() throws {
        let context = FailoverCommand.Context(ifEpoch: 2, ifRegions: ["a"], cause: LeadCause(by: "b", reason: "c"))
        let command = FailoverCommand.heartbeat("d").with(context)
        #expect(command.kind == 44)
        #expect(command.encoded().suffix(8) == [1, 1, 0x62, 1, 0x63, 17, 1, 0x64])
        #expect(try FailoverCommand.decode(kind: 44, command.encoded()) == command)
        for inner in [command, .raiseVersion(9)] {
            #expect(throws: FormatError.self) { try FailoverCommand.decode(kind: 44, inner.with(context).encoded()) }
        }
    }

    @Test("a retry that fails after it has dropped replaced dead letters says so") func partialRetry() async throws {
        let node = try await LocalAPI()
        try await park(in: node)
        try await node.must("POST", "/append?region=ap", #"{"key":"other","value":"v"}"#)
        try await node.must("POST", "/remove?region=ap&position=3&park=true")
        let target = try node.target
        func perform(_ command: FailoverCommand) async throws(HoldfastError) -> FailoverOutcome {
            if case .retryChecked = command { throw HoldfastError(code: .full, message: "The disk is full.") }
            return try await target.perform(command, adding: [])
        }
        let error = await #expect(throws: HoldfastError.self) {
            try await GuardedRetry("ap", .all, .dropReplaced).run(target.store, perform: perform)
        }
        #expect(error?.code == .full && error?.message.hasSuffix("dropped before this error: 1.") == true)
        #expect(try await node.target.store.statistics(of: "ap").dead == 1)
        await node.backend.close()
    }

    @Test("a lease keeps all its fields when it is encoded and decoded") func lease() throws {
        let text =
            #"{"actingPrimary":"eu","epoch":2,"validMs":9,"againMs":1,"closing":3,"asksDrained":true,"backlog":4}"#
        let lease = try JSONDecoder().decode(Lease.self, from: Data(text.utf8))
        #expect(lease.backlog == 4)
        #expect(try JSONDecoder().decode(Lease.self, from: JSONEncoder().encode(lease)) == lease)
    }

    @Test("the socket refuses a stale retry unless it is forced") func retry()
        async throws
    {
        let node = try await LocalAPI()
        try await park(in: node)
        let target = try node.target
        let session = ControlSession(by: "a test") { target }
        let retry = ControlMessage("retry-dead", ["region": "ap", "all": true])
        #expect(try await session.respond(to: retry) { _ in }.members.optional("code") == "replaced")
        let forced = ControlMessage("retry-dead", ["region": "ap", "all": true, "force": true])
        #expect(try await session.respond(to: forced) { _ in }.members.optional("count") == 1)
        await node.backend.close()
    }
}
