import Foundation
import Holdfast
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@testable import RaftApply

@Suite("Calls that a restart has lost", .throttled) struct UnsyncedCallsTests {
    private static let time = Timestamp(milliseconds: 1)
    /// The indices of the calls that the member in `killed` has lost; its store has the call at index 100.
    private static let lost: [UInt64] = [102, 103, 105]

    private let directory: TemporaryDirectory
    private let killed: String
    private var file: String { killed + "/" + UnsyncedCalls.fileName }

    /// Leaves a member's files as a kill would, and snapshots from before, amid and after the lost calls.
    init() async throws {
        directory = try TemporaryDirectory()
        killed = directory.appending("killed")
        let path = directory.appending("running")
        var plug = try await Plugs.open(path)
        try Self.call(plug, at: 100)
        try plug.snapshot(to: directory.appending("snapshot-100"))
        await plug.close()
        try FileManager.default.copyItem(atPath: path, toPath: killed)

        plug = try await Plugs.open(path)
        // In a single batch, the calls are recorded before any periodic sync can cover them.
        let pause = await plug.engine.applier.queue.pause()
        for index in Self.lost { try Self.call(plug, at: index) }
        pause?.resume()
        try plug.snapshot(to: directory.appending("snapshot-105"))
        try FileManager.default.copyItem(atPath: path + "/" + UnsyncedCalls.fileName, toPath: file)
        await plug.close()

        plug = try await Plugs.open(directory.appending("other"))
        for index: UInt64 in [100, 102] { try Self.call(plug, at: index) }
        try plug.snapshot(to: directory.appending("snapshot-102"))
        await plug.close()
    }

    private static func call(_ plug: RaftPlug, at index: UInt64, value: String = "v") throws(HoldfastError) {
        try plug.apply(appending: [.put("\(index)", value)], to: ["eu"], at: index, time: time)
    }

    /// Starts the killed member, lets `host` make its calls, and returns why the member has stopped.
    private func restart(_ host: (RaftPlug) throws -> Void) async throws -> HoldfastError? {
        let plug = try await Plugs.open(killed)
        // A call fails only if the member has stopped.
        try? host(plug)
        try? plug.sync()
        let failure = plug.replica.stateMachine.failure
        await plug.close()
        return failure
    }

    private func correctHost(_ plug: RaftPlug) throws {
        for index in [100] + Self.lost + [106] { try Self.call(plug, at: index) }
    }

    enum Mistake: CaseIterable { case ownIndex, emptyEntry, note, skipsOne, changesOne, omitsWrites }

    @Test("a skipped or changed call stops the member until its host is corrected", arguments: Mistake.allCases)
    func mistake(mistake: Mistake) async throws {
        let missed: UInt64 = [.ownIndex, .emptyEntry, .note].contains(mistake) ? 102 : 103
        for _ in 0..<2 {
            let failure = try await restart { plug in
                if missed == 103 { try Self.call(plug, at: 102) }
                switch mistake {
                case .ownIndex: try Self.call(plug, at: 106)
                case .emptyEntry: plug.apply([], at: 105)
                case .note: plug.apply(Note.read(1).encoded(), at: 106)
                case .skipsOne: try Self.call(plug, at: 105)
                case .changesOne: try Self.call(plug, at: 103, value: "other")
                case .omitsWrites:
                    plug.apply([], at: 103)
                    try plug.sync()
                    try Self.call(plug, at: 105)
                }
                #expect(plug.durableIndex < missed)
            }
            #expect(failure?.code == .logConflict)
            #expect(failure?.message.contains("The call for log index \(missed) ") == true)
        }
        #expect(try await restart(correctHost) == nil)
        #expect(!FileManager.default.fileExists(atPath: file))
    }

    @Test("a member that is closed before the calls are repeated still expects them") func interrupted() async throws {
        #expect(try await restart { try Self.call($0, at: 102) } == nil)
        #expect(try await restart { try Self.call($0, at: 106) }?.message.contains("index 103 ") == true)
    }

    @Test("a restored snapshot stands for exactly the calls that it covers", arguments: [100, 102, 105])
    func snapshot(index: Int) async throws {
        let failure = try await restart { plug in
            try plug.restore(from: directory.appending("snapshot-\(index)"))
            try Self.call(plug, at: 106)
        }
        let missed = Self.lost.first { $0 > index }
        #expect(failure.map { $0.message.contains("index \(missed ?? 0) ") } == missed.map { _ in true })
        #expect(try await restart { plug in for index in Self.lost { try Self.call(plug, at: index) } } == nil)
    }

    @Test("after a rollback, neither the member nor its old file expects the calls") func rollback() async throws {
        let (copy, old) = (directory.appending("copy"), try Data(contentsOf: URL(fileURLWithPath: file)))
        try RaftPlug.copyForRollback(directory.appending("snapshot-100"), to: copy, epochSeen: 1)
        let failure = try await restart { plug in
            try plug.restore(from: copy)
            plug.apply([], at: 101)
            try plug.sync()
            // An earlier release would make the rollback too, but leave the file alone.
            try FileManager.default.copyItem(atPath: killed, toPath: directory.appending("downgraded"))
            try Self.call(plug, at: 106)
        }
        #expect(failure == nil)
        try FileManager.default.removeItem(atPath: killed)
        try FileManager.default.moveItem(atPath: directory.appending("downgraded"), toPath: killed)
        try old.write(to: URL(fileURLWithPath: file))
        #expect(try await restart { try Self.call($0, at: 106) } == nil)
    }

    @Test("a file that is newer than a restored store is ignored") func newerFile() async throws {
        let machine = try await FailoverStateMachine.open(at: directory.appending("running"), cluster: [7])
        var calls = UnsyncedCalls(of: machine)
        calls.record([Self.entry(110)])
        let newer = try Data(contentsOf: URL(fileURLWithPath: machine.path + "/" + UnsyncedCalls.fileName))
        await machine.close()
        try newer.write(to: URL(fileURLWithPath: file))
        #expect(try await restart { try Self.call($0, at: 111) } == nil)
    }

    @Test("the member runs if the file is deleted, or cannot be written", arguments: [false, true])
    func withoutFile(isBlocked: Bool) async throws {
        try FileManager.default.removeItem(atPath: file)
        if isBlocked { try FileManager.default.createDirectory(atPath: file, withIntermediateDirectories: false) }
        #expect(try await restart { try Self.call($0, at: 106) } == nil)
    }

    @Test("the first call after a periodic sync is recorded without waiting for others") func firstCall() async throws {
        let plug = try await Plugs.open(directory.appending("lingering"))
        plug.engine.applier.queue.enqueue(Self.entry(1), lingerMilliseconds: 3_600_000)
        try await until { plug.durableIndex == 1 }
        await plug.close()

        let queue = ApplyQueue()
        queue.expediteNext()
        for entry in [LogEntry(index: 1, command: []), Self.entry(2)] {
            queue.enqueue(entry, lingerMilliseconds: 3_600_000)
            guard case .apply(let entries) = await queue.next() else { break }
            #expect(entries == [entry])
        }
    }

    private static func entry(_ index: UInt64) -> LogEntry {
        LogEntry(index: index, command: CommittedAppend([.put("\(index)", "v")], to: ["eu"], time: time).encoded())
    }

    @Test(
        "an intact file has every unsynced call, and a damaged one stops no correct host",
        arguments: Rounds.seeds(3, thorough: 100)
    )
    func randomBatches(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let machine = try await FailoverStateMachine.open(at: directory.appending("new"), cluster: [7], options: .small)
        let url = URL(fileURLWithPath: machine.path + "/" + UnsyncedCalls.fileName)
        var calls = UnsyncedCalls(of: machine)
        var (index, older) = (UInt64(0), Data())
        for _ in 0..<20 {
            var unsynced: [LogEntry] = []
            for _ in 0..<Int.random(in: 1...4, using: &random) {
                let batch = (0..<Int.random(in: 1...9, using: &random)).map { _ in
                    index += .random(in: 1...3, using: &random)
                    return Self.entry(index)
                }
                calls.record(batch)
                unsynced += batch
            }
            var restarted = UnsyncedCalls(of: machine)
            for entry in unsynced {
                #expect(restarted.awaitedIndex == entry.index, "seed \(seed)")
                try restarted.requireRepetition(in: [entry])
            }
            #expect(restarted.awaitedIndex == nil, "seed \(seed)")

            let intact = try Data(contentsOf: url)
            let cut = Int.random(in: 0..<intact.count, using: &random)
            var flipped = intact
            flipped[cut] ^= 1
            for damaged in [flipped, intact.prefix(cut), intact.prefix(cut) + older.dropFirst(cut), older, intact] {
                try damaged.write(to: url)
                restarted = UnsyncedCalls(of: machine)
                try restarted.requireRepetition(in: unsynced + [Self.entry(.max)])
            }
            older = intact
            _ = try await machine.apply(unsynced)
            _ = try await machine.sync()
        }
        await machine.close()
    }
}
