import Foundation
import Glibc
import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// The length of the suite, from the environment.
private enum Length {
    /// The number of seeds for the kills at each point.
    static let seeds = Rounds.requested ?? 1
    /// A seed whose workloads reach every kill point; some others never merge blocks.
    static let coveringSeed: UInt64 = 20_261_123
    /// The first seed.
    static let seed = Rounds.seed(coveringSeed)
}

/// The results of all kills.
private struct KillTally {
    var killed = 0
    var notReached = 0
    var old = 0
    var new = 0
    /// Controller calls that were in flight: not applied (`old`), and applied (`new`).
    var calls = (old: 0, new: 0)
    var perPoint: [FaultPoint: Int] = [:]

    /// Counts whether the new store was there, and checks this at points where it must or must not be.
    mutating func note(isNew: Bool, at point: FaultPoint, of scenario: KillScenario, _ comment: Comment) {
        if let must = Self.isNew(at: point, of: scenario) { #expect(isNew == must, comment) }
        if isNew { new += 1 } else { old += 1 }
    }

    private static func isNew(at point: FaultPoint, of scenario: KillScenario) -> Bool? {
        switch point {
        case .compactRename, .compactSync, .compactRemove, .backup, .restore, .recover: true
        // In place, the complete file does not have the store's name yet.
        case .buildComplete, .buildCompleteAgain, .buildNamesSync: ![.compact, .train].contains(scenario)
        case .buildBegin, .buildFlush, .buildFinish, .buildProve, .dictionaryTrain, .dictionaryPut, .compactCopy,
            .copyLock, .loadBegin, .loadBlock, .loadRow, .loadFinish, .recoverRead, .recoverQueue:
            false
        default: nil
        }
    }

    mutating func add(_ outcome: Tool.Outcome, _ point: FaultPoint, _ comment: Comment) {
        if outcome.isSignalled {
            #expect(outcome.status == SIGKILL, comment)
            killed += 1
            perPoint[point, default: 0] += 1
        } else {
            #expect(outcome.status == 0, "\(comment): \(outcome.output)\(outcome.errorOutput)")
            notReached += 1
        }
    }
}

@Suite("A process that is killed at a named step", .serialized, .throttled) struct FaultPointTests {
    @Test("the tests reach every named step, and kill a process at each of them") func visited() async throws {
        let template = try await KillTemplate.shared(seed: Length.coveringSeed)
        var visited: Set<FaultPoint> = []
        // The tests below kill at each of these, and fail where they do not.
        var killed: Set<FaultPoint> = []
        for scenario in KillScenario.allCases {
            let points = try KillSite(scenario, seed: Length.coveringSeed, template).visits().keys
            visited.formUnion(points)
            killed.formUnion(points.filter { scenario != .control && Self.isOwn($0, of: scenario) })
        }
        #expect(Set(FaultPoint.allCases).subtracting(visited) == [], "no workload reaches these")
        #expect(Set(FaultPoint.allCases).subtracting(killed) == [], "nothing is killed at these")
        #expect(FaultPoint.allCases.count >= 27)
    }

    @Test("only the tests' own worker can be killed at a named step") func unarmed() throws {
        let directory = try TemporaryDirectory()
        let log = directory.appending("log")
        let environment = ["HOLDFAST_FAULT": "begin:1", "HOLDFAST_FAULT_LOG": log]
        let made = try Tool.run(
            ["init", directory.appending("store"), "--local", "us", "--regions", "us,eu"],
            environment: environment
        )
        #expect(made.status == 0 && !made.isSignalled)
        #expect(!FileManager.default.fileExists(atPath: log))
        for text in ["begin", "begin:0", "nothing:1", "begin:1:2", ":1", ""] {
            let arguments = [
                "work", directory.appending("other"), directory.appending("journal"), "1", "0", "1", "leave",
            ]
            let refused = try Tool.run(
                arguments,
                program: Tool.worker,
                environment: ["HOLDFAST_FAULT": text]
            )
            #expect(refused.status == 64, "\(text)")
        }
        // No code that ships may call it.
        for folder in ["Sources", "Tools"] {
            let files = FileManager.default.enumerator(at: Tool.source(folder), includingPropertiesForKeys: nil)
            while let file = files?.nextObject() as? URL {
                guard file.pathExtension == "swift", file.lastPathComponent != "FaultPoint.swift" else { continue }
                #expect(try !String(contentsOf: file, encoding: .utf8).contains("FaultPoint.arm"), "\(file.path)")
            }
        }
    }

    @Test(
        "after a kill at a named step, no promised write is lost or doubled, and the store can be opened",
        arguments: 0..<Length.seeds
    )
    func work(share: Int) async throws {
        let seed = Length.seed &+ UInt64(share)
        var random = SplitMix64(seed: seed)
        let visits = try KillSite(empty: seed).visits()
        var tally = KillTally()
        var written = ConservationTally(issued: 0)
        var site: KillSite?
        var verifier: CrashVerifier?
        var life: UInt64 = 0
        func end(_ verifier: CrashVerifier) {
            written.add(verifier.oracle.tally)
            tally.calls.old += verifier.interruptedCalls.old
            tally.calls.new += verifier.interruptedCalls.new
        }
        for point in visits.keys.sorted(by: { $0.rawValue < $1.rawValue }).shuffled(using: &random) {
            // A store has several lives, each of which begins where the one before was killed.
            if life == 8 || site == nil || Self.making.contains(point) {
                if let verifier { end(verifier) }
                let fresh = try KillSite(empty: seed)
                (site, life) = (fresh, 0)
                verifier = CrashVerifier(store: fresh.store, journal: fresh.journal, seed: seed)
            }
            guard let site else { continue }
            let most = Self.making.contains(point) ? 1 : max(1, (visits[point] ?? 1) / 2)
            let count = Int.random(in: 1...most, using: &random)
            let comment: Comment = "point \(point), count \(count), life \(life), seed \(seed)"
            tally.add(try site.run(life: life, killing: (point, count)), point, comment)
            let violations = try verifier?.verify() ?? []
            #expect(violations == [], comment)
            life += 1
            if tally.perPoint[point] == nil { end(try Self.killAtOnce(point, seed: seed, &tally)) }
        }
        if let verifier { end(verifier) }
        print(
            "kill points, at work: \(tally.killed) kills at \(tally.perPoint.count) points, not reached at "
                + "first: \(tally.notReached), writes acknowledged \(written.acknowledged), received \(written.received), again "
                + "\(written.redelivered), drained \(written.drained), dropped \(written.dropped), calls of the controller that had "
                + "not happened \(tally.calls.old), that had \(tally.calls.new), seed \(seed)"
        )
        #expect(tally.killed > tally.notReached)
        if seed == Length.coveringSeed { #expect(tally.killed > tally.notReached * 4 && tally.calls.old > 0) }
        // Whether blocks are merged also depends on timing, so a workload that merges rarely may not do so again.
        let optional: Set<FaultPoint> = seed == Length.coveringSeed ? [] : [.blocksMerge]
        #expect(
            Set(tally.perPoint.keys).subtracting(optional) == Set(visits.keys).subtracting(optional),
            "each point that the work visits is one of a kill"
        )
    }

    /// Kills at the first visit of a point, in the first life that reaches it.
    private static func killAtOnce(
        _ point: FaultPoint,
        seed: UInt64,
        _ tally: inout KillTally
    ) throws -> CrashVerifier {
        let site = try KillSite(empty: seed)
        var verifier = CrashVerifier(store: site.store, journal: site.journal, seed: seed)
        for life in 0...1 as ClosedRange<UInt64> where tally.perPoint[point] == nil {
            let comment: Comment = "point \(point), at once, life \(life), seed \(seed)"
            tally.add(try site.run(life: life, killing: (point, 1)), point, comment)
            try expectNone(&verifier, comment)
        }
        return verifier
    }

    @Test(
        "after a kill at a named step, a controller's call has happened completely or not at all",
        arguments: 0..<Length.seeds
    )
    func control(share: Int) throws {
        let seed = Length.seed &+ UInt64(share)
        var random = SplitMix64(seed: seed)
        let visits = try KillSite(empty: seed, .control).visits()
        let site = try KillSite(empty: seed, .control)
        var verifier = CrashVerifier(store: site.store, journal: site.journal, seed: seed)
        var tally = KillTally()
        let points: [FaultPoint] = [
            .controllerRow, .event, .regionAdd, .regionRemove, .regionRows, .put, .delete, .commitBefore, .commitAfter,
        ]
        let planned = (points + points + [.commitAfter, .commitAfter]).shuffled(using: &random)
        // Some seeds need more kills until one interrupts a call that has already been committed.
        let spare = [FaultPoint](repeating: .commitAfter, count: 50)
        for (life, point) in (planned + spare).enumerated() {
            guard life < planned.count || verifier.interruptedCalls.new == 0 else { break }
            let count = Int.random(in: 1...max(1, (visits[point] ?? 0) / 3), using: &random)
            let comment: Comment = "point \(point), count \(count), life \(life), seed \(seed)"
            tally.add(try site.run(life: UInt64(life), killing: (point, count)), point, comment)
            let violations = try verifier.verify()
            #expect(violations == [], comment)
        }
        let calls = verifier.interruptedCalls
        print(
            "kill points, calls of the controller: \(tally.killed) kills at \(tally.perPoint.count) points, not reached: "
                + "\(tally.notReached), had not happened \(calls.old), had \(calls.new), seed \(seed)"
        )
        #expect(tally.killed > tally.notReached && Set(points.map { visits[$0] != nil }) == [true])
        if seed == Length.coveringSeed { #expect(tally.killed > tally.notReached * 4) }
        #expect(calls.old > 0 && calls.new > 0)
    }

    /// The steps of creating a store, which only its first life reaches.
    private static let making: Set<FaultPoint> = [
        .directoryMake, .tablesMake, .namesSync, .parentSync, .storeNote, .lockTake, .lockFileMake, .environmentOpen,
    ]

    @Test(
        "a rewrite that is killed at a named step leaves the complete old store or the complete new one",
        arguments: Rounds.quarter(KillScenario.allCases.filter { !$0.makesStore }),
        0..<Length.seeds
    )
    func rewriting(scenario: KillScenario, share: Int) async throws {
        let seed = Length.seed &+ UInt64(share)
        var random = SplitMix64(seed: seed)
        let template = try await KillTemplate.shared(seed: seed)
        let visits = try KillSite(scenario, seed: seed, template).visits()
        var tally = KillTally()
        for point in visits.keys.sorted(by: { $0.rawValue < $1.rawValue }) where Self.isOwn(point, of: scenario) {
            var site = try KillSite(scenario, seed: seed, template)
            let count = Int.random(in: 1...max(1, visits[point] ?? 1), using: &random)
            let comment: Comment = "\(scenario), point \(point), count \(count), seed \(seed)"
            var outcome = try site.run(life: 1, killing: (point, count))
            // Concurrent callers share more or fewer commits, so the last visit may not happen.
            if !outcome.isSignalled, outcome.status == 0 {
                site = try KillSite(scenario, seed: seed, template)
                outcome = try site.run(life: 1, killing: (point, 1))
            }
            tally.add(outcome, point, comment)
            try await verify(site, template: template, point: point, comment: comment, tally: &tally)
        }
        print(
            "kill points, \(scenario): \(tally.killed) kills at \(tally.perPoint.count) points, not reached: "
                + "\(tally.notReached), old \(tally.old), new \(tally.new), seed \(seed)"
        )
        #expect(tally.killed > 0 && tally.notReached == 0)
        if ![.damage, .leftover, .remove].contains(scenario) { #expect(tally.old > 0 && tally.new > 0) }
    }

    /// Whether a scenario has to test a point: a short run tests each point in one scenario only.
    private static func isOwn(_ point: FaultPoint, of scenario: KillScenario) -> Bool {
        guard Length.seeds == 1 else { return true }
        return switch scenario {
        case .damage: [.quarantine, .commitBefore, .commitAfter].contains(point)
        case .leftover: point == .leftoverRemove
        case .train: [.dictionaryTrain, .dictionaryPut, .compactRename].contains(point)
        case .copy: [.copyLock, .buildProve, .buildCompleteAgain].contains(point)
        case .backup: [.backup, .buildFinish].contains(point)
        case .restore: [.restore, .buildProve, .buildComplete].contains(point)
        case .recover: [.recoverRead, .recoverQueue, .recover, .loadRow, .buildComplete].contains(point)
        case .load: [.loadBegin, .loadBlock, .loadRow, .loadFinish, .buildComplete].contains(point)
        case .remove: [.removal, .commitBefore, .commitAfter].contains(point)
        case .work, .control, .compact: true
        }
    }

    private func verify(
        _ site: KillSite,
        template: KillTemplate,
        point: FaultPoint,
        comment: Comment,
        tally: inout KillTally
    ) async throws {
        var verifier = CrashVerifier(store: site.store, journal: site.journal, seed: site.seed)
        if ![.recover, .remove].contains(site.scenario) { try Self.expectNone(&verifier, comment) }
        switch site.scenario {
        case .remove:
            let before = try StoreReader.open(template.site(false).store).entries(of: "eu").count
            #expect([before, before - 2].contains(try StoreReader.open(site.store).entries(of: "eu").count), comment)
            #expect(try site.run(life: 2).status == 0, comment)
            #expect(try StoreReader.open(site.store).entries(of: "eu").count == before - 2, comment)
            #expect(try StoreCheck.run(site.store, level: .full).isClean, comment)
        case .damage, .leftover:
            let again = try site.run(life: 2)
            #expect(again.status == 0, "\(comment): \(again.output)\(again.errorOutput)")
            try Self.expectNone(&verifier, comment)
        case .compact, .train:
            let source = try KillSite.digest(template.site(false).store)
            #expect(try KillSite.digest(site.store).whole == source.whole, comment)
            let isNew = try Self.size(site) != Self.size(template.site(false))
            tally.note(isNew: isNew, at: point, of: site.scenario, comment)
            let again = try site.run(life: 2)
            #expect(again.status == 0, "\(comment): \(again.output)\(again.errorOutput)")
            #expect(try KillSite.digest(site.store).whole == source.whole, comment)
            let names = try FileManager.default.contentsOfDirectory(atPath: site.store)
            #expect(Set(names).isSubset(of: ["LOCK", "data.mdb", "lock.mdb", "reserve"]), comment)
            try Self.expectNone(&verifier, comment)
        default:
            let source = try KillSite.digest(template.site(false).store)
            var isNew = true
            do {
                #expect(try KillSite.digest(site.new).whole == source.whole, comment)
                #expect(try StoreCheck.run(site.new, level: .full).isClean, comment)
            } catch let error as HoldfastError {
                #expect([.notFound, .incomplete].contains(error.code), "\(comment): \(error)")
                isNew = false
            }
            tally.note(isNew: isNew, at: point, of: site.scenario, comment)
            try? FileManager.default.removeItem(atPath: site.new)
            let again = try site.run(life: 2)
            #expect(again.status == 0, "\(comment): \(again.output)\(again.errorOutput)")
            #expect(try KillSite.digest(site.new).whole == source.whole, comment)
        }
    }

    private static func expectNone(_ verifier: inout CrashVerifier, _ comment: Comment) throws {
        let violations = try verifier.verify()
        #expect(violations == [], comment)
    }

    private static func size(_ site: KillSite) throws -> Int {
        try FileManager.default.attributesOfItem(atPath: site.store + "/data.mdb")[.size] as? Int ?? 0
    }
}
