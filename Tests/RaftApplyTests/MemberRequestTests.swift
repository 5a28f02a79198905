import Foundation
import Holdfast
import HoldfastTextFormats
import RaftApply
import TestSupport
import Testing

@Suite("The control socket's requests for replicas", .throttled) struct MemberRequestTests {
    private static let create = #"create {"local":"us","regions":["us","eu"],"entriesMax":5}"#

    @discardableResult
    private static func ask(_ request: String, _ target: any ControlTarget) async throws -> JSONFields {
        let message = try ControlMessage(decoding: ArraySlice(request.utf8))
        return try await ControlSession(by: "a test") { target }.respond(to: message) { _ in }.members
    }

    private static func refusal(_ request: String, _ target: any ControlTarget) async -> HoldfastError.Code? {
        await #expect(throws: HoldfastError.self) { try await ask(request, target) }?.code
    }

    @Test("one of several members creates the deployment, and no repetition undoes a change") func create() async throws
    {
        let plugs = try await Plugs(configuration: nil)
        let targets = (0..<3).map { ReplicatedController(plugs[$0]).target }
        let calls = targets.map { target in Task { try await Self.ask(Self.create, target) } }
        var creations = 0
        for call in calls where try await call.value.required("created") { creations += 1 }
        #expect(creations == 1)
        let controller = ReplicatedController(plugs[0])
        #expect(try await controller.statistics().map(\.limits.entriesMax) == [5, 5])

        try await Self.ask(#"configure {"add":["ap"],"entriesMax":9}"#, targets[0])
        try await plugs.stop(2)
        try await plugs.wipe(2)
        try await plugs.start(2)
        for member in [2, 1, 0] {
            let response = try await Self.ask(Self.create, ReplicatedController(plugs[member]).target)
            #expect(response.json.line == #"{"created":false}"#)
        }
        #expect(try await controller.statistics().map(\.limits.entriesMax) == [9, 9, 9])
        #expect(await Self.refusal(#"create {"local":"us","regions":["eu"]}"#, targets[0]) == .invalidConfiguration)
        #expect(await Self.refusal("create {}", targets[0]) == .malformedRequest)
        await plugs.end()
    }

    @Test("a forgotten member is no longer listed, and does not hold up an upgrade") func forget() async throws {
        let plugs = try await Plugs(configuration: nil)
        let target = ReplicatedController(plugs[0]).target
        func members() async throws -> [String] { try await Self.ask("member {}", target).required("members") }
        try await until { try await members() == ["m0", "m1", "m2"] }
        try await plugs.stop(2)
        // The member's last report may still be on its way.
        try await until {
            try await Self.ask(#"forget {"member":"m2"}"#, target)
            try await Self.ask("look {}", target)
            return try await members() == ["m0", "m1"]
        }
        #expect(try await Self.ask(#"forget {"member":"m9"}"#, target).optional("warning", String.self) != nil)
        #expect(await Self.refusal(#"forget {"member":""}"#, target) == .malformedRequest)

        try await Self.ask("raise-version {}", target)
        #expect(try await Self.ask("member {}", target).required("commandVersion") == FailoverCommand.versionMax)
        try await until {
            let status = try await Self.ask("member {}", target)
            let (position, digest) = try await plugs[1].replica.stateMachine.digest()
            return try status.required("applied") == position.index && status.required("digest") == digest
        }
        await plugs.end()
    }

    @Test("after a restart, the upgrade waits for a member that was known before") func absent() async throws {
        let plugs = try await HostedPlugs(count: 0)
        for member in 0..<3 { try await plugs.start(member) }
        func known() -> String? { try? String(contentsOfFile: plugs.path(0) + "/holdfast-members", encoding: .utf8) }
        var older = MemberReport(member: "older", syncedIndex: 0)
        older.version = FailoverCommand.versionMin
        try await plugs[0].replica.engine.report(older)
        try await ReplicatedController(plugs[0]).configure(Replicas.configuration)
        try await until { known() == "m1\nm2\nolder\n" }
        await plugs.end()
        for member in 0..<2 { try await plugs.open(member, repeats: false) }
        for member in 0..<2 { plugs.connect(member) }
        let target = ReplicatedController(plugs[0]).target
        func notices() async throws -> [String] { try await Self.ask("health {}", target).optional("notices") ?? [] }
        try await until { try await notices().first?.hasSuffix(" on m2, older") == true }
        try await until { (try? await Self.ask(#"forget {"member":"m2"}"#, target)) != nil }
        try await until { known() == "m1\nolder\n" }
        #expect(plugs[0].replica.stateMachine.version == FailoverCommand.versionMin)
        #expect(await Self.refusal(#"raise-version {"members":3}"#, target) == .illegalTransition)
        try await Self.ask("raise-version {}", target)
        #expect(plugs[0].replica.stateMachine.version == FailoverCommand.versionMax)
        #expect(try await notices() == [])
        await plugs.end()
    }

    @Test("a local store has its deployment and the newest version, but no members") func local() async throws {
        let deployment = try await Deployment(["us", "ap"])
        let target = LocalQueues(deployment.controller)
        #expect(try await Self.ask(Self.create, target).json.line == #"{"created":false}"#)
        #expect(try await Self.ask("member {}", target).json.line == #"{"leading":true,"members":[]}"#)
        try await Self.ask("raise-version {}", target)
        #expect(await Self.refusal(#"forget {"member":"m2"}"#, target) == .notFound)
        await deployment.controller.close()
    }
}
