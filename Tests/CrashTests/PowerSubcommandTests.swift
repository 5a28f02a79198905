import Foundation
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import DurabilityTests

/// A subcommand that writes a complete store, or replaces an old file with a new one.
enum PowerSubcommand: String, CaseIterable, CustomTestStringConvertible {
    case compact
    case backup
    case restore
    case load
    case recover

    var testDescription: String { rawValue }

    /// The directory of the new store; nil if it replaces the old one.
    var made: String? { self == .compact ? nil : "/made" }

    func arguments(_ root: String, _ dump: String) -> [String] {
        switch self {
        case .compact: ["compact", root + "/store", "--in-place", "--yes"]
        case .backup: ["backup", root + "/store", "--to", root + "/made"]
        case .restore: ["restore", root + "/store", "--to", root + "/made", "--yes"]
        case .load: ["load", root + "/made", dump]
        case .recover: ["recover", root + "/store", "--to", root + "/made"]
        }
    }
}

@Suite("A power loss under a subcommand that writes a store", .serialized, .throttled) struct PowerSubcommandTests {
    private static let imagesOfCut = 5
    private static let cuts = max(4, PowerTally.imagesWanted / 40)

    /// Creates a store by a seeded workload and closes it, and returns a recorder for the calls that follow.
    private static func recorder(seed: UInt64) throws -> Recorder {
        let recorder = try Recorder()
        let made = try Tool.run(
            ["workload", recorder.root + "/store", recorder.marks, "\(seed)", "30"],
            program: Tool.worker
        )
        try #require(made.status == 0, "\(made.errorOutput)")
        return recorder
    }

    /// Calls `body` with images that the disk may have after some cuts.
    ///
    /// The cuts are at `points`. Without `points` they are random, and some are after the last event.
    static func eachCut(
        of trace: Trace,
        before: Disk,
        recorder: Recorder,
        using random: inout SplitMix64,
        tally: inout PowerTally,
        at points: [Int]? = nil,
        _ body: (
            _ cut: Int,
            _ images: [(remainder: Remainder, directory: TemporaryDirectory)],
            _ tally: inout PowerTally
        ) async throws -> Void
    ) async throws {
        let rebuilt = try PowerLossTests.rebuilt(trace, before)
        #expect(try rebuilt.differences(from: recorder.root) == [], "the trace is not all there is")
        var disk = before
        let points =
            points
            ?? (0..<cuts).map { index in
                index % 4 == 3 ? trace.events.count : Int.random(in: 1...trace.events.count, using: &random)
            }
        for point in points.sorted() {
            while disk.cut < point { try disk.happen(trace.events[disk.cut]) }
            tally.cuts += 1
            var images: [(remainder: Remainder, directory: TemporaryDirectory)] = []
            for _ in 0..<imagesOfCut {
                let remainder = Remainder.allCases[tally.images % Remainder.allCases.count]
                let scratch = try Recorder.scratch()
                try disk.image(remainder, &random).write(to: scratch.path)
                images.append((remainder, scratch))
                tally.images += 1
            }
            try await body(point, images, &tally)
        }
    }

    @Test(
        "after a power loss the old store is complete, and the new one is complete or refused",
        arguments: Rounds.quarter(PowerSubcommand.allCases)
    )
    func leavesAllOrNothing(subcommand: PowerSubcommand) async throws {
        let seed = Rounds.seed(20_261_123)
        var random = SplitMix64(seed: seed)
        let recorder = try Self.recorder(seed: seed)
        let store = recorder.root + "/store"
        let dump = recorder.marks + ".dump"
        try Data(try Tool.run(["dump", store]).output.utf8).write(to: URL(fileURLWithPath: dump))
        let right = "digest \(try Self.digest(store)) clean"
        let before = try Disk(recorder.root)
        let trace = try recorder.record(subcommand.arguments(recorder.root, dump))
        // A restored store has marks that its backup lacks.
        let rightNew =
            subcommand == .restore ? "digest \(try Self.digest(recorder.root + (subcommand.made ?? ""))) clean" : right
        var tally = PowerTally()
        try await Self.eachCut(of: trace, before: before, recorder: recorder, using: &random, tally: &tally) {
            (cut, images, tally) in
            let isDone = cut == trace.events.count
            let stores = ["/store"] + (subcommand.made.map { [$0] } ?? [])
            let looked = try Tool.run(
                ["look"] + images.flatMap { image in stores.map { image.directory.path + $0 } },
                program: Tool.worker
            )
            try #require(looked.lines.count == images.count * stores.count, "\(looked.errorOutput)")
            for (index, image) in images.enumerated() {
                let lines = looked.lines[(index * stores.count)..<((index + 1) * stores.count)]
                let place: Comment =
                    "\(subcommand), seed \(seed), cut \(cut) of \(trace.events.count), image \(index), \(image.remainder): \(lines)"
                try #require(lines.first == right, place)
                let made = lines.last ?? ""
                let word = made.split(separator: " ").dropFirst().first.map(String.init) ?? ""
                let code = made == rightNew ? "whole" : word
                tally.outcomes[code, default: 0] += 1
                let isRefused = made.hasPrefix("refused") && ["incomplete", "notFound", "damaged"].contains(code)
                try #require(made == rightNew || !isDone && isRefused, place)
                // The new store can be used, unless it is a backup.
                guard subcommand != .backup, subcommand != .load, made == rightNew else { continue }
                try #require(
                    try await FoundStore(image.directory.path + (subcommand.made ?? "/store")).errors == [],
                    place
                )
            }
        }
        print(
            "power loss under \(subcommand): \(tally.images) images of \(tally.cuts) cuts: \(tally.words(tally.outcomes))"
        )
    }

    /// Both files have the same entries, but the store's next commits go only to the new one.
    @Test("a power loss after a compaction does not bring back the old data file") func compactionLasts() throws {
        let recorder = try Self.recorder(seed: 1)
        let file = URL(fileURLWithPath: recorder.root + "/store/data.mdb")
        let (before, old) = (try Disk(recorder.root), try Data(contentsOf: file))
        let trace = try recorder.record(PowerSubcommand.compact.arguments(recorder.root, ""))
        let new = try Data(contentsOf: file)
        try #require(new != old)
        let image = try PowerLossTests.rebuilt(trace, before, unsynced: .none)
        #expect(Data(try #require(image.files["/store/data.mdb"])) == new)
    }

    @Test("after a power loss a new replica opens, and reaches the same state by the same log")
    func newReplica() async throws {
        let seed = 20_261_219 as UInt64
        var random = SplitMix64(seed: seed)
        let recorder = try Recorder()
        func arguments(_ root: String) -> [String] { ["apply", root + "/replica", "\(seed)", "20", "1"] }
        let before = try Disk(recorder.root)
        let trace = try recorder.record(arguments(recorder.root), program: Tool.worker)
        let scratch = try TemporaryDirectory()
        let right = try Tool.run(arguments(scratch.path), program: Tool.worker).lines
        try #require(right.count == 1)
        var tally = PowerTally()
        // The replica is created during the first of these events, and the sync of its first command follows soon.
        let points = Rounds.sample(1...min(trace.events.count, 60), step: 3)
        try await Self.eachCut(of: trace, before: before, recorder: recorder, using: &random, tally: &tally, at: points)
        { (cut, images, tally) in
            for (index, image) in images.enumerated() {
                let again = try Tool.run(arguments(image.directory.path), program: Tool.worker)
                try #require(
                    again.status == 0 && again.lines == right,
                    "cut \(cut) of \(trace.events.count), image \(index), \(image.remainder): \(again.errorOutput)"
                )
            }
        }
        print("power loss under a new replica: \(tally.images) images of \(tally.cuts) cuts")
    }

    private static func digest(_ store: String) throws -> String {
        let outcome = try Tool.run(["look", store], program: Tool.worker)
        return try #require(outcome.lines.first).split(separator: " ").dropFirst().first.map(String.init) ?? ""
    }
}
