import Foundation
import Glibc
import HoldfastTesting
import TestSupport
import Testing

@Suite("The subcommand crashtest, on a disk of its own", .serialized, .throttled) struct CrashTestDiskTests {
    /// Runs a script with the disk mounted at `$1`, and the tool as `$0`.
    private func run(_ disk: MountedDisk, in directory: TemporaryDirectory, _ script: String) throws -> Tool.Outcome {
        let words = ["-c", script, Tool.path(), directory.appending("disk")]
        return try disk.run(in: directory.path, "/bin/sh", words)
    }

    @Test("crashtest leaves the mount point of a tmpfs unchanged, and prints its results", .needsMount(.tmpfs))
    func tmpfs() throws { try checkMountPoint(of: .tmpfs) }

    @Test("crashtest leaves the mount point of an ext4 unchanged, and prints its results", .needsMount(.ext4))
    func ext4() throws { try checkMountPoint(of: .ext4) }

    private func checkMountPoint(of disk: MountedDisk) throws {
        let directory = try TemporaryDirectory()
        let script = #""$0" crashtest "$1" --rounds 1 --seed 1; status=$?; ls "$1" >&2; exit $status"#
        let outcome = try run(disk, in: directory, script)
        #expect(outcome.status == 0, "\(outcome.output)\(outcome.errorOutput)")
        #expect(outcome.output.contains(#""rounds":1,"#) && outcome.output.contains(#""violations":[]"#))
        // The only entry in the root directory of a new ext4.
        #expect(outcome.errorOutput == (disk == .ext4 ? "lost+found\n" : ""))
    }

    @Test(
        "on a full disk crashtest gives no result, and says how much space it needs",
        .needsMount(.tmpfs),
        arguments: Rounds.quarter([0, 64, 1000])
    )
    func fullDisk(kibibytes: Int) throws {
        let directory = try TemporaryDirectory()
        let script = """
            fallocate -l $((16777216 - \(kibibytes) * 1024)) "$1/lost" && mkdir "$1/new" && mount --bind "$1" "$1"
            "$0" crashtest "$1/new" --rounds 40 --seed 3; status=$?; ls "$1/new" >&2; exit $status
            """
        let outcome = try run(.tmpfs, in: directory, script)
        #expect(outcome.status == 74, "\(outcome.output)\(outcome.errorOutput)")
        #expect(outcome.errorOutput.firstMatch(of: /Free [0-9]+ MiB on it/) != nil, "\(outcome.errorOutput)")
        // The message is one line, and no files are left.
        #expect(
            outcome.errorOutput.split(separator: "\n", omittingEmptySubsequences: false).count == 2,
            "\(outcome.errorOutput)"
        )
        #expect(outcome.output.isEmpty)
    }

    @Test("crashtest names the files of an earlier run and how to remove them, but no files of others")
    func left() throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("new")
        #expect(try Tool.run(["crashtest", path, "--rounds", "26", "--keep", "--seed", "5"]).status == 0)
        let refused = try Tool.run(["crashtest", path, "--rounds", "1"])
        #expect(refused.status == 73, "\(refused.errorOutput)")
        #expect(refused.errorOutput.hasSuffix("  rm -r \(path)/1 \(path)/2\n"), "\(refused.errorOutput)")
        try Data("mine".utf8).write(to: URL(fileURLWithPath: path + "/mine"))
        let foreign = try Tool.run(["crashtest", path, "--rounds", "1"])
        #expect(foreign.status == 73 && foreign.errorOutput.contains("is not empty"), "\(foreign.errorOutput)")
        #expect(!foreign.errorOutput.contains("rm -r"))
        #expect(try FileManager.default.contentsOfDirectory(atPath: path).sorted() == ["1", "2", "mine"])
    }
}
