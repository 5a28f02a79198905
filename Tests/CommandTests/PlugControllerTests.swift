import Foundation
import Holdfast
import RaftApply
import TestSupport
import Testing

@Suite("The calls of a local controller on a plug", .throttled) struct PlugControllerTests {
    @Test("a batch is repeated until it is acknowledged, and its region has one consumer") func batches() async throws {
        try await SingleMember.run { member in
            try await member.configure()
            let controller = ReplicatedController(member.plug)
            for key in ["a", "b", "c"] { try await controller.append(key: key, value: "v", to: ["us", "eu"]) }
            var seen: [String] = []
            for try await batch in controller.batches(for: "eu", entriesMax: 2) {
                seen.append("\(batch.entries.map(\.write.keyText).joined())\(batch.attempt)")
                var second = controller.batches(for: "eu").makeAsyncIterator()
                let refusal = await #expect(throws: HoldfastError.self) { _ = try await second.next() }
                #expect(refusal?.code == .replayerActive)
                guard seen.count > 1 else { continue }
                let before = member.plug.replica.stateMachine.applied.index
                try await batch.acknowledge()
                #expect(member.plug.replica.stateMachine.applied.index > before)
            }
            #expect(seen == ["ab1", "ab2", "c1"])
            #expect(try await controller.statistics().map(\.entries) == [0, 3])
        }
    }

    @Test("the health says whether the member is configured, and whether it has stopped") func health() async throws {
        try await SingleMember.run { member in
            let controller = ReplicatedController(member.plug)
            #expect(await controller.health().failure?.code == .notConfigured)
            try await member.configure()
            try await controller.append(key: "k", value: Data([1]), to: ["eu"])
            let health = await controller.health()
            #expect(health.canServe && health.actingPrimary == "us" && health.regions.map(\.entries) == [1, 0])

            member.commitForeignEntry()
            try await poll { member.plug.replica.stateMachine.failure != nil }
            #expect(await controller.health().failure?.code == .unknownCommand)
        }
    }
}
