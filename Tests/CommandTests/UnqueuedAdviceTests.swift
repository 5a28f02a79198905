import Foundation
import Holdfast
import TestSupport
import Testing

@Suite("The tool on a plug that could not queue committed writes", .throttled) struct UnqueuedAdviceTests {
    /// The findings of `doctor` about unqueued writes and about regions, each with its advice.
    private func warnings(_ member: SingleMember) async throws -> [String] {
        try await member.tool("doctor", "--format", "jsonl").lines.compactMap { line in
            let row = try #require(try object(line) as? [String: String])
            guard row["verdict"] != "ok", row["check"]?.contains(/^(unqueued|region)/) == true else { return nil }
            return ["message", "action"].compactMap { row[$0] }.joined(separator: " ")
        }
    }

    /// Runs the first command in `advice` that has this subcommand of `region`.
    private func follow(_ subcommand: String, in advice: String) async throws {
        let match = advice.matches(of: /holdfast (region (\S+) \S+ --region \w+)/).first { $0.2 == subcommand }
        let outcome = try await Tool.runBeside(try #require(match, "\(advice)").1.components(separatedBy: " "))
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
    }

    @Test("doctor, info and lost name an oversized write as the cause of the mark, until the advice is followed")
    func oversized() async throws {
        try await SingleMember.run { member in
            try await member.configure()
            let index = try member.put(String(repeating: "k", count: OutstandingWrite.keySizeMax + 1), to: "eu")
            let cause = "1 committed write was not queued for 'eu' (log index \(index))"
            let found = try await warnings(member)
            try #require(found.count == 1 && found[0].hasPrefix(cause), "\(found)")
            #expect(try await member.tool("info", "--format", "table").output.contains(cause))
            let json = #"{"region":"eu","writes":1,"firstIndex":\#(index),"lastIndex":\#(index),"reason":"tooLarge"}"#
            #expect(try await member.tool("info").output.contains(#""unqueued":[\#(json)]"#))
            for format in ["table", "csv", "json"] {
                let notice = try await member.tool("lost", "--format", format).errorOutput
                #expect(notice.contains(cause) && !notice.contains(/restored|Nothing was lost/), "\(notice)")
            }
            #expect(try await member.tool("lost", "--region", "us").errorOutput == "")

            try await follow("clear-resync", in: found[0])
            #expect(try await warnings(member) == [])
            #expect(try await member.tool("info").output.contains(#""unqueued":[]"#))
        }
    }

    @Test("the advice for an unknown region works if it is misspelt, and if it is new", arguments: [true, false])
    func unknownRegion(isMisspelt: Bool) async throws {
        try await SingleMember.run { member in
            try await member.configure()
            try member.put("k", to: "ue")
            let metrics = try await member.tool("info", "--format", "prometheus").lines
            #expect(metrics.contains("holdfast_unqueued_writes 1"))
            let advice = try #require(try await warnings(member).first)
            let lost = try await member.tool("lost", "--region", "ue")
            #expect(lost.status == 0 && lost.errorOutput.contains("not queued for 'ue'"), "\(lost.errorOutput)")
            if !isMisspelt {
                try await follow("add", in: advice)
                #expect(try await warnings(member).map { $0.contains("misspelt") } == [false])
            }
            try await follow("clear-resync", in: advice)
            #expect(try await warnings(member) == [])
        }
    }

    @Test("writes from before the configuration are shown before and after it") func notConfigured() async throws {
        try await SingleMember.run { member in
            try member.put("k", to: "eu")
            let advice = try #require(try await warnings(member).first)
            #expect(advice.contains("Configure the deployment"))
            let info = try await member.tool("info").errorOutput
            #expect(info.contains("not queued for 'eu'") && !info.contains("damaged"), "\(info)")
            try await member.configure()
            #expect(try await warnings(member).map { $0.contains("had not been configured") } == [true])
            try await follow("clear-resync", in: advice)
            #expect(try await warnings(member) == [])
        }
    }
}
