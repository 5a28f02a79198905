import Foundation
import Glibc
import HoldfastBytes
import HoldfastTesting
import ReplayFormat
import TestSupport
import Testing

@Suite("A backup", .throttled) struct BackupTests {
    private func digest(_ path: String) throws -> String {
        try #require(try object(try Tool.run(["digest", path, "--format", "json"]).output)?["digest"] as? String)
    }

    private func filled() throws -> ToolStore {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", "--region", "ap", input: ToolStore.lines(1...700))
        try store.run("append", "--region", "eu", input: ToolStore.lines(650...760))
        try store.run("ack", "--region", "eu", "--through", "300")
        return store
    }

    @Test("a backup that is up to date restores to an equal store, which has an identity of its own")
    func restores() throws {
        let store = try filled()
        let (backup, restored) = (store.directory.appending("backup"), store.directory.appending("restored"))
        let made = try store.run("backup", "--to", backup, "--format", "json")
        #expect(made.status == 0, "\(made.errorOutput)")
        let report = try #require(try object(made.output))
        #expect(report["entries"] as? Int == 460 + 700)
        #expect(report["verified"] as? Bool == true)
        #expect(try digest(backup) == digest(store.path))
        #expect(try Tool.run(["check", backup, "--level", "full"]).status == 0)
        let plan = try Tool.run(["restore", backup, "--to", restored, "--format", "table"])
        #expect(plan.status == 0)
        #expect(plan.output.contains("holdfast restore \(backup) --to \(restored) --yes"))
        #expect(!FileManager.default.fileExists(atPath: restored))
        let outcome = try Tool.run(["restore", backup, "--to", restored, "--up-to-date", "--yes", "--format", "json"])
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(try ToolStore.regionDigests(restored) == ToolStore.regionDigests(store.path))
        let uuid = { (path: String) in try object(try Tool.run(["info", path]).output)?["uuid"] as? String }
        #expect(try uuid(backup) == uuid(store.path))
        #expect(try uuid(restored) != uuid(store.path))
        #expect(try object(outcome.output)?["storeUUID"] as? String == uuid(restored))
        // The restored store accepts new writes, and recognizes those that it already had.
        let more = try Tool.run(
            ["append", restored, "--region", "eu", "--print-acks"],
            input: ToolStore.lines(700...780)
        )
        #expect(more.lines == [#"{"region":"eu","first":761,"through":780,"accepted":20,"duplicates":61}"#])
        let drained = try Tool.run(["drain", restored, "--region", "eu", "--values", "utf8"])
        #expect(drained.lines.count == 480)
        #expect(try Tool.run(["check", restored, "--level", "full"]).status == 0)
    }

    @Test("a backup can be read like a store, but never changed") func readOnly() throws {
        let store = try filled()
        let backup = store.directory.appending("backup")
        try #require(try store.run("backup", "--to", backup).status == 0)
        let before = try digest(backup)
        for subcommand in [
            ["append", backup, "--region", "eu"], ["ack", backup, "--region", "eu", "--through", "400"],
        ] {
            let refused = try Tool.run(subcommand, input: ToolStore.lines(900...900))
            #expect(refused.status == 1)
            #expect(refused.errorOutput.contains("holdfast restore \(backup) --to"))
        }
        #expect(try Tool.run(["region", "pause", backup, "eu"]).status == 1)
        let file = try Data(contentsOf: URL(fileURLWithPath: backup + "/data.mdb"))
        for options in [["--in-place"], ["--in-place", "--yes"]] {
            let refused = try Tool.run(["compact", backup] + options)
            #expect(refused.status == 1)
            #expect(refused.errorOutput.contains("holdfast restore \(backup) --to"))
        }
        #expect(try Data(contentsOf: URL(fileURLWithPath: backup + "/data.mdb")) == file)
        #expect(try Tool.run(["records", backup, "--format", "jsonl"]).lines.count == 1160)
        #expect(try Tool.run(["info", backup]).output.contains(#""backedUpMs":1"#))
        #expect(try digest(backup) == before)
        // A loaded dump is a backup too.
        let loaded = store.directory.appending("loaded")
        try #require(try Tool.run(["load", loaded], input: try Tool.run(["dump", backup]).output).status == 0)
        #expect(try Tool.run(["append", loaded, "--region", "eu"], input: ToolStore.lines(900...900)).status == 1)
        #expect(try store.run("backup", "--to", backup).status == 73)
        #expect(try Tool.run(["backup", backup + "x", "--to", backup + "y"]).status == 66)
        #expect(try Tool.run(["restore", backup, "--to", store.path, "--yes"]).status == 73)
    }

    @Test("a backup on a read-only file system can be read, compared and restored", .needsMount(.tmpfs))
    func readOnlyMedium() throws {
        let store = try filled()
        let (backup, restored) = (store.directory.appending("backup"), store.directory.appending("restored"))
        try #require(try store.run("backup", "--to", backup).status == 0)
        let script = """
            mount --bind '\(backup)' '\(backup)' && mount -o remount,ro,bind '\(backup)' || exit 9
            touch '\(backup)/x' 2> /dev/null && exit 8
            '\(Tool.path())' diff '\(store.path)' '\(backup)' && '\(Tool.path())' check '\(backup)' --level full \\
              && '\(Tool.path())' restore '\(backup)' --to '\(restored)' --up-to-date --yes
            """
        let isolated = ["--mount"] + (getuid() == 0 ? [] : ["--user", "--map-root-user"])
        let outcome = try Tool.run(isolated + ["sh", "-c", script], program: "/usr/bin/unshare")
        #expect(outcome.status == 0, "\(outcome.errorOutput)")
        #expect(try ToolStore.regionDigests(restored) == ToolStore.regionDigests(store.path))
    }

    @Test("a restored store says which regions can lack writes, and has a greater epoch than any receiver has seen")
    func marks() throws {
        let store = try filled()
        let (backup, restored) = (store.directory.appending("backup"), store.directory.appending("restored"))
        try #require(try store.run("backup", "--to", backup).status == 0)
        let plan = try Tool.run(["restore", backup, "--to", restored, "--epoch", "7", "--format", "table"])
        #expect(plan.output.contains("--epoch 7 --yes"))
        let outcome = try Tool.run(["restore", backup, "--to", restored, "--epoch", "1", "--yes", "--format", "json"])
        let report = try #require(try object(outcome.output))
        #expect(report["epoch"] as? Int == 2)
        #expect(report["needsResync"] as? [String] == ["ap", "eu"])
        #expect(try object(try Tool.run(["info", restored]).output)?["epoch"] as? Int == 2)
        let doctor = try Tool.run(["doctor", restored, "--format", "jsonl"]).lines
        for region in ["eu", "ap"] {
            #expect(doctor.contains { $0.contains("region \(region)") && $0.contains("clear-resync") })
        }
        // The acting primary has its own writes, so it needs nothing.
        #expect(!doctor.contains { $0.contains("region us") && $0.contains("clear-resync") })
        #expect(try Tool.run(["region", "switchover", restored, "eu"]).status == 1)
        #expect(try Tool.run(["check", restored, "--level", "deep"]).status == 0)
    }

    @Test("a backup of a store in use has the state of one commit, and says that it holds a read transaction")
    func online() throws {
        let store = try filled()
        let holder = Tool.process([
            "append", store.path, "--region", "ap", "--print-acks", "--batch", "1", "--incarnation", "5",
        ])
        let (input, acks) = (Pipe(), Pipe())
        holder.standardInput = input
        holder.standardOutput = acks
        try holder.run()
        let line = #"{"origin":"us","sequence":1,"key":"k","value":"v"}"# + "\n"
        input.fileHandleForWriting.write(Data(line.utf8))
        _ = acks.fileHandleForReading.availableData
        let backup = store.directory.appending("backup")
        let made = try store.run("backup", "--to", backup, "--format", "json")
        #expect(made.status == 0)
        #expect(made.errorOutput.contains("a read transaction stays open"))
        try input.fileHandleForWriting.close()
        holder.waitUntilExit()
        // Closing the store writes the controller's time once more, so compare only the queues.
        for region in ["eu", "ap"] {
            let parts = try [backup, store.path].map { try Tool.run(["digest", $0, "--region", region]).output }
            #expect(parts[0] == parts[1])
        }
    }

    @Test("a damaged backup is not restored, and a damaged store is not backed up") func damaged() throws {
        let store = try ToolStore()
        try store.run("append", "--region", "eu", input: ToolStore.lines(1...100))
        let file = URL(fileURLWithPath: store.path + "/data.mdb")
        var bytes = try Data(contentsOf: file)
        let header = try #require(bytes.range(of: Data([1, 1, 0, 100])))
        bytes[header.lowerBound + 90] ^= 1
        try bytes.write(to: file)
        let copy = store.directory.appending("copy")
        #expect(try store.run("backup", "--to", copy).status == 65)
        #expect(!FileManager.default.fileExists(atPath: copy))
        #expect(try Tool.run(["restore", store.path, "--to", copy, "--yes"]).status == 65)
        #expect(!FileManager.default.fileExists(atPath: copy))
    }

    @Test(
        "a killed backup leaves a complete backup, or one that every subcommand refuses to open",
        arguments: [7 as UInt64]
    )
    func killed(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let store = try ToolStore()
        try store.run("append", "--region", "eu", "--batch", "1", input: ToolStore.lines(1...2_000))
        let whole = try ToolStore.regionDigests(store.path)
        let begin = DispatchTime.now().uptimeNanoseconds
        try #require(try store.run("backup", "--to", store.directory.appending("first")).status == 0)
        let lasts = DispatchTime.now().uptimeNanoseconds - begin
        var (refused, kept) = (0, 0)
        for round in 0..<Rounds.count(8, thorough: 20) {
            let backup = store.directory.appending("backup-\(round)")
            let process = Tool.process(["backup", store.path, "--to", backup])
            process.standardOutput = FileHandle.nullDevice
            process.standardError = FileHandle.nullDevice
            try process.run()
            let until = DispatchTime.now().uptimeNanoseconds + UInt64.random(in: 0...(lasts * 2), using: &random)
            while DispatchTime.now().uptimeNanoseconds < until, process.isRunning {}
            kill(process.processIdentifier, SIGKILL)
            process.waitUntilExit()
            let restored = backup + "-restored"
            let outcome = try Tool.run(["restore", backup, "--to", restored, "--up-to-date", "--yes"])
            if outcome.status == 0 {
                kept += 1
                let found = try ToolStore.regionDigests(restored)
                #expect(found == whole, "seed \(seed), round \(round)")
            } else {
                refused += 1
                // The status is 66 if the backup's file was not even created.
                #expect([65, 66].contains(outcome.status), "seed \(seed), round \(round): \(outcome.errorOutput)")
                #expect(try Tool.run(["append", backup, "--region", "eu"], input: "").status != 0)
                #expect(try Tool.run(["records", backup]).status != 0)
            }
        }
        print("killed backups: \(refused) refused, \(kept) whole, seed \(seed)")
        #expect(refused > 0)
    }
}
