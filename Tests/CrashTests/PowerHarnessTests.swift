import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import DurabilityTests

/// Tests disks that do more harm than real ones; each store is opened in a process of its own.
@Suite("A power loss beyond the assumptions", .serialized, .throttled) struct PowerHarnessTests {
    private static let images = max(20, PowerTally.imagesWanted / 10)
    private static let seed = 20_261_124 as UInt64

    /// The result of opening an image.
    private enum Verdict: String {
        /// The store opened, and every promise was kept.
        case right
        /// The store was refused with a typed error.
        case refused
        /// A signal ended the process.
        case ended
        /// The store opened, but its own check or the promises show that it is wrong.
        case wrong
    }

    private static func verdict(_ image: DiskImage, _ cut: Int, _ judge: inout Judge) throws -> (Verdict, [String]) {
        let scratch = try Recorder.scratch()
        try image.write(to: scratch.path)
        let store = scratch.path + "/store"
        let opened = try Tool.run(["open", store], program: Tool.worker)
        guard !opened.isSignalled, opened.status == 0, let line = opened.lines.first else {
            return (.ended, [opened.errorOutput])
        }
        if line.hasPrefix("refused") { return (.refused, [line]) }
        guard !line.hasPrefix("errors") else { return (.wrong, [line]) }
        var found = FoundStore(state: try JSONDecoder().decode(PowerState.self, from: Data(line.utf8)))
        // The store's check found no error, so this process can read the store.
        try found.readEntries(store)
        let faults = judge.faults(of: found, at: cut)
        return (faults.isEmpty ? .right : .wrong, faults)
    }

    @Test("without the syncs some images break a promise, so the tests can find a lost promise")
    func syncsMatter() throws {
        let recorder = try Recorder()
        var disk = try Disk(recorder.root)
        let trace = try PowerLossTests.record(recorder, seed: Self.seed, steps: 25)
        let timeline = try Timeline(trace)
        var judge = Judge(timeline)
        disk.syncsIgnoredFrom = timeline.created
        var random = SplitMix64(seed: Self.seed)
        let points = (0..<Self.images).map { _ in
            Int.random(in: (timeline.created + 1)...trace.events.count, using: &random)
        }
        var counts: [String: Int] = [:]
        for point in points.sorted() {
            while disk.cut < point { try disk.happen(trace.events[disk.cut]) }
            let kind = [Remainder.none, .writes, .sectors, .before].randomElement(using: &random) ?? .none
            let (verdict, _) = try Self.verdict(disk.image(kind, &random), point, &judge)
            counts[verdict.rawValue, default: 0] += 1
        }
        print("power loss without the syncs: \(points.count) images: \(PowerTally().words(counts)), seed \(Self.seed)")
        #expect(counts["right", default: 0] < points.count)
        #expect(counts["wrong", default: 0] + counts["refused", default: 0] > 0)
    }

    /// LMDB makes one assumption about writes: its meta page is in one sector, which is written completely or not at
    /// all.
    ///
    /// This test tears the page at words of 8 bytes, in any way. `holdfast recover` is meant for the stores that are
    /// refused then.
    @Test("with a torn meta page the store is right or refused, and recover restores what was promised")
    func tornMeta() async throws {
        let recorder = try Recorder()
        var disk = try Disk(recorder.root)
        let trace = try PowerLossTests.record(recorder, seed: Self.seed, steps: 25)
        let timeline = try Timeline(trace)
        var judge = Judge(timeline)
        var random = SplitMix64(seed: Self.seed)
        let metas = trace.events.indices.dropLast().filter { index in
            guard index > timeline.created, case .durable(_, index) = trace.events[index + 1] else { return false }
            return true
        }
        var counts: [String: Int] = [:]
        for meta in (0..<Self.images).compactMap({ _ in metas.randomElement(using: &random) }).sorted() {
            while disk.cut <= meta { try disk.happen(trace.events[disk.cut]) }
            let image = disk.image(.all, torn: meta, &random)
            let (verdict, faults) = try Self.verdict(image, meta + 1, &judge)
            counts[verdict.rawValue, default: 0] += 1
            if verdict == .wrong || verdict == .ended { print("torn meta page at \(meta): \(verdict) \(faults)") }
            guard verdict == .refused else { continue }
            let (isComplete, missing) = try await Self.recovered(image, meta + 1, &judge)
            counts[isComplete ? "recovered as complete" : "recovered as incomplete", default: 0] += 1
            #expect(missing == [], "torn meta page at \(meta), complete: \(isComplete)")
        }
        print("power loss with a torn meta page: \(PowerTally().words(counts)), seed \(Self.seed)")
        #expect(counts["wrong"] == nil && counts["ended"] == nil)
        // Both results must occur, or the test would not distinguish them.
        let recovered = counts.filter { $0.key.hasPrefix("recovered") }.values.reduce(0, +)
        #expect(counts["right", default: 0] > 0 && counts["refused", default: 0] > 0)
        #expect(recovered == counts["refused"])
    }

    /// Recovers an image, and returns the errors of the new store.
    ///
    /// If `recover` says that the store is complete, every deviation from the promises is an error. Otherwise only
    /// missing entries are.
    private static func recovered(
        _ image: DiskImage,
        _ cut: Int,
        _ judge: inout Judge
    ) async throws -> (isComplete: Bool, faults: [String]) {
        let scratch = try Recorder.scratch()
        try image.write(to: scratch.path)
        let new = scratch.path + "/recovered"
        let now = Timestamp(milliseconds: 1_800_000_000_000)
        let report = try StoreRecover.run(
            scratch.path + "/store",
            to: new,
            knowing: StoreRecover.Overrides(local: "us", epoch: 1),
            now: now
        )
        let found = try await FoundStore(new)
        return (
            report.isComplete,
            report.isComplete ? judge.faults(of: found, at: cut) : judge.missing(from: found, at: cut)
        )
    }
}
