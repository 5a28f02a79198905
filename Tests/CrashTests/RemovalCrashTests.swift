import Foundation
import HoldfastStoreTools
import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import DurabilityTests

@Suite("A kill or a power loss while entries are removed or moved", .serialized, .throttled) struct RemovalCrashTests {
    /// Creates a store with the sequences 1 to 600 for `eu`.
    private func fill(_ store: String) throws {
        try #require(try Tool.run(["init", store, "--local", "us", "--regions", "us,eu,ap"]).status == 0)
        try #require(try Tool.run(["append", store, "--region", "eu"], input: ToolStore.lines(1...600)).status == 0)
    }

    private func sequences(_ store: String, _ region: RegionID) throws -> [UInt64] {
        try #require(try StoreCheck.run(store, level: .full).isClean)
        return try StoreReader.open(store).entries(of: region).map(\.write.sequence)
    }

    /// Kills the tool at each call that changes a file, each time in a new copy of `template`.
    private func eachKill(
        _ template: String,
        step: Int = Rounds.count(Rounds.count(5, large: 3), thorough: 1),
        _ arguments: (String) -> [String],
        _ verify: (String) throws -> Void
    ) throws {
        let directory = try TemporaryDirectory()
        let library = try Tool.library("killer", in: directory.path)
        for call in stride(from: 1, to: 1000, by: step) {
            let root = directory.appending("\(call)")
            try copyStore(template, to: root)
            let environment = ["LD_PRELOAD": library, "KILL_AT": "\(call)", "KILL_TORN": "1"]
            let outcome = try Tool.run(arguments(root), environment: environment)
            try verify(root)
            guard outcome.isSignalled else {
                return #expect(outcome.status == 0 && call > 10, "\(outcome.errorOutput)")
            }
        }
        Issue.record("the tool was killed at every call")
    }

    private static let kept = (1...600 as ClosedRange<UInt64>).filter { !"\($0)".hasPrefix("3") }

    @Test("a killed removal has happened completely or not at all", arguments: Rounds.quarter(["drop", "park"]))
    func killed(
        subcommand: String
    ) throws {
        let directory = try TemporaryDirectory()
        try fill(directory.appending("store"))
        var outcomes: Set<[UInt64]> = []
        let arguments = { (store: String) in [subcommand, store, "--region", "eu", "--key-prefix", "k3", "--yes"] }
        try eachKill(directory.appending("store"), arguments) {
            outcomes.insert(try sequences($0, "eu"))
        }
        #expect(outcomes == [Array(1...600), Self.kept])
    }

    @Test("a killed move loses no write, and its repetition queues each one once") func move() throws {
        let directory = try TemporaryDirectory()
        try fill(directory.appending("a"))
        try #require(
            try Tool.run(["init", directory.appending("b"), "--local", "us", "--regions", "us,eu"]).status == 0
        )
        let arguments = { (root: String) in ["move", root + "/a", "--region", "eu", "--to-store", root + "/b", "--yes"]
        }
        var wereInBoth = false
        // Only a few calls lie between the two commits, so a sample could miss them.
        try eachKill(directory.path, step: 1, arguments) { root in
            let (source, target) = (try sequences(root + "/a", "eu"), try sequences(root + "/b", "eu"))
            #expect(Set(source + target) == Set(1...600))
            wereInBoth = wereInBoth || source.count + target.count > 600
            // The target's region receives what has arrived, which must not stop the repetition.
            try #require(
                try Tool.run(["ack", root + "/b", "--region", "eu", "--through", "\(target.count)"]).status == 0
            )
            let again = try Tool.run(arguments(root))
            #expect(again.status == 0, "\(again.errorOutput)")
            #expect(try sequences(root + "/a", "eu") == [] && target + sequences(root + "/b", "eu") == Array(1...600))
        }
        #expect(wereInBoth)
    }

    @Test("after a power loss a removal has happened completely or not at all, and stays once it is reported")
    func power() async throws {
        var (random, tally, outcomes) = (SplitMix64(seed: Rounds.seed(1)), PowerTally(), Set<[UInt64]>())
        let recorder = try Recorder()
        try fill(recorder.root + "/store")
        let before = try Disk(recorder.root)
        let trace = try recorder.record([
            "park", recorder.root + "/store", "--region", "eu", "--key-prefix", "k3", "--yes",
        ])
        let points = [1, trace.events.count] + Rounds.sample(2..<trace.events.count, step: 3)
        try await PowerSubcommandTests.eachCut(
            of: trace,
            before: before,
            recorder: recorder,
            using: &random,
            tally: &tally,
            at: points
        ) {
            (cut, images, _) in
            for image in images {
                let found = try sequences(image.directory.path + "/store", "eu")
                #expect(cut < trace.events.count || found == Self.kept, "\(image.remainder)")
                outcomes.insert(found)
            }
        }
        #expect(outcomes == [Array(1...600), Self.kept])
    }
}
