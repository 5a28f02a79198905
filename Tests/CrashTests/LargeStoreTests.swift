import Foundation
import HoldfastStoreTools
import HoldfastTesting
import RegionFailover
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// A store with a tenth of its entries parked at random, which is taken through every command that copies or requeues.
///
/// Its gaps are too many for one line of a dump and for one row of requeued entries. Together with the identities that
/// the move's target has, they are also too many for a deduplication window.
private struct LargeStore {
    private let directory: TemporaryDirectory
    private let killer: String
    private let count = UInt64(Rounds.count(26_000, variable: "HOLDFAST_LARGE_ENTRIES"))
    private var random = SplitMix64(seed: Rounds.seed(1))
    /// The values of the queued entries and of the dead letters; each is the write's first position.
    private(set) var (queued, parked) = ([UInt64](), [UInt64]())

    init() throws {
        directory = try TemporaryDirectory()
        killer = try Tool.library("killer", in: directory.path)
        var lines: [String] = []
        for number in 1...count {
            let isParked = Int.random(in: 0..<10, using: &random) == 0
            if isParked { parked.append(number) } else { queued.append(number) }
            lines.append(Self.line(number, key: "\(isParked ? "import" : "user")/\(number % 500)"))
        }
        try create("first", lines)
        try run("park", path("first"), "--region", "eu", "--key-prefix", "import/", "--yes")
    }

    private static func line(_ number: UInt64, key: String) -> String {
        #"{"origin":"us","incarnation":1,"sequence":\#(number),"key":"\#(key)","value":"\#(number)"}"#
    }

    func path(_ name: String) -> String { directory.appending(name) }

    private func create(_ name: String, _ lines: [String]) throws {
        try run("init", path(name), "--local", "us", "--regions", "us,eu")
        try run("append", path(name), "--region", "eu", "--batch", "4000", input: lines.joined(separator: "\n"))
    }

    /// Creates an empty queue that has accepted almost as many ranges of higher identities as it can remember.
    func createTarget(_ name: String) throws {
        let ranges = UInt64(StoreLimits.seenRangesMax - 1000)
        try create(name, (1...ranges).map { Self.line(count + 2 * $0, key: "other") })
        try run("ack", path(name), "--region", "eu", "--through", "\(ranges)")
    }

    @discardableResult func run(_ arguments: String..., input: String? = nil) throws -> String {
        let outcome = try Tool.run(arguments, input: input)
        try #require(outcome.status == 0, "\(arguments): \(outcome.errorOutput)")
        return outcome.output
    }

    /// Kills the command at ever later calls that change a file, and calls `afterKill` each time, until it succeeds.
    mutating func finish(_ arguments: [String], afterKill: (Self) throws -> Void) throws {
        for call in sequence(first: Int.random(in: 2...5, using: &random), next: { $0 * 3 }) {
            let environment = ["LD_PRELOAD": killer, "KILL_AT": "\(call)", "KILL_TORN": "1"]
            let outcome = try Tool.run(arguments, environment: environment)
            guard outcome.isSignalled else {
                return try #require(outcome.status == 0 && call > 5, "\(arguments), \(call): \(outcome.errorOutput)")
            }
            try afterKill(self)
        }
    }

    /// Runs a command that creates `copy`; what a kill leaves there must be refused, or be complete.
    mutating func make(_ copy: String, by arguments: String...) throws {
        try finish(arguments) { store in
            if (try? StoreReader.open(store.path(copy))) != nil { try store.expectUnchanged(copy) }
            try? FileManager.default.removeItem(atPath: store.path(copy))
        }
        try expectUnchanged(copy)
    }

    private func expectUnchanged(_ name: String) throws {
        let (found, letters) = try content(name)
        try #require(found.elementsEqual(queued) && letters.elementsEqual(parked), "\(name) has other writes")
    }

    /// The values of a store's entries and dead letters.
    func content(_ name: String) throws -> (queued: [UInt64?], parked: [UInt64?]) {
        func number(_ write: OutstandingWrite) -> UInt64? { UInt64(String(decoding: write.value, as: UTF8.self)) }
        let reader = try StoreReader.open(path(name))
        var letters: [UInt64?] = []
        try reader.withSnapshot { (view) throws(HoldfastError) in
            try view.deadLetters(of: "eu", from: 0) { letter in
                letters.append(number(letter.write))
                return true
            }
        }
        return (try reader.entries(of: "eu").map { number($0.write) }, letters)
    }
}

@Suite("A large store with scattered gaps", .throttled) struct LargeStoreTests {
    @Test("every copy, a retry and a move keep all writes in their order, and finish after a kill") func journey()
        throws
    {
        var store = try LargeStore()
        let path = store.path
        let dump = try store.run("dump", path("first"))
        // A dump changes no file, so all that a kill can do is to cut its output.
        let cut = String(decoding: dump.utf8.prefix(dump.utf8.count / 2), as: UTF8.self)
        #expect(try Tool.run(["load", path("loaded")], input: cut).status == 65)
        try dump.write(toFile: path("dump"), atomically: false, encoding: .utf8)
        try store.make("loaded", by: "load", path("loaded"), path("dump"))
        try store.make("backup", by: "backup", path("loaded"), "--to", path("backup"))
        try store.make("restored", by: "restore", path("backup"), "--to", path("restored"), "--epoch", "1", "--yes")
        try store.make("compacted", by: "compact", path("restored"), "--to", path("compacted"))
        try store.make("last", by: "recover", path("compacted"), "--to", path("last"))

        let all: [UInt64?] = store.queued + store.parked
        try store.finish(["dlq", "retry", path("last"), "--region", "eu", "--all", "--force"]) { store in
            let (queued, parked) = try store.content("last")
            try #require(queued.count + parked.count == all.count && Set(queued + parked) == Set(all))
        }
        // The record of the retried entries has many rows now, which a copy must carry too.
        try store.run("compact", path("last"), "--in-place", "--yes")

        try store.createTarget("target")
        let move = ["move", path("last"), "--region", "eu", "--to-store", path("target"), "--yes"]
        let refusal = try Tool.run(move + ["--format", "json"])
        #expect(refusal.errorOutput.contains("identityBelowFloor") && refusal.errorOutput.contains("--as-new"))
        #expect(try store.content("target").queued.isEmpty)
        try store.finish(move + ["--as-new", "--force"]) { store in
            try #require(Set(try store.content("last").queued + store.content("target").queued).count == all.count)
        }
        let (left, arrived) = (try store.content("last"), try store.content("target"))
        #expect(left.queued.isEmpty && left.parked.isEmpty)
        let isInOrder = arrived.queued == all
        #expect(isInOrder)
        for name in ["last", "target"] { #expect(try StoreCheck.run(path(name), level: .deep).isClean) }
    }
}
