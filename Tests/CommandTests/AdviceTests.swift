import Foundation
import HoldfastTesting
import HoldfastTextFormats
import TestSupport
import Testing

@testable import HoldfastTool

@Suite("Advice in the tool's messages", .throttled) struct AdviceTests {
    // MARK: Pauses

    @Test("tables say why a region is paused, and until when") func pauses() throws {
        let store = try ToolStore()
        try store.run("region pause", "eu", "--reason", "db\nmoved", "--for", "1h")
        try store.run("region pause", "ap")
        for subcommand in ["queues", "region status"] {
            let lines = try store.run(subcommand, "--format", "table").lines.suffix(2)
            #expect(lines.first == "ap: paused, until it is resumed", "\(subcommand)")
            #expect(lines.last?.hasPrefix("eu: paused: db\\u{a}moved, until 20") == true, "\(subcommand)")
        }
        #expect(try store.run("queues", "--format", "jsonl").lines.count == 3)
    }

    @Test("region pause takes a duration or a time in the future") func pauseUntil() throws {
        let store = try ToolStore()
        #expect(try store.run("region pause", "eu", "--until-ms", "1000").status == 64)
        #expect(try store.run("region pause", "eu", "--for", "1h", "--until-ms", "9999999999999").status == 64)
        #expect(try store.run("region pause", "eu", "--for", "0s").status == 64)
        #expect(try store.statistics("eu")["paused"] as? Bool == false)
        let paused = try store.run("region pause", "eu", "--for", "2h", "--reason", "a")
        let until = try #require(try object(paused.output)?["pausedUntilMs"] as? Int)
        let now = Int(Date().timeIntervalSince1970 * 1000)
        #expect((7_100_000...7_300_000).contains(until - now))
        let again = try store.run("region pause", "eu", "--reason", "b", "--format", "table").output
        #expect(again.contains("was already paused, with 'a', until 20"))
        #expect(try store.statistics("eu")["pauseReason"] as? String == "b")
    }

    // MARK: Closed output

    @Test("append says which lines it queued if it cannot print their acknowledgements")
    func acknowledgements() throws {
        let store = try ToolStore()
        let outcome = try Tool.run(
            ["-c", "\"$0\" append '\(store.path)' --region eu --batch 10 --print-acks > /dev/full", Tool.path()],
            input: ToolStore.lines(1...30),
            program: "/bin/bash"
        )
        #expect(outcome.status == 74)
        #expect(outcome.errorOutput.contains("Lines 1 to 10 are queued nevertheless."))
        #expect(outcome.errorOutput.contains("It is safe to run the same input again"))
        #expect(try store.statistics("eu")["entries"] as? Int == 10)
    }

    // MARK: Paths and names

    @Test("the error for a missing store suggests holdfast init only where a store can be created")
    func missing() throws {
        let store = try ToolStore()
        let (nope, file) = (store.directory.appending("nope"), store.directory.appending("file"))
        try Data().write(to: URL(fileURLWithPath: file))
        for subcommand in [["info"], ["queues"], ["append", "--region", "eu"]] {
            let outcome = try Tool.run([subcommand[0], nope] + subcommand.dropFirst(), input: "")
            #expect(
                outcome.status == 66 && outcome.errorOutput.contains("holdfast init \(nope)"),
                "\(outcome.errorOutput)"
            )
        }
        for arguments in [
            ["restore", nope, "--to", nope + "-new"], ["diff", store.path, nope], ["digest", nope],
            ["compact", nope, "--in-place"], ["queues", "/etc"], ["queues", file], ["queues", nope + "/x/y"],
            ["check", nope], ["doctor", nope], ["region", "status", nope],
        ] {
            let outcome = try Tool.run(arguments)
            #expect(outcome.status == 66, "\(arguments): \(outcome.errorOutput)")
            #expect(!outcome.errorOutput.contains("init"), "\(arguments): \(outcome.errorOutput)")
            let doubt = arguments.last == file ? "it is truncated" : "the disk is mounted"
            #expect(outcome.errorOutput.lowercased().contains("check the path, and whether \(doubt)."), "\(arguments)")
        }
        #expect(
            try Tool.run(["restore", nope, "--to", nope + "-new"]).errorOutput.contains(
                "There is no backup at '\(nope)'"
            )
        )
        for arguments in [
            ["queues", ""], ["append", "", "--region", "eu"], ["load", ""], ["restore", "", "--to", nope],
            ["diff", store.path, ""], ["init", "", "--local", "us", "--regions", "us"],
        ] {
            #expect(try Tool.run(arguments).status == 64, "\(arguments)")
        }
    }

    @Test("the error for an unknown region lists the store's regions") func unknownRegion() throws {
        let store = try ToolStore()
        for arguments in [
            ["append", store.path, "--region", "mars"], ["region", "status", store.path, "mars"],
            ["region", "replay", store.path, "mars"], ["drain", store.path, "--region", "mars"],
        ] {
            let outcome = try Tool.run(arguments, input: "")
            #expect(outcome.status == 64, "\(arguments)")
            #expect(outcome.errorOutput.contains("ap, eu, us."), "\(arguments): \(outcome.errorOutput)")
            #expect(!outcome.errorOutput.contains("configure"))
        }
        let json = try store.run("lost", "--region", "mars", "--format", "json")
        let error = try #require(try object(json.errorOutput)?["error"] as? [String: Any])
        #expect(error["regions"] as? [String] == ["ap", "eu", "us"])
    }

    @Test("the error for a mistyped subcommand suggests the right one") func subcommands() throws {
        let store = try ToolStore()
        for (arguments, meant) in [
            (["queue", store.path], "'holdfast queues'"),
            (["region", "puase", store.path, "eu"], "'holdfast region pause'"),
            (["dlq", "lst", store.path], "'holdfast dlq list'"), (["apend", store.path], "'holdfast append'"),
            // Words of other tools.
            (["status", store.path], "'holdfast queues' or 'holdfast region status'"),
            (["ls", store.path], "'holdfast queues'"), (["tail", store.path], "'holdfast records --reverse'"),
            (["fsck", store.path], "'holdfast check'"), (["repair", store.path], "'holdfast recover'"),
            (["export", store.path], "'holdfast dump'"), (["import", store.path], "'holdfast load'"),
            (["region", "list", store.path], "'holdfast region status'"),
            // A subcommand without its group.
            (["pause", store.path, "eu"], "'holdfast region pause'"),
        ] {
            let outcome = try Tool.run(arguments)
            #expect(outcome.status == 64)
            #expect(outcome.errorOutput.contains("Did you mean \(meant)?"), "\(outcome.errorOutput)")
        }
        let none = try Tool.run(["frobnicate"])
        #expect(none.status == 64 && !none.errorOutput.contains("Did you mean"))
        #expect(try Tool.run(["help", "queues"]).status == 0)
        #expect(editDistance("kitten", "sitting") == 3)
    }

    @Test("the help of each subcommand has examples that fit on one line") func examples() throws {
        for subcommand in [
            "init", "append", "info", "queues", "records", "get", "lost", "digest", "diff", "drain", "ack", "dump",
            "load",
            "check", "backup", "restore", "upgrade", "region", "snapshot", "history", "simulate", "doctor", "replay",
            "dlq",
            "region pause", "region replay", "dlq list", "dlq drop", "dlq retry",
        ] {
            let help = try Tool.run(["help"] + subcommand.split(separator: " ").map(String.init)).lines
            let start = try #require(help.firstIndex { $0.hasPrefix("Example") }, "\(subcommand)")
            let examples = help[(start + 1)...].prefix { !$0.isEmpty }
            #expect(examples.allSatisfy { $0.hasPrefix("  ") }, "\(subcommand): \(Array(examples))")
        }
    }

    // MARK: Values

    @Test("the error for an invalid value says which values are valid") func values() throws {
        let store = try ToolStore()
        for (arguments, valid) in [
            (["region", "replay", store.path, "eu", "--timeout", "5"], "ms, s, min, h or d"),
            (["region", "limits", store.path, "eu", "--bytes", "1XB"], "64MiB"),
            (
                ["region", "limits", store.path, "eu", "--entries", "999999999999999999999"],
                "0 to 18446744073709551615"
            ),
            (["region", "limits", store.path, "eu", "--age", "99999999999d"], "at most 36500d"),
            (["queues", store.path, "--watch", "--interval", "5"], "ms, s, min, h or d"),
            (
                ["region", "replay", store.path, "eu", "--batch-entries", "100000000"],
                "--batch-entries must be 1 to 65536"
            ),
            (["region", "replay", store.path, "eu", "--timeout", "2d"], "--timeout must be 1ms to 1d"),
            (["region", "replay", store.path, "eu", "--backoff-base", "1min"], "must not exceed --backoff-max"),
            (["region", "replay", store.path, "eu", "--backoff-max", "50ms"], "must not exceed --backoff-max"),
            (["queues", store.path, "--interval", "1s"], "--interval needs --watch"),
            (["records", store.path, "--from", "10", "--to", "5"], "--from 10 is greater than --to 5"),
            (["records", store.path, "--limit", "0"], "--limit must be at least 1"),
        ] {
            let outcome = try Tool.run(arguments)
            #expect(outcome.status == 64, "\(arguments): \(outcome.errorOutput)")
            #expect(outcome.errorOutput.contains(valid), "\(arguments): \(outcome.errorOutput)")
        }
        let none = try store.run("dlq list", "--key", "k9", "--format", "jsonl")
        #expect(none.status == 0 && none.errorOutput.contains("'k9'"))
    }

    // MARK: Dumps, backups and locks

    @Test("load reports the line at which a dump was cut off, and leaves no store behind") func cutDump() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...20))
        let dump = try store.run("dump").lines
        let copy = store.directory.appending("copy")
        for cut in [dump.prefix(9).joined(separator: "\n") + "\n", dump.prefix(8).joined(separator: "\n") + "\n{\"reg"]
        {
            let outcome = try Tool.run(["load", copy], input: cut)
            #expect(outcome.status == 65)
            #expect(outcome.errorOutput.contains("truncated: it ends at line 9"), "\(outcome.errorOutput)")
            #expect(!FileManager.default.fileExists(atPath: copy))
        }
    }

    @Test("no subcommand opens the rest of a killed load, and the error says how to remove it") func killedLoad() throws
    {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...20))
        let copy = store.directory.appending("copy")
        let killed = try Tool.run(
            ["load", store.path, copy],
            program: Tool.worker,
            environment: ["HOLDFAST_FAULT": "loadFinish:1"]
        )
        #expect(killed.isSignalled)
        #expect(try Tool.run(["append", copy, "--region", "eu"], input: "").status == 65)
        let outcome = try Tool.run(["queues", copy])
        #expect(outcome.status == 65 && outcome.errorOutput.contains("\n  rm -r \(copy)\n"), "\(outcome.errorOutput)")
        let doctor = try Tool.run(["doctor", copy, "--format", "table"])
        #expect(doctor.status == 65 && doctor.output.contains("Run: rm -r \(copy)"), "\(doctor.output)")
    }

    @Test("the advice for an empty data file leads to a backup, and its commands contain the store's path")
    func emptyData() throws {
        let store = try ToolStore()
        let data = URL(fileURLWithPath: store.path + "/data.mdb")
        let bytes = try Data(contentsOf: data)
        try Data().write(to: data)
        let queues = try store.run("queues")
        #expect(queues.status == 65 && queues.errorOutput.hasSuffix("  holdfast check \(store.path) --level deep\n"))
        #expect(
            queues.errorOutput.contains("'holdfast recover \(store.path) --to \(store.path)-recovered'"),
            "\(queues.errorOutput)"
        )
        let check = try store.run("check", "--level", "deep")
        #expect(check.status == 65 && check.output.contains("or restore a backup"), "\(check.output)")
        #expect(!check.output.contains("STORE"), "\(check.output)")
        let new = store.directory.appending("new")
        let recover = try store.run("recover", "--to", new)
        #expect(recover.status == 65 && recover.errorOutput.contains("Restore a backup"), "\(recover.errorOutput)")
        #expect(!recover.errorOutput.contains("holdfast check"), "\(recover.errorOutput)")
        #expect(!FileManager.default.fileExists(atPath: new))
        // Keep the first two pages, and fill the others with zeros. The findings must be complete sentences.
        try (bytes.prefix(8192) + Data(count: bytes.count - 8192)).write(to: data)
        let findings = try store.run("check", "--level", "deep", "--format", "table").output
        #expect(!findings.contains(#/[a-z] (Keep|Open|Restore) /#), "\(findings)")
        let missing = try store.run("recover", "--to", new)
        #expect(missing.status == 65 && !missing.errorOutput.contains("holdfast check"), "\(missing.errorOutput)")
        #expect(!FileManager.default.fileExists(atPath: new))
        let none = try Tool.run(["recover", store.directory.path, "--to", new])
        #expect(none.status == 66 && none.errorOutput.contains("There is no store here"), "\(none.errorOutput)")
    }

    @Test(
        "check shows some damaged pages of a cut-off file, counts the others, and names the region if it can"
    )
    func cutOff() throws {
        var store = try ToolStore()
        var bytes = Data()
        var json = Tool.Outcome?.none
        var pages: Int { json?.output.components(separatedBy: #""code":"page."#).count ?? 0 }
        // The place of the branch pages depends on the size and on chance. So try stores until the part that is left
        // has some.
        for count in 100..<130 where pages <= 30 {
            store = try ToolStore()
            let lines = LiveDumpTests.lines(1...count, bytes: 6000)
            try store.run("append", "--region", "eu", "--batch", "1", input: lines)
            bytes = try Data(contentsOf: URL(fileURLWithPath: store.path + "/data.mdb"))
            for tenths in 2...8 where pages <= 30 {
                let rest = bytes.prefix(bytes.count / 4096 * tenths / 10 * 4096)
                try rest.write(to: URL(fileURLWithPath: store.path + "/data.mdb"))
                json = try store.run("check", "--level", "deep")
            }
        }
        let table = try store.run("check", "--level", "deep", "--format", "table")
        #expect(json?.status == 65 && table.status == 65)
        #expect(pages > 30, "\(json?.output ?? "")")
        #expect(table.lines.count < 30, "\(table.output)")
        #expect(table.output.contains("more findings of this kind (pages"), "\(table.output)")
        // Change the length in the first page of each large value.
        var changed = bytes
        for page in stride(from: 8192, to: bytes.count, by: 4096) where bytes[page + 10] == 4 {
            changed[page + 12] ^= 8
        }
        try changed.write(to: URL(fileURLWithPath: store.path + "/data.mdb"))
        let values = try store.run("check", "--level", "deep")
        #expect(values.output.contains(#"{"code":"page.value","severity":"error","region":"eu""#), "\(values.output)")
    }

    @Test("doctor recognizes a backup, and suggests a command for a region that missed entries") func doctor() throws {
        let store = try ToolStore("--limit-entries", "10", "--overflow", "dropOldest")
        try store.run("append", "--region", "eu", "--batch", "6", input: ToolStore.lines(1...12))
        let backup = store.directory.appending("backup")
        #expect(try store.run("backup", "--to", backup).status == 0)
        let well = try Tool.run(["doctor", backup, "--format", "table"])
        #expect(well.output.contains("This is a backup, made 20"))
        #expect(well.output.contains("holdfast restore \(backup) --to \(backup)-restored"))
        let doctor = try store.run("doctor", "--format", "table").output
        #expect(
            doctor.contains(
                "2 dropped (by a limit or an operator). Run: holdfast lost \(store.path) --region eu"
            )
        )
        #expect(!doctor.contains("holdfast check"))
    }

    @Test("the error for a store in use says in words which process has it open") func owner() throws {
        let store = try ToolStore()
        let holder = try Service(holding: store.path)
        let outcome = try store.run("append", "--region", "eu", "--wait", "0s", input: "")
        #expect(outcome.status == 75)
        let host = try String(contentsOfFile: "/proc/sys/kernel/hostname", encoding: .utf8).dropLast()
        #expect(outcome.errorOutput.contains("pid \(holder.processID) on host \(host), running since 20"))
        #expect(!outcome.errorOutput.contains("boot"))
        #expect(try holder.close())
    }
}
