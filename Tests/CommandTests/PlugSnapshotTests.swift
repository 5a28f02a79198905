import Foundation
import Holdfast
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("The tool on a snapshot file of a plug", .throttled) struct PlugSnapshotTests {
    /// The snapshot of a release, in a directory that is also the tool's working directory and its `TMPDIR`.
    private struct Files {
        let directory: TemporaryDirectory
        let original: Data

        init(_ fixture: Fixture = Fixture(version: "replication", name: "1.2.0")) throws {
            directory = try TemporaryDirectory()
            try fixture.copy(to: directory.appending("fixture"))
            original = try Data(contentsOf: URL(fileURLWithPath: directory.appending("fixture/snapshot")))
        }

        var file: URL { URL(fileURLWithPath: directory.appending("my file")) }

        /// Runs a shell command, in which STORE stands for ``file``.
        func run(_ command: String) throws -> Tool.Outcome {
            try Tool.run(
                [
                    "-c", "cd \"$TMPDIR\" && PATH=$0:$PATH && " + command.replacing("STORE", with: "'my file'"),
                    Tool.path(""),
                ],
                program: "/bin/sh",
                environment: ["TMPDIR": directory.path]
            )
        }

        func expectUnchanged(_ bytes: Data) throws {
            #expect(try Data(contentsOf: file) == bytes)
            #expect(
                try FileManager.default.contentsOfDirectory(atPath: directory.path).sorted() == ["fixture", "my file"]
            )
        }
    }

    private static let applicationData = Data(#"{"the application's":"data"}"#.utf8)

    @Test(
        "a release's snapshot reads like a store with its data, also after an application's data",
        arguments: Rounds.quarter(Rounds.pairs(Fixture.replication, [false, true]))
    )
    func reads(fixture: Fixture, isEmbedded: Bool) throws {
        let files = try Files(fixture)
        let bytes = (isEmbedded ? Self.applicationData : Data()) + files.original
        try bytes.write(to: files.file)
        try #require(try files.run("cp fixture/snapshot fixture/data.mdb").status == 0)
        for command in ["dump", "dump --consistent", "digest", "records", "lost", "history", "dlq export"] {
            let outcome = try files.run("holdfast \(command) STORE")
            #expect(outcome.status == 0, "\(command): \(outcome.errorOutput)")
            #expect(outcome.output == (try files.run("holdfast \(command) fixture").output), "\(command)")
        }
        for command in ["check --level deep", "queues", "stats", "snapshot", "region status", "dlq list"] {
            let outcome = try files.run("holdfast \(command) STORE")
            #expect(outcome.status == 0 && !outcome.output.contains("holdfast "), "\(command): \(outcome)")
        }
        let offset = bytes.count - files.original.count
        #expect(try files.run("holdfast info STORE").output.contains(#""rollback":false,"offset":\#(offset)}"#))
        #expect(try files.run("holdfast info fixture/rollback").output.contains(#""rollback":true"#))
        let unknown = try files.run("holdfast records STORE --region xx").errorOutput
        #expect(unknown.contains("ap, eu, us") && unknown.hasSuffix("holdfast region status 'my file'\n"), "\(unknown)")
        try files.expectUnchanged(bytes)
    }

    @Test("info names the member and the index, which a copy for a rollback does not have") func info() async throws {
        try await SingleMember.run { member in
            try await member.configure()
            let index = try member.put("k", to: "eu")
            let path = member.store.directory.appending("snapshot")
            try await beside { try member.plug.snapshot(to: path) }
            try RaftPlug.copyForRollback(path, to: path + ".copy", epochSeen: 1)
            let table = try Tool.run(["info", path, "--format", "table"]).output
            let shown = table.firstMatch(of: /snapshot +of a RaftPlug, by member n7, at index (\d+)\nrollback +no\n/)
            // The plug's own entries can follow the write.
            #expect(try #require(shown.flatMap { UInt64($0.1) }, "\(table)") >= index)
            let copy = try Tool.run(["info", path + ".copy"]).output
            #expect(copy.contains(#""snapshot":{"member":null,"index":null,"rollback":true,"#))
            for file in [path, path + ".copy"] {
                #expect(try Tool.run(["check", file, "--level", "deep"]).status == 0)
            }
        }
    }

    @Test("on a read-only disk, only a snapshot after other data needs a temporary directory", .needsMount(.tmpfs))
    func readOnlyDisk() throws {
        let files = try Files()
        try (Self.applicationData + files.original).write(to: files.file)
        let script = """
            cp STORE fixture/snapshot disk && mount -o remount,ro disk && holdfast check disk/STORE --level deep \
            && export TMPDIR=disk && holdfast dump disk/snapshot --consistent && holdfast info disk/STORE
            """
        let outcome = try files.run("mkdir disk && unshare -rm sh -c \"mount -t tmpfs none disk && \(script)\"")
        #expect(outcome.output.contains(#"{"trailer":"holdfast","entries":10,"#))
        #expect(outcome.status == 74 && outcome.errorOutput.contains("Set TMPDIR"), "\(outcome.errorOutput)")
    }

    enum Damage: CaseIterable {
        case unusedByte, unusedByteAfterOtherData, cutTrailer, extraBytes, cutPages, zeroedPage

        func applied(to original: Data) -> (bytes: Data, cause: String, isReadable: Bool) {
            var bytes = original
            switch self {
            case .unusedByte, .unusedByteAfterOtherData:
                // Only the trailer's checksum covers the rest of a meta page.
                bytes[2000] ^= 1
                return (self == .unusedByte ? bytes : applicationData + bytes, "does not match the checksum", true)
            case .cutTrailer: return (bytes.dropLast(20), "it is truncated", true)
            case .extraBytes:
                bytes.insert(contentsOf: [0, 0], at: 26 * 4096)
                return (bytes, "it has 106498 bytes of data, but its trailer says 106496", true)
            case .cutPages: return (bytes.prefix(22 * 4096), "it is truncated", false)
            case .zeroedPage:
                bytes.resetBytes(in: 22 * 4096..<23 * 4096)
                return (bytes, "page 22", false)
            }
        }
    }

    @Test("damage is named, dump prints what it can, and the advice salvages the entries", arguments: Damage.allCases)
    func damaged(damage: Damage) throws {
        let files = try Files()
        let (bytes, cause, isReadable) = damage.applied(to: files.original)
        try bytes.write(to: files.file)
        let check = try files.run("holdfast check STORE")
        let dump = try files.run("holdfast dump STORE --entries-only")
        #expect(check.status == 65 && dump.status == 65)
        #expect(check.output.contains(#""findings":[{"code":"snapshot","#))
        #expect(dump.lines.count == (isReadable ? 10 : 0))
        for text in [check.output, dump.errorOutput] {
            #expect(text.contains(cause) && !text.contains(/\/proc|copy of the directory/), "\(text)")
        }
        try files.expectUnchanged(bytes)
        let advice = try #require(dump.errorOutput.firstMatch(of: /mkdir .*/)).output
        #expect(check.errorOutput.hasSuffix("  \(advice)\n"))
        #expect(try files.run("\(advice) >&2; holdfast records snapshot-recovered").lines.count == 10)
    }

    @Test("subcommands that need a directory refuse a snapshot by name") func refusals() throws {
        let files = try Files()
        try files.original.write(to: files.file)
        let others = ["doctor STORE", "diff STORE STORE", "drop STORE --region eu --all"]
        let copies = ["backup", "restore", "recover", "compact"].map { "\($0) STORE --to new" }
        let changes = SubcommandUse.all.filter { $0.kind == .changes }.map(\.command)
        for command in others + copies + changes {
            let outcome = try files.run("holdfast \(command)")
            let text = "'my file' is a snapshot file of a RaftPlug, but '\(command.prefix { $0 != " " })'"
            #expect(outcome.status == 66 && outcome.errorOutput.contains(text), "\(command): \(outcome.errorOutput)")
        }
        try files.expectUnchanged(files.original)
        let advice = try #require(try files.run("holdfast \(copies[1])").errorOutput.firstMatch(of: /mkdir .*/)).output
        #expect(try files.run("\(advice) && holdfast restore snapshot-data --to new --yes").status == 0)
    }

    @Test("other files and newer snapshots are not called damaged") func otherFiles() throws {
        let files = try Files()
        let newer = files.original.replacing(Data(#""version":1,"term""#.utf8), with: Data(#""version":2,"term""#.utf8))
        let cases: [(bytes: Data, status: Int32, text: String)] = [
            (Data(), 66, "is not a store"), (files.original.prefix(26 * 4096), 66, "under the name data.mdb"),
            (Self.applicationData + files.original.dropLast(), 66, "truncated"), (newer, 78, "Use a newer version"),
        ]
        for (bytes, status, text) in cases {
            try bytes.write(to: files.file)
            let outcome = try files.run("holdfast check STORE")
            #expect(outcome.status == status && outcome.errorOutput.contains(text), "\(outcome)")
        }
    }
}
