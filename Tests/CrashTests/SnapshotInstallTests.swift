import Foundation
import Glibc
import HoldfastTesting
import RaftApply
import ReplayStore
import TestSupport
import Testing

@testable import DurabilityTests

@Suite("A snapshot that replaces a replica's state", .serialized, .throttled) struct SnapshotInstallTests {
    private static let seed = Rounds.seed(20_261_201)

    /// A replica that has the first part of a log, a snapshot that has the second part too, and the rest of the log.
    private struct Site {
        let old: (position: AppliedPosition, digest: String)
        let manifest: SnapshotManifest
        let second: [LogEntry]
        let rest: [LogEntry]
        let last: String

        static func replica(_ directory: String) -> String { directory + "/replica" }
        static func snapshot(_ directory: String) -> String { directory + "/snapshot" }

        /// The arguments with which `TestWorker` replaces the state by the snapshot.
        static func arguments(_ directory: String) -> [String] { ["install", replica(directory), snapshot(directory)] }

        init(in directory: String) async throws {
            let commands = FailoverConformanceCommands()
            var random = SplitMix64(seed: SnapshotInstallTests.seed)
            var log = ConformanceLog(commands)
            log.addRandom(commands, 200, &random)
            let first = log.takeNewEntries()
            log.addRandom(commands, 200, &random)
            second = log.takeNewEntries()
            log.addRandom(commands, 60, &random)
            rest = log.takeNewEntries()
            let replica = try await Self.open(Self.replica(directory))
            _ = try await replica.apply(first)
            old = try await replica.digest()
            await replica.close()
            let scratch = try TemporaryDirectory()
            let source = try await Self.open(Self.replica(scratch.path))
            _ = try await source.apply(first + second)
            manifest = try await source.writeSnapshot(to: Self.snapshot(directory))
            _ = try await source.apply(rest)
            last = try await source.digest().digest
            await source.close()
            try JSONEncoder().encode(manifest).write(to: URL(fileURLWithPath: Self.snapshot(directory) + ".json"))
        }

        /// A new directory with the replica and the snapshot of another one.
        static func copy(of directory: String) throws -> TemporaryDirectory {
            let copy = try TemporaryDirectory()
            for path in [replica, snapshot, { snapshot($0) + ".json" }] {
                try FileManager.default.copyItem(atPath: path(directory), toPath: path(copy.path))
            }
            return copy
        }

        private static func open(_ path: String) async throws -> FailoverStateMachine {
            try await FailoverStateMachine.open(at: path, cluster: Array("log worker".utf8), options: .small)
        }

        /// Opens the replica, checks that it has the complete old or new state, and applies the rest of the log.
        ///
        /// - Returns: Whether it has the new state.
        func judge(_ directory: String, _ place: Comment) async throws -> Bool {
            let replica = try await Self.open(Self.replica(directory))
            let (position, digest) = try await replica.digest()
            let isNew = position.index == manifest.index
            #expect(isNew || position == old.position, place)
            #expect(digest == (isNew ? manifest.digest : old.digest), place)
            _ = try await replica.apply(isNew ? rest : second + rest)
            #expect(try await replica.digest().digest == last, place)
            await replica.close()
            let names = try FileManager.default.contentsOfDirectory(atPath: Self.replica(directory))
            #expect(names.filter { $0 != "CURRENT" }.count == 1, "\(place): \(names)")
            return isNew
        }
    }

    @Test("on btrfs, an older replica installs a snapshot without copy-on-write", .needsMount(.btrfs))
    func btrfs() async throws {
        let directory = try TemporaryDirectory(in: MountedDisk.fastDirectory)
        _ = try await Site(in: directory.path)
        let script = """
            cd "$1" && cp -r replica disk && "$2" install disk/replica snapshot >&2 && lsattr -l disk/replica/*/*.mdb
            """
        let arguments = ["-c", script, "sh", directory.path, Tool.worker]
        let outcome = try MountedDisk.btrfs.run(in: directory.path, "/bin/sh", arguments)
        #expect(outcome.lines.map { $0.contains("No_COW") } == [true, true], "\(outcome.output)\(outcome.errorOutput)")
    }

    @Test(
        "an installation of a snapshot that is killed at any file call leaves the complete old or new state",
        arguments: Rounds.quarter([false, true])
    )
    func kills(isTorn: Bool) async throws {
        let (made, tools) = (try TemporaryDirectory(), try TemporaryDirectory())
        let site = try await Site(in: made.path)
        let library = try Tool.library("killer", in: tools.path)
        var found: [Bool: Int] = [:]
        var isKilled = true
        var number = 0
        while isKilled {
            number += 1
            let directory = try Site.copy(of: made.path)
            let outcome = try Tool.run(
                Site.arguments(directory.path),
                program: Tool.worker,
                environment: ["LD_PRELOAD": library, "KILL_AT": "\(number)"].merging(isTorn ? ["KILL_TORN": "1"] : [:])
                { $1 }
            )
            isKilled = outcome.isSignalled
            let place: Comment = "call \(number), torn \(isTorn): \(outcome.errorOutput)"
            #expect(outcome.status == (isKilled ? SIGKILL : 0), place)
            let isNew = try await site.judge(directory.path, place)
            #expect(isNew || isKilled, place)
            found[isNew, default: 0] += 1
        }
        print(
            "kills of an installation: \(number - 1), old \(found[false] ?? 0), new \(found[true] ?? 0), torn \(isTorn)"
        )
        #expect(found[false] ?? 0 > 10)
        #expect(found[true] ?? 0 > 2)
    }

    @Test("an installation of a snapshot in which any file call fails leaves the complete old or new state")
    func failures() async throws {
        let (made, tools) = (try TemporaryDirectory(), try TemporaryDirectory())
        let site = try await Site(in: made.path)
        let (library, count) = (try Tool.library("killer", in: tools.path), tools.appending("count"))
        var failed: [Bool: Int] = [:]
        for number in 1... {
            let directory = try Site.copy(of: made.path)
            let outcome = try Tool.run(
                Site.arguments(directory.path),
                program: Tool.worker,
                environment: ["LD_PRELOAD": library, "KILL_AT": "\(number)", "KILL_FAILS": "1", "COUNT": count]
            )
            let place: Comment = "call \(number): \(outcome.output)\(outcome.errorOutput)"
            try #require(!outcome.isSignalled, place)
            let isNew = try await site.judge(directory.path, place)
            if outcome.status == 0 { #expect(isNew, place) } else { failed[isNew, default: 0] += 1 }
            let calls = try String(contentsOfFile: count, encoding: .utf8).trimmingCharacters(in: .newlines)
            if try #require(Int(calls)) < number { break }
        }
        #expect(failed[false] ?? 0 > 5)
        // The last sync can fail after the replica's directory names the new store.
        #expect(failed[true] ?? 0 > 0)
    }

    @Test(
        "after a power loss a replica has the complete old or new state, and the new one if that was reported"
    )
    func power() async throws {
        var random = SplitMix64(seed: Self.seed)
        let recorder = try Recorder()
        let site = try await Site(in: recorder.root)
        let before = try Disk(recorder.root)
        let trace = try recorder.record(Site.arguments(recorder.root), program: Tool.worker)
        var tally = PowerTally()
        // The random cuts can all fall after the switch to the new state, so the first event gets a cut too.
        for points in [nil, [1]] {
            try await PowerSubcommandTests.eachCut(
                of: trace,
                before: before,
                recorder: recorder,
                using: &random,
                tally: &tally,
                at: points
            ) {
                (cut, images, tally) in
                for (index, image) in images.enumerated() {
                    let place: Comment = "cut \(cut) of \(trace.events.count), image \(index), \(image.remainder)"
                    let isNew = try await site.judge(image.directory.path, place)
                    #expect(isNew || cut < trace.events.count, place)
                    tally.outcomes[isNew ? "new" : "old", default: 0] += 1
                }
            }
        }
        print(
            "power loss under an installation: \(tally.images) images of \(tally.cuts) cuts: \(tally.words(tally.outcomes))"
        )
        #expect(tally.outcomes.count == 2)
    }
}
