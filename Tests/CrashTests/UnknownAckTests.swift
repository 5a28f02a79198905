import Foundation
import Glibc
import Holdfast
import HoldfastPages
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// Tests damage to the row with a region's acknowledged position, and damage that leaves this row as the only source.
@Suite("Recovery of acknowledged positions", .throttled) struct UnknownAckTests {
    private static let pageSize = 4096

    /// A closed store, with the writes that were appended to each region and the number of acknowledged ones.
    private struct Stored {
        let directory: TemporaryDirectory
        var appended: [RegionID: [UInt64]] = [:]
        var acknowledged: [RegionID: Int] = [:]

        var path: String { directory.appending("store") }
        var data: URL { URL(fileURLWithPath: path + "/data.mdb") }
        func queued(_ region: RegionID) -> ArraySlice<UInt64> {
            appended[region, default: []].dropFirst(acknowledged[region, default: 0])
        }

        /// Appends blocks of at least 20 entries, and acknowledges up to the middle of a block in each region.
        init(_ regions: [RegionID], blocks: Int, _ random: inout SplitMix64) async throws {
            directory = try TemporaryDirectory()
            let controller = try await RegionFailoverController.create(
                at: directory.appending("store"),
                configuration: FailoverConfiguration(local: regions[0], regions: regions),
                options: .small
            )
            var next: UInt64 = 1
            for region in regions {
                var starts: [Int] = []
                for _ in 0..<blocks {
                    let count = UInt64.random(in: 20...40, using: &random)
                    let writes = (next..<(next + count)).map { OutstandingWrite.numbered("us", 1, $0) }
                    try await controller.append(writes, to: region)
                    starts.append(appended[region, default: []].count)
                    appended[region, default: []] += next..<(next + count)
                    next += count
                }
                let taken = (starts.randomElement(using: &random) ?? 0) + Int.random(in: 1...19, using: &random)
                try await controller.acknowledge(region, through: UInt64(taken))
                acknowledged[region] = taken
            }
            await controller.close()
        }

        /// The leaf pages of the table of regions.
        func regionLeaves() throws -> [UInt64] {
            let file = try PageFile(File(regular: data.path, O_RDONLY))
            let walk = try PageWalk(file, try file.newestMeta(), .trees)
            return walk.leaves.filter { $0.table == Table.regions.name }.map(\.page)
        }
    }

    private static func isNameless(_ region: RegionID) -> Bool { region.rawValue.hasPrefix("queue-") }

    /// The queued entries of a store, and the regions that need a resynchronisation.
    private func found(_ path: String) async throws -> (sequences: [RegionID: [UInt64]], marked: Set<RegionID>) {
        let controller = try await RegionFailoverController.open(at: path, options: .small)
        let marked = try await controller.statistics().filter(\.needsResync).map(\.region)
        var sequences: [RegionID: [UInt64]] = [:]
        for region in controller.configuration.regions {
            for try await batch in controller.batches(for: region) {
                #expect(batch.entries.allSatisfy { $0.write == .numbered("us", 1, $0.write.sequence) })
                sequences[region, default: []] += batch.entries.map(\.write.sequence)
                try await batch.acknowledge()
            }
        }
        await controller.close()
        return (sequences, Set(marked))
    }

    /// Recovers a store with the tool and with the library, and compares both with the original.
    ///
    /// In the regions in `unknown`, acknowledged entries may come back.
    private func recover(_ stored: Stored, unknown: Set<RegionID>, _ seed: UInt64) async throws {
        let new = stored.directory.appending("tool")
        let outcome = try Tool.run([
            "recover", stored.path, "--to", new, "--local", "r00", "--epoch", "1", "--format", "json",
        ])
        #expect(outcome.status == 65, "seed \(seed): \(outcome)")
        let again = stored.directory.appending("library")
        let now = Timestamp(milliseconds: 1_800_000_000_000)
        let report = try StoreRecover.run(
            stored.path,
            to: again,
            knowing: StoreRecover.Overrides(local: "r00", epoch: 1),
            now: now
        )
        #expect(!report.isComplete)
        for region in report.regions {
            let isUnknown = unknown.contains(region.region) || Self.isNameless(region.region)
            #expect(region.isAcknowledgedUnknown == isUnknown, "seed \(seed), \(region)")
            #expect(region.lost == [] && region.unaccounted == 0, "seed \(seed), \(region)")
            let words = #""unaccounted":0,"unknownAck":\#(isUnknown)"#
            let told = outcome.output.components(separatedBy: #""region":"\#(region.region)","#).dropFirst().first
            #expect(told?.components(separatedBy: "}").contains { $0.contains(words) } == true, "\(outcome.output)")
        }
        for path in [new, again] {
            let (sequences, marked) = try await found(path)
            #expect(marked.filter { !Self.isNameless($0) } == unknown, "seed \(seed)")
            for (region, appended) in stored.appended {
                // A queue without a row comes back as a region that is named after the queue's number.
                let nameless = sequences.first { Self.isNameless($0.key) && $0.value.last == appended.last }
                let got = nameless?.value ?? sequences[region, default: []]
                if let nameless { #expect(unknown.contains(region) && marked.contains(nameless.key)) }
                guard unknown.contains(region) else {
                    #expect(got == Array(stored.queued(region)), "seed \(seed), \(region)")
                    continue
                }
                // All queued entries must be there, in order. Acknowledged entries of the same block, which still
                // exist, may precede them.
                #expect(got == appended.suffix(got.count), "seed \(seed), \(region)")
                let more = got.count - stored.queued(region).count
                #expect((0..<20).contains(more), "seed \(seed), \(region): \(got)")
            }
        }
    }

    @Test(
        "recover loses the acknowledged position only of the region whose row is damaged",
        arguments: Rounds.quarter(0..<6 as Range<UInt64>)
    )
    func row(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let regions: [RegionID] = ["r00", "r01", "r02"]
        let stored = try await Stored(regions, blocks: 4, &random)
        let victim = regions[Int(seed) % regions.count]
        var bytes = try Data(contentsOf: stored.data)
        let leaf = Int(try #require(try stored.regionLeaves().first)) * Self.pageSize
        let key = try #require(bytes.range(of: Data(Key.region(victim)), in: leaf..<(leaf + Self.pageSize)))
        // The row follows its key, and is longer than 60 bytes.
        bytes[key.upperBound + Int.random(in: 0..<60, using: &random)] ^= 1 << UInt8.random(in: 0..<8, using: &random)
        try bytes.write(to: stored.data)
        try await recover(stored, unknown: [victim], seed)
    }

    @Test(
        "recover loses the acknowledged positions only of the regions whose rows were on a lost leaf page",
        arguments: Rounds.seeds(1, thorough: 3)
    )
    func leaf(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let regions = try (10..<60).map { try RegionID("r\($0)") }
        let stored = try await Stored(regions, blocks: 1, &random)
        var bytes = try Data(contentsOf: stored.data)
        let leaves = try stored.regionLeaves()
        try #require(leaves.count > 1)
        let leaf = Int(try #require(leaves.randomElement(using: &random))) * Self.pageSize
        let range = leaf..<(leaf + Self.pageSize)
        let page = try PageFile(File(regular: stored.data.path, O_RDONLY)).page(UInt64(leaf / Self.pageSize))
        let keys = Set((0..<page.count).map { page.key($0) })
        let unknown = regions.filter { keys.contains(Key.region($0)) }
        bytes.replaceSubrange(range, with: Data(count: Self.pageSize))
        try bytes.write(to: stored.data)
        try await recover(stored, unknown: Set(unknown), seed)
    }

    @Test(
        "without meta and branch pages, recover leaves out the entries that a valid row says are acknowledged",
        arguments: Rounds.seeds(2, thorough: 6)
    )
    func middle(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let stored = try await Stored(["r00", "r01", "r02"], blocks: 6, &random)
        var bytes = try Data(contentsOf: stored.data)
        for page in 0..<(bytes.count / Self.pageSize) {
            let start = page * Self.pageSize
            let own = (0..<8).reduce(0) { $0 | UInt64(bytes[start + $1]) << (8 * UInt64($1)) }
            guard page < 2 || own == UInt64(page) && bytes[start + 10] == 1 && bytes[start + 11] == 0 else { continue }
            bytes.replaceSubrange(start..<(start + Self.pageSize), with: Data(count: Self.pageSize))
        }
        try bytes.write(to: stored.data)
        let new = stored.directory.appending("new")
        let now = Timestamp(milliseconds: 1_800_000_000_000)
        let report = try StoreRecover.run(stored.path, to: new, now: now)
        // It is unknown from which commit a row is, and the report must say so.
        #expect(report.isMixed && report.regions.allSatisfy(\.isAcknowledgedUnknown), "seed \(seed): \(report)")
        #expect(report.regions.allSatisfy { $0.lost.isEmpty && $0.unaccounted == 0 }, "seed \(seed): \(report)")
        let (sequences, marked) = try await found(new)
        #expect(marked == Set(stored.appended.keys))
        for region in stored.appended.keys {
            #expect(sequences[region, default: []] == Array(stored.queued(region)), "seed \(seed), \(region)")
        }
    }
}
