import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

/// Builds stores that together use every table, and every kind of change in the journal.
struct VariedStore {
    enum Kind: CaseIterable {
        /// The files of a killed process, with changes of every kind in both the data file and the journal.
        case crashed
        /// The files of a killed process whose first commits had no journal, and whose journal has been checkpointed.
        case restarted
        /// The files of a process that was killed some time after the store had compacted itself.
        case selfCompacted
        /// A closed store without free pages, which therefore has no older versions of its rows.
        case compacted
        /// The files of a killed process that uses write-ahead replication, which rules out removals.
        case writeAhead
        case replica
    }

    private static let regions: [RegionID] = ["us", "eu", "ap", "sa"]
    private var controller: RegionFailoverController
    private var random: SplitMix64
    private var sequence: UInt64 = 0

    static func make(_ kind: Kind, at path: String, seed: UInt64) async throws {
        guard kind != .replica else { return try Fixture(name: "replicated").copy(to: path) }
        let live = path + "-live"
        let time = ManualTime(wallMilliseconds: 1_000_000)
        var configuration = FailoverConfiguration(local: "us", regions: regions)
        configuration.leaseMilliseconds = 10_000
        var options = StoreOptions.small
        var store = Self(
            controller: try await .create(at: live, configuration: configuration, options: options, time: time),
            random: SplitMix64(seed: seed)
        )
        if kind == .writeAhead {
            try await store.writeAhead()
        } else if kind == .restarted {
            try await store.fill()
            await store.controller.close()
            options.transactionsBeforeJournal = 8
            options.journalFileBytes = 64 << 10
            store.controller = try await .open(at: live, options: options, time: time)
            try await store.edit(adding: "af")
        } else if kind == .selfCompacted {
            try await store.fill()
            try await poll { [controller = store.controller] in try await controller.store.compact() }
            try await store.edit(adding: "af")
        } else {
            try await store.fill()
            await store.controller.close()
            var rewriting = Rewriting()
            rewriting.mergesBlocks = true
            rewriting.trainsDictionary = true
            try #require(try StoreCompact.inPlace(live, rewriting).dictionary != nil)
            store.controller = try await .open(at: live, options: options, time: time)
            try await store.edit(adding: "af")
            await store.controller.close()
            // One file of this journal holds all the remaining changes, so no checkpoint takes them out of it.
            options.journalFileBytes = 512 << 10
            store.controller = try await .open(at: live, options: options, time: time)
            try await store.edit(adding: "me")
        }
        if kind != .compacted { try copyCrashed(live, to: path) }
        await store.controller.close()
        if kind == .compacted { _ = try StoreCompact.copy(from: live, to: path) }
    }

    /// Returns new writes, whose identities have gaps, and more incarnations than a queue remembers.
    private mutating func writes(_ count: Int) -> [OutstandingWrite] {
        (0..<count).map { _ in
            sequence += .random(in: 1...2, using: &random)
            var write = Noise.write(sequence, Int.random(in: 0..<40, using: &random) == 0 ? 2500 : 8)
            write.value += #"{"customer":\#(sequence),"status":"confirmed","total":\#(random.next() % 999)}"#.utf8
            write.incarnation = sequence / 30
            return write
        }
    }

    private func row(_ region: RegionID) async throws -> RegionRow {
        try #require(try await controller.store.read { (view) throws(HoldfastError) in try view.regionRow(region) })
    }

    /// Fills the queues: `eu` keeps its first entry, `ap` is being delivered, and `us` has only dead letters.
    private mutating func fill() async throws {
        for region in ["eu", "ap", "sa", "eu"] as [RegionID] {
            try await controller.append(writes(region == "sa" ? 10 : 180), to: region)
        }
        for write in writes(5) { try await controller.store.appendParked(write, to: "us") }
    }

    private mutating func edit(adding newRegion: RegionID) async throws {
        for region in ["eu", "ap"] as [RegionID] {
            try await controller.append(writes(20), to: region)
            for action in [.park, .drop, .move, .park] as [Removal.Action] { try await remove(action, from: region) }
            let letters = try await controller.deadLetters(for: region).map(\.position).shuffled(using: &random)
            try await controller.retryDeadLetters(region, .positions(Set(letters.prefix(5))), force: true)
            try await controller.dropDeadLetters(region, .positions(Set(letters.suffix(5))))
            try await remove(.park, from: region)
        }
        try await deliver("ap")
        var configuration = controller.configuration
        configuration.regions.removeAll { $0 == "sa" }
        try await controller.configure(configuration, force: true)
        configuration.regions += ["sa", newRegion]
        try await controller.configure(configuration)
        try await controller.append(writes(3), to: newRegion)
        for write in writes(9) { try await controller.append([write], to: "sa") }
    }

    /// Removes short runs of entries after the head, and the last entry.
    private mutating func remove(_ action: Removal.Action, from region: RegionID) async throws {
        let row = try await row(region)
        let last = row.nextPosition - 1
        var positions: Set = [last]
        for _ in 0..<6 {
            let first = UInt64.random(in: (row.headPosition + 1)...last, using: &random)
            positions.formUnion(first...min(last, first + .random(in: 0...2, using: &random)))
        }
        let intent = Removal.Intent(
            action,
            region,
            queue: row.number,
            positions: 1...last,
            cause: LeadCause(by: "test")
        )
        let step = RemovalStep(intent, positions.sorted().map { $0...$0 }, isSelective: action == .move)
        _ = try await controller.commit(.remove(step))
    }

    /// Lets entries leave the head of a queue in each possible way.
    private func deliver(_ region: RegionID) async throws {
        try await controller.acknowledge(region, through: try await row(region).headPosition + 15)
        _ = try await controller.drain(region, max: 3)
        for _ in 0..<2 {
            let limits = QueueLimits(entriesMax: try await row(region).entries - 3, overflow: .dropOldest)
            _ = try await controller.commit(.setLimits(region, limits))
            _ = try await controller.commit(.dropExcess(region))
        }
        _ = try await controller.commit(.setLimits(region, .unlimited))
        _ = try await controller.commit(.clearResync(region, force: true))
        let row = try await row(region)
        let head = row.headPosition
        let rejected = ParkedEntries(
            queue: row.number,
            positions: head...(head + 3),
            cause: .attempts,
            attempts: 1,
            reason: "rejected"
        )
        _ = try await controller.commit(.park(region, rejected))
        try await controller.retryDeadLetters(region, .positions([head]), force: true)
    }

    private mutating func writeAhead() async throws {
        _ = try await controller.commit(.wal(.start(nonce: 1)))
        let log = try #require(try await controller.store.read { (view) throws(HoldfastError) in try view.wal() }).id
        var cursor = DatabaseCursor(deployment: 7, log: log, position: WALPosition(index: 5, tag: 6))
        for region in Self.regions { _ = try await controller.commit(.wal(.claimed(region, log: log, cursor))) }
        _ = try await controller.commit(.wal(.verify))
        for number in 0..<30 {
            let entry = WALEntry(.put("key", "\(number)"), request: "\(number)", origin: "us", after: cursor, at: 1)
            let append = WALCommand.Append(
                region: "us",
                log: log,
                base: entry.parent,
                head: entry.position,
                fence: 0,
                raisesFence: false
            )
            _ = try await LocalLink(controller).append(append, [entry])
            cursor.position = entry.position
        }
    }
}
