import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// An entry or a dead letter.
private struct Held: Equatable {
    var entry: QueueEntry
    var isDead: Bool
}

/// An intact store, of which copies are damaged and recovered.
private struct Subject {
    private let directory: TemporaryDirectory
    private let name: String
    private let original: [WriteMap.Slot: Held]
    let map: WriteMap

    var path: String { directory.appending("store") }

    init(_ kind: VariedStore.Kind, seed: UInt64) async throws {
        directory = try TemporaryDirectory()
        name = "\(kind), seed \(seed)"
        let path = directory.appending("store")
        try await VariedStore.make(kind, at: path, seed: seed)
        map = try WriteMap(path)
        original = Self.writes(try QueueContents.read(storeAt: path))
    }

    private static func writes(_ contents: [RegionID: QueueContents]) -> [WriteMap.Slot: Held] {
        var writes: [WriteMap.Slot: Held] = [:]
        for queue in contents.values {
            let letters = queue.deadLetters.map { Held(entry: $0.entry, isDead: true) }
            for held in queue.entries.map({ Held(entry: $0, isDead: false) }) + letters {
                writes[WriteMap.Slot(queue: queue.statistics.queue, position: held.entry.position)] = held
            }
        }
        return writes
    }

    private func recover(_ path: String, to new: String) throws -> StoreRecover.Report {
        let knowledge = StoreRecover.Overrides(local: "us", epoch: 9)
        return try StoreRecover.run(path, to: new, knowing: knowledge, now: Timestamp(milliseconds: 2_000_000))
    }

    /// The data file's pages in a range, whether they are in use or free.
    func dataPages(_ numbers: Range<Int>) -> [WriteMap.FilePage] {
        numbers.clamped(to: 0..<map.dataPageCount).map { WriteMap.FilePage(file: DataFile.name, number: $0) }
    }

    /// Overwrites `pages` in a copy, recovers it, and checks the result.
    ///
    /// `truncates`: Whether the pages are the end of the data file, and are cut off instead.
    /// `expectsIntactWrites`: Whether each write on another page must be recovered. With several destroyed pages, both
    /// copies of the dictionary can be lost.
    func destroy(_ pages: [WriteMap.FilePage], truncates: Bool = false, expectsIntactWrites: Bool = true) async throws {
        let comment: Comment = "\(name), truncated: \(truncates), \(pages.map { "\($0.number) of \($0.file)" })"
        let scratch = try TemporaryDirectory()
        defer { withExtendedLifetime(scratch) {} }
        let damaged = scratch.appending("damaged")
        try copyCrashed(path, to: damaged)
        for page in truncates ? pages.prefix(1) : pages[...] {
            let file = try FileHandle(forUpdating: URL(fileURLWithPath: "\(damaged)/\(page.file)"))
            try file.seek(toOffset: UInt64(page.number * WriteMap.pageSize))
            // Zeros in the journal's last record would look like a write that a crash has prevented.
            let bytes = Data(repeating: page.file == DataFile.name ? 0 : 0xA5, count: WriteMap.pageSize)
            if truncates { try file.truncate(atOffset: file.offset()) } else { try file.write(contentsOf: bytes) }
            try file.close()
        }
        await #expect(throws: Never.self, comment) {
            let new = scratch.appending("new")
            let report = try recover(damaged, to: new)
            let contents = try QueueContents.read(storeAt: new)
            let missing = compare(contents, report, comment)
            let withheld = missing.subtracting(pages.flatMap { map.writes[$0] ?? [] }).count
            #expect(withheld == 0 || !expectsIntactWrites, comment)
            // A recovery from one commit may report such a write as lost instead, if the table `lost` is damaged.
            if expectsIntactWrites, report.isMixed, pages.allSatisfy({ $0.file == DataFile.name }) {
                // The entry from which a dead letter was made is no copy of that dead letter.
                let copied = map.journalledWrites.filter { original[$0]?.isDead != true }.union(
                    map.journalledDeadLetters
                )
                #expect(missing.isDisjoint(with: copied), comment)
            }
            try await deliver(new, contents, comment)
        }
    }

    /// Checks that the report admits each difference from the original, and returns the writes that are missing.
    private func compare(_ contents: [RegionID: QueueContents], _ report: StoreRecover.Report, _ comment: Comment)
        -> Set<WriteMap.Slot>
    {
        let found = Self.writes(contents)
        let missing = Set(original.keys.filter { found[$0] != original[$0] })
        #expect(!report.isComplete || found == original, comment)
        for result in report.regions {
            guard let statistics = contents[result.region]?.statistics else { continue }
            let lost = missing.filter { $0.queue == statistics.queue }.map(\.position)
            let extra = found.keys.count { $0.queue == statistics.queue && original[$0] == nil }
            #expect(statistics.needsResync || lost.isEmpty && extra == 0, comment)
            guard !result.isAcknowledgedUnknown else { continue }
            let unnamed = lost.count { position in !result.lost.contains { $0.contains(position) } }
            #expect(extra == 0 && unnamed <= result.unaccounted, "\(comment): \(result)")
        }
        return missing
    }

    /// Checks that the recovered store delivers its entries and dead letters once, and finds no further damage.
    private func deliver(_ path: String, _ contents: [RegionID: QueueContents], _ comment: Comment) async throws {
        let superblock = try StoreReader.open(path).withSnapshot { $0.superblock }
        guard superblock.mode == .local, !superblock.hasWAL else { return }
        let time = ManualTime(wallMilliseconds: 2_000_000)
        let controller = try await RegionFailoverController.open(at: path, options: .small, time: time)
        for (region, queue) in contents {
            var delivered: [WriteIdentity] = []
            repeat {
                for try await batch in controller.batches(for: region) {
                    delivered += batch.entries.map(\.write.identity)
                    try await batch.acknowledge()
                }
            } while try await controller.retryDeadLetters(region, force: true) > 0
            let isInOrder = delivered == queue.entries.map(\.write.identity) + queue.deadLetters.map(\.write.identity)
            #expect(isInOrder && Set(delivered).count == delivered.count, comment)
        }
        for queue in try await controller.statistics() {
            #expect(queue.lost == contents[queue.region]?.statistics.lost, comment)
        }
        await controller.close()
        #expect(try StoreCheck.run(path, level: .deep).findings.filter { $0.severity == .error } == [], comment)
    }
}

@Suite("Recovery from destroyed pages", .throttled) struct DestroyedPageTests {
    @Test(
        "whichever page is destroyed, a recovery makes a working store with every intact write, and reports the rest",
        arguments: Rounds.quarter(VariedStore.Kind.allCases)
    )
    func onePage(kind: VariedStore.Kind) async throws {
        let subject = try await Subject(kind, seed: Rounds.seed(1))
        if kind == .crashed { #expect(subject.map.changeKinds.count == 7, "\(subject.map.changeKinds)") }
        for page in Rounds.sample(subject.map.pages, step: 10) { try await subject.destroy([page]) }
        try await subject.destroy(subject.map.freePages)
    }

    @Test(
        "after the loss of a run of pages, or of the file's end, a recovery has every write of the journal",
        arguments: Rounds.quarter([VariedStore.Kind.restarted, .selfCompacted]),
        [false, true]
    )
    func runs(kind: VariedStore.Kind, truncates: Bool) async throws {
        let seed = Rounds.seed(3)
        var random = SplitMix64(seed: seed)
        let subject = try await Subject(kind, seed: seed)
        let end = subject.map.dataPageCount
        for first in [0] + Rounds.sample(Array(1..<end), step: 8) {
            let last = truncates ? end : first + .random(in: 2...16, using: &random)
            try await subject.destroy(subject.dataPages(first..<last), truncates: truncates)
        }
    }

    @Test("a recovery makes a working store even if many pages are destroyed") func manyPages() async throws {
        let seed = Rounds.seed(2)
        var random = SplitMix64(seed: seed)
        let subject = try await Subject(.crashed, seed: seed)
        for _ in 0..<Rounds.count(4, thorough: 60) {
            let count = Int.random(in: 2...(subject.map.pages.count / 4), using: &random)
            let pages = subject.map.pages.shuffled(using: &random).prefix(count)
            try await subject.destroy(Array(pages), expectsIntactWrites: false)
        }
    }
}
