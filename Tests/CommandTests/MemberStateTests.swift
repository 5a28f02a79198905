import Foundation
import Holdfast
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("The tool on the directory of a plug", .throttled) struct MemberStateTests {
    /// The exit code of `doctor`, and its verdict on the member.
    private func diagnosis(_ member: SingleMember) async throws -> (status: Int32, verdict: String?) {
        let outcome = try await member.tool("doctor", "--format", "jsonl")
        let rows = try outcome.lines.compactMap { try object($0) as? [String: String] }
        return (outcome.status, rows.first { $0["check"] == "member" }?["verdict"])
    }

    private func metrics(_ member: SingleMember) async throws -> [String] {
        try await member.tool("info", "--format", "prometheus").lines
    }

    @Test("doctor fails for a member that has stopped, whether it runs or not, until it is opened again")
    func stopped() async throws {
        try await SingleMember.run { member in
            try await member.configure()
            #expect(try await diagnosis(member) == (0, "ok"))
            #expect(try await metrics(member).contains("holdfast_replica_stopped 0"))

            member.commitForeignEntry()
            try await poll { member.plug.replica.stateMachine.failure != nil }
            #expect(try await diagnosis(member) == (1, "fail"))
            #expect(try await metrics(member).contains("holdfast_replica_stopped 1"))
            await member.plug.close()
            #expect(try await diagnosis(member) == (1, "fail"))
            #expect(try await member.tool("doctor").output.contains("is not one of Holdfast's"))

            try await FailoverStateMachine.open(at: member.store.path, cluster: [1]).close()
            #expect(try await diagnosis(member) == (0, "ok"))
        }
    }

    @Test("doctor fails for a member that has ignored a restore") func ignoredRestore() async throws {
        let directory = try TemporaryDirectory()
        try await SingleMember.run { member in
            try await member.configure()
            let backup = directory.appending("backup")
            try await beside { try member.plug.snapshot(to: backup) }
            try member.put("k", to: "eu")
            try await beside { try member.plug.restore(from: backup) }
            let outcome = try await member.tool("doctor")
            #expect(outcome.status == 1 && outcome.output.contains("a-restore-was-ignored"))
            #expect(try await metrics(member).contains("holdfast_restore_ignored 1"))
        }
    }

    @Test("doctor warns until the command version is raised") func version() async throws {
        try await SingleMember.run { member in
            var older = MemberReport(member: "older", syncedIndex: 0)
            older.version = FailoverCommand.versionMin
            try await member.plug.replica.engine.report(older)
            try await member.configure()
            let before = try await member.tool("doctor")
            #expect(before.status == 0 && before.output.contains("command version"))
            try await member.plug.replica.engine.forget(member: "older")
            try await ReplicatedController(member.plug).raiseVersion(members: 1)
            #expect(try await !member.tool("doctor").output.contains("command version"))
        }
    }

    @Test("doctor warns of a member whose engine commits nothing") func noQuorum() async throws {
        try await SingleMember.run { member in
            try await member.configure()
            member.plug.connect { _ in }
            #expect(try await diagnosis(member) == (0, "warn"))
        }
    }

    @Test("info shows the indices of the last command and of the last entry that is on disk")
    func indices() async throws {
        try await SingleMember.run { member in
            try await member.configure()
            let put = try member.put("k", to: "eu")
            let plug = member.plug
            try await beside { try plug.sync() }
            await plug.close()
            let info = try #require(try object(try await member.tool("info").output))
            #expect(plug.replica.stateMachine.applied.index >= put)
            #expect(info["appliedIndex"] as? Int == Int(plug.replica.stateMachine.applied.index))
            #expect(info["durableIndex"] as? Int == Int(plug.durableIndex))
        }
    }

    @Test("the advice for an engine's snapshot directory and for a compressed snapshot leads to the data")
    func wrappedSnapshot() async throws {
        let directory = try TemporaryDirectory()
        let file = directory.appending("snapshots/2-40/state.bin")
        try FileManager.default.createDirectory(
            atPath: directory.appending("snapshots/2-40"),
            withIntermediateDirectories: true
        )
        try await SingleMember.run { member in
            try await member.configure()
            try await beside { try member.plug.snapshot(to: file) }
        }
        for folder in ["snapshots", "snapshots/2-40/"] {
            let outcome = try await Tool.runBeside(["queues", directory.appending(folder)])
            #expect(outcome.status != 0 && outcome.errorOutput.contains("'\(file)'"), "\(outcome.errorOutput)")
        }
        func shell(_ script: String) async throws -> Int32 {
            try await Tool.runBeside(["-ec", "cd \"$0\"; \(script)", directory.path], program: "/bin/sh").status
        }
        #expect(try await shell("gzip < snapshots/2-40/state.bin > backup") == 0)
        let refusal = try await Tool.runBeside(["queues", directory.appending("backup")]).errorOutput
        #expect(refusal.contains("unpack it"), "\(refusal)")
        #expect(try await shell("gzip -dc < backup > unpacked") == 0)
        #expect(try await Tool.runBeside(["queues", directory.appending("unpacked")]).status == 0)
    }
}
