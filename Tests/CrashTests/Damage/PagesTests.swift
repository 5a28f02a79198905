import Foundation
import Glibc
import Holdfast
import HoldfastLMDB
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@testable import HoldfastPages

@Suite("The pages of a data file", .throttled) struct PagesTests {
    private func file(_ deployment: Deployment) throws -> PageFile {
        try PageFile(File.openAnnounced(deployment.path + "/data.mdb"))
    }

    /// A key whose length, even or odd, depends on its number, so that the keys of a branch page change their length.
    private static func key(_ number: UInt64) -> [UInt8] {
        Key.number(number) + [UInt8](repeating: 7, count: [0, 1, 2, 7, 40, 201][Int(number % 6)])
    }

    @Test("a page is refused if its last node ends before the page does") func unfilled() throws {
        // A leaf of 32 bytes. Its only node begins at byte 18, and has a key of two bytes and a value of four.
        var bytes = [UInt8](repeating: 0, count: 32)
        (bytes[10], bytes[12], bytes[14], bytes[16], bytes[18], bytes[24]) = (2, 18, 18, 18, 4, 2)
        #expect(try Page(bytes, number: 0).count == 1)
        bytes[18] = 2
        #expect(throws: PageError.self) { try Page(bytes, number: 0) }
    }

    /// LMDB reserves pages for a row of its free list, and may need fewer in the end.
    @Test("pages that LMDB frees and allocates are reported as no damage", arguments: Rounds.seeds(3, thorough: 8))
    func anyCommits(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        let environment = try Environment(
            path: directory.path,
            access: .bulk,
            mapSizeBytes: 256 << 20,
            databasesMax: 8,
            readersMax: 8
        )
        let file = try PageFile(File(directory.appending("data.mdb"), O_RDONLY))
        for commit in 0..<60 as Range<UInt64> {
            var transaction = try environment.beginWrite()
            let names = ["first", "second", "third"]
            let tables = try names.compactMap { try transaction.database($0, create: true) }
            for _ in 0..<[1, 3, 40, 300][Int.random(in: 0..<4, using: &random)] {
                let table = tables[Int.random(in: 0..<2, using: &random)]
                let key = Self.key(UInt64.random(in: 0..<600, using: &random))
                let size = [10, 500, 3_000, 9_000].randomElement(using: &random) ?? 10
                if Int.random(in: 0..<10, using: &random) < 6 {
                    try transaction.put(key, [UInt8](repeating: 0, count: size).span, in: table)
                } else {
                    _ = try transaction.delete(key, in: table)
                }
            }
            if Int.random(in: 0..<3, using: &random) == 0 {
                for key in 0..<600 as Range<UInt64> { _ = try transaction.delete(Self.key(key), in: tables[0]) }
            }
            try transaction.put([1], Key.number(commit).span, in: tables[2])
            try transaction.commit()
            let meta = try file.newestMeta()
            // A page that was released within its transaction is not written, so the file may be shorter than its meta
            // page says.
            try? FileHandle(forUpdating: URL(fileURLWithPath: directory.appending("data.mdb"))).truncate(
                atOffset: max(try file.pages(), meta.lastPage + 1) * 4096
            )
            let walk = try PageWalk(file, meta, .values)
            try #require(walk.findings.filter { !$0.isWarning } == [], "seed \(seed), commit \(commit)")
        }
    }

    /// A search by key reads a single leaf page, and the branch pages decide which one.
    @Test(
        "a damaged branch page hides no row, and no search returns the row of another key",
        arguments: Rounds.seeds(1, thorough: 6)
    )
    func astray(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        let environment = try Environment(
            path: directory.path,
            access: .bulk,
            mapSizeBytes: 64 << 20,
            databasesMax: 2,
            readersMax: 2
        )
        var transaction = try environment.beginWrite()
        let table = try #require(try transaction.database("table", create: true))
        // The keys are long, so that few rows need three levels. Every second number is missing.
        func key(_ number: UInt64) -> [UInt8] { [UInt8](repeating: 1, count: 200) + Self.key(number) }
        for number in stride(from: 0 as UInt64, to: 800, by: 2) {
            try transaction.put(key(number), key(number).span, in: table)
        }
        try transaction.commit()
        let path = directory.appending("data.mdb")
        let file = try PageFile(File(path, O_RDONLY))
        let meta = try file.newestMeta()
        let tree = try #require(try PageSnapshot(file, meta).tables.first?.tree)
        try #require(tree.depth == 3)
        let handle = try FileHandle(forUpdating: URL(fileURLWithPath: path))
        let branches = (2...meta.lastPage).compactMap { try? file.page($0) }.filter { !$0.isLeaf && $0.count > 1 }
        var refused = 0
        for _ in 0..<20 {
            let branch = try #require(branches.randomElement(using: &random))
            let bytes = try file.bytes(of: branch.number)
            let node = Int.random(in: 1..<branch.count, using: &random)
            let start = Int(bytes[16 + 2 * node]) + Int(bytes[17 + 2 * node]) << 8
            // The keys differ only after a long common part, so change a byte there.
            let byte = start + 8 + Int.random(in: 196..<branch.key(node).count, using: &random)
            let flipped = bytes[byte] ^ 1 << UInt8.random(in: 0..<8, using: &random)
            func write(_ value: UInt8) throws {
                try handle.seek(toOffset: branch.number * 4096 + UInt64(byte))
                try handle.write(contentsOf: Data([value]))
            }
            try write(flipped)
            let snapshot = try PageSnapshot(file, meta)
            for number in stride(from: UInt64.random(in: 0..<5, using: &random), to: 800, by: 5) {
                do throws(PageError) {
                    let found = try snapshot.value(of: key(number), in: tree)
                    #expect(found == (number % 2 == 0 ? key(number) : nil), "seed \(seed), \(number)")
                } catch {
                    refused += 1
                }
            }
            try write(bytes[byte])
        }
        #expect(refused > 10)
    }

    /// LMDB follows branch pages, and ends the process if one leads nowhere.
    @Test("branch pages are verified before LMDB reads them", arguments: 0..<8)
    func branches(kind: Int) async throws {
        let deployment = try await Deployment()
        // Many blocks of one entry each, so that the queue's table gets a branch page.
        for sequence in 1...150 as ClosedRange<UInt64> {
            try await deployment.controller.append([Noise.write(sequence, 900)], to: "eu-west-1")
        }
        await deployment.controller.close()
        let file = try file(deployment)
        let snapshot = try PageSnapshot(file, try file.newestMeta())
        let tree = try #require(snapshot.tables.map(\.tree).first { $0.depth > 1 })
        let path = URL(fileURLWithPath: deployment.path + "/data.mdb")
        var bytes = try Data(contentsOf: path)
        let page = Int(tree.root) * file.pageSize
        let node = page + Int(bytes[page + 18]) + Int(bytes[page + 19]) << 8
        switch kind {
        // Damage the complete page; its number; its flags; or the offset of a node. Or let a child be a page that does
        // not exist, that another table uses, that the branch has twice, or that is free.
        case 0: bytes.replaceSubrange(page..<(page + file.pageSize), with: Data(count: file.pageSize))
        case 1: bytes[page] ^= 1
        case 2: bytes[page + 10] = 2
        case 3: bytes[node + 2] = 0xFF
        case 4:
            let other = try #require(snapshot.tables.map(\.tree).first { $0.depth == 1 && !$0.isEmpty })
            for byte in 0..<4 { bytes[node + byte] = UInt8(truncatingIfNeeded: other.root >> UInt64(8 * byte)) }
        case 5:
            let sibling = page + Int(bytes[page + 16]) + Int(bytes[page + 17]) << 8
            bytes.replaceSubrange(node..<(node + 4), with: bytes[sibling..<(sibling + 4)])
        case 6:
            let free = try #require(try snapshot.freePages().first)
            for byte in 0..<4 { bytes[node + byte] = UInt8(truncatingIfNeeded: free >> UInt64(8 * byte)) }
        default: bytes[page + 18] = 0
        }
        try bytes.write(to: path)
        let error = await #expect(throws: HoldfastError.self) {
            try await RegionFailoverController.open(at: deployment.path, options: Deployment.options)
        }
        #expect(error?.code == .damaged)
        #expect(error?.message.contains("holdfast recover") == true, "\(error?.message ?? "")")
        let what = [4: "it is used twice", 5: "it is used twice", 6: "it is both in use and in the free list"][kind]
        if let what { #expect(error?.message.contains(what) == true, "\(error?.message ?? "")") }
    }

    @Test(
        "the pages of a commit are overwritten in the third commit after it at the earliest",
        arguments: Rounds.quarter(0..<4 as Range<UInt64>)
    )
    func reuse(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        // Without a journal, no checkpoint runs while the test reads pages.
        let deployment = try await Deployment(options: Deployment.optionsWithoutJournal)
        let file = try file(deployment)
        var next: UInt64 = 1
        /// The pages in use after the last commits, by transaction, with their bytes.
        ///
        /// `Data` compares them as memory. Without optimisation, an array takes a call for each byte.
        var kept: [(transaction: UInt64, pages: [UInt64: Data])] = []
        var reused = 0
        for _ in 0..<120 {
            try await deployment.change(&next, &random)
            let meta = try file.newestMeta()
            for (transaction, pages) in kept {
                let age = meta.transaction - transaction
                let changed = try pages.filter { try Data(file.bytes(of: $0.key)) != $0.value }
                if age <= 2 { #expect(changed.isEmpty, "seed \(seed), \(age) commits after \(transaction)") }
                if age == 3, !changed.isEmpty { reused += 1 }
            }
            kept.removeAll { meta.transaction - $0.transaction >= 3 }
            let walk = try PageWalk(file, meta, .values)
            #expect(walk.findings == [], "seed \(seed)")
            var pages: [UInt64: Data] = [:]
            for page in 2...meta.lastPage where walk.reached.contains(page) {
                pages[page] = try Data(file.bytes(of: page))
            }
            kept.append((meta.transaction, pages))
        }
        // The limit is exact: one commit later, some of the pages are overwritten.
        #expect(reused > 0, "seed \(seed)")
        await deployment.controller.close()
    }

    /// Opening reads branch pages and the free list.
    ///
    /// Of these errors it refuses a page that is free and in a tree.
    @Test(
        "a deep check names damaged pages, and opening refuses a page that is free and in a tree",
        arguments: 0..<12 as Range<UInt64>
    )
    func deep(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let deployment = try await Deployment()
        var next: UInt64 = 1
        for _ in 0..<60 { try await deployment.change(&next, &random) }
        try await deployment.controller.append([Noise.write(next, 6000)], to: "eu-west-1")
        await deployment.controller.close()
        #expect(try StoreCheck.run(deployment.path, level: .deep).findings.filter { $0.severity == .error } == [])
        let file = try file(deployment)
        let meta = try file.newestMeta()
        let walk = try PageWalk(file, meta, .values)
        // Damage a large value, which then claims more pages; a free page, which is also in use; or LMDB's count of
        // pairs.
        var bytes = try Data(contentsOf: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        let kind = seed % 3
        var isRefused = false
        // Only leaf pages point to the pages of large values.
        let whole = bytes
        func isOfTree(_ page: UInt64) -> Bool {
            let start = Int(page) * file.pageSize
            return whole[start] == UInt8(truncatingIfNeeded: page) && whole[start + 10] <= 2 && whole[start + 11] == 0
                && (walk.listed.contains(page) || whole[start + 10] == 1 || walk.leaves.contains { $0.page == page })
        }
        switch kind {
        case 0:
            let pages = try (2...meta.lastPage).filter {
                let page = try file.bytes(of: $0)
                return walk.reached.contains($0) && page[10] == 4 && page[0] == UInt8(truncatingIfNeeded: $0)
            }
            let page = try #require(pages.randomElement(using: &random))
            bytes[Int(page) * file.pageSize + 12] ^= 2
        case 1:
            // The free list is small, so its first row is on its root page.
            let row = Int(meta.free.root) * file.pageSize
            let node = row + Int(bytes[row + 16]) + Int(bytes[row + 17]) << 8
            let all = (2...meta.lastPage).filter { walk.reached.contains($0) }
            let used = try #require(all.filter { isOfTree($0) == (seed % 2 == 0) }.randomElement(using: &random))
            isRefused = isOfTree(used)
            let place = node + 8 + 8 + 8
            try #require(bytes[node + 4] == 0)
            for byte in 0..<8 { bytes[place + byte] = UInt8(truncatingIfNeeded: used >> (8 * UInt64(byte))) }
        default:
            let page = Int(meta.main.root) * file.pageSize
            let node = page + Int(bytes[page + 16]) + Int(bytes[page + 17]) << 8
            let name = Int(bytes[node + 6])
            bytes[node + 8 + name + 32] ^= 1
        }
        try bytes.write(to: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        let findings = try StoreCheck.run(deployment.path, level: .deep).findings.filter { $0.severity == .error }
        // With too many pages, a value claims those of others, or more than its table counts. With too few, it does not
        // fit.
        let wanted = [["page.value", "page.counts"], ["page.free"], ["page.counts"]][Int(kind)]
        #expect(findings.contains { wanted.contains($0.code) }, "seed \(seed): \(findings)")
        let refused = await code {
            await (try RegionFailoverController.open(at: deployment.path, options: Deployment.options)).close()
        }
        // Only leaf pages point to large values, and opening reads only some of the leaf pages.
        #expect(refused == .damaged || refused == nil && !isRefused, "seed \(seed)")
    }
}
