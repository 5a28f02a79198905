import Foundation
import Holdfast
import HoldfastTesting
import RegionFailover
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase
@testable import HoldfastReceiver

/// Whether to make a new set of fixtures, as CONTRIBUTING describes.
private let makesFixtures = ProcessInfo.processInfo.environment["HOLDFAST_FIXTURES"] == "make"

/// The fixtures, and the special properties of some of them.
private enum Kept {
    static let stores = Fixture.all.filter { !$0.isLedger }
    static let ledgers = Fixture.all.filter(\.isLedger)
    /// Fixtures that no program of version 1 opens, with the exit status and parts of the advice.
    static let refused: [String: (status: Int32, advice: [String])] = [
        "newer-version": (
            78, ["Use a newer holdfast", "format \(UInt32.max)", "up to format \(Superblock.currentVersion)"]
        ),
        "unknown-feature": (78, ["Use a newer holdfast", "features \(1 << 63 as UInt64)"]),
        "incomplete": (65, ["load or copy again into a new directory"]),
    ]
    /// Fixtures that can only be read, with a part of the error for a writer.
    static let readOnly: [String: String] = [
        "backup": "holdfast restore", "plug": "replica", "plug-numbered": "replica", "replicated": "replica",
        "unknown-read-compatible-feature": "newer",
    ]
}

@Suite("A store of an earlier version", .serialized, .throttled) struct CompatibilityTests {
    private let directory: TemporaryDirectory
    private var path: String { directory.appending("store") }

    init() throws { directory = try TemporaryDirectory() }

    @Test("there are fixtures of every version that was ever written") func complete() {
        for version in 1...Superblock.currentVersion {
            let names = Fixture.all.filter { $0.version == "version-\(version)" }.map(\.name)
            #expect(names.contains("queues") && names.contains("ledger"), "there are no fixtures of version \(version)")
        }
    }

    @Test(
        "every read subcommand prints the same for an old store as when the store was made",
        arguments: Rounds.quarter(Kept.stores)
    )
    func reads(fixture: Fixture) throws {
        let kept = try fixture.fingerprint()
        try fixture.copy(to: path)
        let data = try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb"))
        let expected = Reading(try String(contentsOf: fixture.expected, encoding: .utf8))
        let difference = try Reading(store: path).difference(from: expected)
        #expect(difference == nil, "\(fixture): \(difference ?? "")")
        #expect(try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb")) == data, "reading changed \(fixture)")
        #expect(try fixture.fingerprint() == kept)
    }

    @Test("an old store keeps its lease time and its count of closings") func leases() async throws {
        try Fixture(name: "leases").copy(to: path)
        let controller = try await RegionFailoverController.open(at: path, options: .testing())
        // Opening withdraws the handover that was under way, since its caller has ended.
        #expect(controller.configuration.leaseMilliseconds == 2000 && controller.closing == nil)
        _ = try await controller.commit(.closing(.handover(to: "ap", withinMilliseconds: 5000, ifEpoch: 1)))
        #expect(controller.closing?.number == 2)
        await controller.close()
    }

    @Test("an old store keeps the findings of the comparison") func comparison() throws {
        try Fixture(name: "wal-compared").copy(to: path)
        #expect(try StoreReader.open(path).withSnapshot { $0.superblock }.comparisonReport() == .example)
    }

    @Test("an old plug's store keeps its place in the log, and the record of unqueued writes") func plug() throws {
        try Fixture(name: "plug").copy(to: path)
        let superblock = try StoreReader.open(path).withSnapshot { $0.superblock }
        let records = [
            UnqueuedWrites("ue", count: 2, at: 1000, reason: .unknownRegion),
            UnqueuedWrites("ap", count: 1, at: 1001, reason: .tooLarge),
        ]
        #expect(superblock.processedIndex == 1005 && superblock.unqueued == records)
    }

    @Test("an old store continues its write-ahead log, and remembers its outboxes") func wal() async throws {
        try Fixture(name: "wal").copy(to: path)
        let controller = try await RegionFailoverController.open(at: path, options: .testing())
        let (stored, outbox) = try await LocalQueues(controller).read { (view) throws(HoldfastError) in
            (try view.wal(), view.superblock.outbox)
        }
        let wal = try #require(stored)
        let head = try #require(wal.head)
        #expect((head.index, wal.deployment, wal.fence, Array(wal.cursors.keys)) == (6, 7, 1, ["sa"]))
        #expect(outbox?.late["eu"]?.count == 1)
        let append = WALCommand.Append(region: "us", log: wal.id, base: head, head: head, fence: 1, raisesFence: true)
        #expect(try await LocalLink(controller).append(append, []) == 2)
        await controller.close()
    }

    @Test("a controller refuses to open a replica's store, says why, and does not change it")
    func replica() async throws {
        try Fixture(name: "replicated").copy(to: path)
        let data = try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb"))
        let error = await #expect(throws: HoldfastError.self) {
            try await RegionFailoverController.open(at: path, options: .testing())
        }
        #expect(error?.code == .replicatedStore)
        #expect(try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb")) == data)
    }

    @Test(
        "this program can write to an old store, which passes its check afterwards",
        arguments: Rounds.sample(Kept.stores, step: 3)
    )
    func writes(fixture: Fixture) throws {
        // A store with a write-ahead log takes no plain appends.
        guard Kept.refused[fixture.name] == nil, Kept.readOnly[fixture.name] == nil, !fixture.name.hasPrefix("wal")
        else {
            return
        }
        try fixture.copy(to: path)
        let before = try queues()
        let line = #"{"origin":"af","incarnation":9,"sequence":1,"key":"new","value":"write"}"# + "\n"
        for region in before.keys.sorted() {
            let appended = try Tool.run(["append", path, "--region", region, "--print-acks"], input: line + line)
            #expect(appended.status == 0, "\(fixture): \(appended.errorOutput)")
            let next = try #require(before[region]?["nextPosition"] as? Int)
            let receipt = try #require(try object(appended.output))
            #expect(["first", "through"].allSatisfy { receipt[$0] as? Int == next }, "\(fixture): \(receipt)")
            #expect(["accepted", "duplicates"].allSatisfy { receipt[$0] as? Int == 1 }, "\(fixture): \(receipt)")
            let got = try Tool.run(["get", path, "--region", region, "--position", "\(next)", "--values", "utf8"])
            #expect(try object(got.output)?["value"] as? String == "write", "\(fixture): \(got.errorOutput)")
        }
        try check(fixture)
        for (region, queue) in try queues() {
            let last = try #require(queue["nextPosition"] as? Int) - 1
            let acknowledged = try Tool.run(["ack", path, "--region", region, "--through", "\(last)"])
            #expect(acknowledged.status == 0, "\(fixture): \(acknowledged.errorOutput)")
        }
        for queue in try queues().values { #expect(queue["entries"] as? Int == 0) }
        try check(fixture)
    }

    private func check(_ fixture: Fixture) throws {
        let check = try Tool.run(["check", path, "--level", "deep"])
        #expect(check.status == 0, "\(fixture): \(check.output)")
    }

    @Test("an old store still recognizes the identities that it had", arguments: ["queues", "left"])
    func identities(name: String) throws {
        for fixture in Kept.stores where fixture.name == name {
            let path = directory.appending(fixture.version)
            try fixture.copy(to: path)
            // The first opening after a restart of the machine can change the end of a pause.
            let opened = try Tool.run(["ack", path, "--region", "eu", "--through", "0"])
            #expect(opened.status == 0, "\(opened.errorOutput)")
            let before = try Tool.run(["digest", path, "--format", "json"])
            // Queued entries were accepted before, so the same lines are all duplicates.
            let dump = try Tool.run(["dump", path, "--entries-only"])
            let entries = try dump.lines.filter { try object($0)?["region"] as? String == "eu" }
            try #require(!entries.isEmpty)
            let again = try Tool.run(
                ["append", path, "--region", "eu", "--format", "json"],
                input: entries.joined(separator: "\n") + "\n"
            )
            #expect(again.status == 0, "\(again.errorOutput)")
            let digest = try Tool.run(["digest", path, "--format", "json"])
            #expect(try object(digest.output)?["digest"] as? String == object(before.output)?["digest"] as? String)
        }
    }

    @Test(
        "a store that is newer or incomplete is refused with advice, and stays unchanged",
        arguments: Kept.refused.keys.sorted()
    )
    func refuses(name: String) throws {
        let (status, advice) = try #require(Kept.refused[name])
        let fixtures = Kept.stores.filter { $0.name == name && $0.version == "version-1" }
        try #require(fixtures.count == 1)
        try fixtures[0].copy(to: path)
        let data = try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb"))
        var subcommands = [["queues"], ["dump"], ["digest"], ["upgrade", "--yes"], ["append", "--region", "eu"]]
        if status == 78 { subcommands.append(["recover", "--to", directory.appending("recovered")]) }
        for subcommand in subcommands {
            let outcome = try Tool.run([subcommand[0], path] + subcommand.dropFirst())
            #expect(outcome.status == status, "\(subcommand): \(outcome.errorOutput)")
            for words in advice {
                #expect(outcome.errorOutput.contains(words), "\(subcommand): \(outcome.errorOutput)")
            }
        }
        #expect(try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb")) == data)
    }

    @Test("a store that can only be read is not changed", arguments: Kept.readOnly.keys.sorted()) func unchanged(
        name: String
    )
        throws
    {
        let words = try #require(Kept.readOnly[name])
        let fixtures = Kept.stores.filter { $0.name == name && $0.version == "version-1" }
        try #require(fixtures.count == 1)
        try fixtures[0].copy(to: path)
        let data = try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb"))
        let line = #"{"origin":"af","incarnation":9,"sequence":1,"key":"new","value":"write"}"# + "\n"
        for subcommand in [
            ["append", "--region", "eu"], ["ack", "--region", "eu", "--through", "1"], ["drain", "--region", "eu"],
        ] {
            let outcome = try Tool.run([subcommand[0], path] + subcommand.dropFirst(), input: line)
            #expect(outcome.status != 0 && !outcome.isSignalled, "\(subcommand)")
            #expect(outcome.errorOutput.contains(words), "\(subcommand): \(outcome.errorOutput)")
        }
        #expect(try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb")) == data)
    }

    private func queues() throws -> [String: [String: Any]] {
        let outcome = try Tool.run(["queues", path, "--format", "jsonl"])
        let rows = try outcome.lines.compactMap { try object($0) }
        return Dictionary(rows.map { ($0["region"] as? String ?? "", $0) }) { first, _ in first }
    }

    // MARK: Receivers' stores

    /// The writes whose state is recorded with the fixture of a receiver's store.
    private static var asked: [OutstandingWrite] {
        let us = (1...41 as ClosedRange<UInt64>).map { FixtureMaker.write($0) }
        let eu = (1...4 as ClosedRange<UInt64>).map { FixtureMaker.write($0, origin: "eu") }
        let ap = (1...4 as ClosedRange<UInt64>).map { FixtureMaker.write(5, origin: "ap", incarnation: $0) }
        return us + eu + ap
    }

    @Test("an old receiver's store recognizes the writes that it had, and accepts new ones", arguments: Kept.ledgers)
    func ledger(fixture: Fixture) async throws {
        try fixture.copy(to: path)
        guard fixture.name == "ledger" else {
            let error = await #expect(throws: HoldfastError.self) {
                try await AppliedLedger.open(at: path, mapSizeBytes: 1 << 30)
            }
            #expect(error?.code == .formatTooNew)
            #expect(error?.message.contains("Upgrade Holdfast") == true)
            return
        }
        let ledger = try await AppliedLedger.open(at: path, mapSizeBytes: 1 << 30)
        let expected = Reading(try String(contentsOf: fixture.expected, encoding: .utf8))
        let difference = try await Reading(ledger: ledger, Self.asked).difference(from: expected)
        #expect(difference == nil, "\(fixture): \(difference ?? "")")
        #expect(try await ledger.record([FixtureMaker.write(1), FixtureMaker.write(1000)], epoch: 8) == 1)
        await ledger.close()
        let again = try await AppliedLedger.open(at: path, mapSizeBytes: 1 << 30)
        #expect(try await again.record([FixtureMaker.write(1), FixtureMaker.write(1000)], epoch: 8) == 0)
        await again.close()
    }

    // MARK: A new set of fixtures

    @Test("a set of fixtures is made once for each version", .enabled(if: makesFixtures)) func make() async throws {
        let kept = Set(Fixture.all.map(\.description))
        try await FixtureMaker().makeAll()
        if let release = ProcessInfo.processInfo.environment["HOLDFAST_RELEASE"] {
            try FixtureMaker().makeReleased(release)
        }
        for fixture in Fixture.all where !kept.contains(fixture.description) {
            let path = directory.appending(fixture.name)
            try fixture.copy(to: path)
            let reading: Reading
            if !fixture.isLedger {
                reading = try Reading(store: path)
            } else if fixture.name == "ledger" {
                let ledger = try await AppliedLedger.open(at: path, mapSizeBytes: 1 << 30)
                reading = try await Reading(ledger: ledger, Self.asked)
                await ledger.close()
            } else {
                continue
            }
            try Data(reading.text.utf8).write(to: fixture.expected)
        }
    }
}
