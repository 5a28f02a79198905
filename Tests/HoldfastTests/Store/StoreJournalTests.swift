import Foundation
import Glibc
import Holdfast
import HoldfastBytes
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("A store with a journal", .throttled) struct StoreJournalTests {
    private let region: RegionID = "eu-west-1"

    /// Creates a store that writes every small transaction to its journal.
    private func deployment() async throws -> Deployment {
        var options = StoreOptions.testing(compressionLevel: 0)
        (options.transactionsBeforeJournal, options.journalFileBytes) = (0, 1 << 20)
        return try await Deployment(options: options)
    }

    private func open(_ path: String) async throws -> RegionFailoverController {
        try await RegionFailoverController.open(at: path, options: Deployment.options)
    }

    private func note(_ path: String) throws -> JournalMetadata? {
        try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in view.superblock.journal }
    }

    private func journalFiles(_ path: String) throws -> [String] {
        try FileManager.default.contentsOfDirectory(atPath: path).filter { $0.hasPrefix("journal.") }.sorted()
    }

    private func value(_ sequence: UInt64) -> String { "the value of \(sequence)!" }

    /// Makes a store, and a copy as a crash leaves it after 30 calls with one write each.
    private func crashed() async throws -> (Deployment, copy: String) {
        let deployment = try await deployment()
        for sequence in 1...30 as ClosedRange<UInt64> {
            try await deployment.controller.append([write(sequence, "k", value(sequence))], to: region)
        }
        let copy = deployment.directory.appending("crashed")
        try copyCrashed(deployment.path, to: copy)
        await deployment.controller.close()
        return (deployment, copy)
    }

    /// Flips a bit in the record of the write with this sequence.
    private func damage(_ path: String, _ sequence: UInt64) throws {
        let url = URL(fileURLWithPath: path + "/journal.0")
        var bytes = try Data(contentsOf: url)
        let place = try #require(bytes.range(of: Data(value(sequence).utf8)))
        bytes[place.lowerBound] ^= 1
        try bytes.write(to: url)
    }

    @Test("older programs refuse a store with a journal until it is closed, and then its data file has everything")
    func feature() async throws {
        let (deployment, copy) = try await crashed()
        #expect(try note(copy)?.id != nil)
        #expect(try journalFiles(copy) == ["journal.0", "journal.1", "journal.2", "journal.3"])
        let format = try StoreReader.open(copy).withSnapshot { (view) throws(HoldfastError) in
            try view.row(Key.text("format"), in: .superblock)
        }
        // Version 1, then the features that a program must know.
        #expect(format?.prefix(12) == [0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 2, 0xE9])
        // The recovery of such a program must find a damaged row, since it does not read the journal.
        let fields = try #require(try note(copy)).encoded()
        let data = try Data(contentsOf: URL(fileURLWithPath: copy + "/data.mdb"))
        for (table, isThere) in [("superblock", false), ("superblock/journal", true)] {
            let hashed = Array(table.utf8) + [0, 0, 7] + Array("journal".utf8) + fields
            let row = fields + [UInt8](bigEndian: XXH3.hash64(hashed.span))
            #expect((data.range(of: Data(row)) != nil) == isThere)
        }
        #expect(try note(deployment.path).map { $0.id == nil } == true)
        #expect(try journalFiles(deployment.path) == [])
        #expect(try StoreCheck.run(deployment.path, level: .full).isClean)
    }

    @Test("a store gets a journal with its eighth small transaction, so that short sessions make none")
    func limit() async throws {
        var options = Deployment.options
        options.transactionsBeforeJournal = 8
        let deployment = try await Deployment(options: options)
        // Do not list the directory: while somebody copies it, the store makes no journal.
        for sequence in 1...8 as ClosedRange<UInt64> {
            #expect(!FileManager.default.fileExists(atPath: deployment.path + "/journal.0"), "before write \(sequence)")
            try await deployment.controller.append([write(sequence)], to: region)
        }
        #expect(FileManager.default.fileExists(atPath: deployment.path + "/journal.0"))
        await deployment.controller.close()
    }

    @Test("a transaction without changed rows leaves a journal that can be read") func noRows() async throws {
        let deployment = try await deployment()
        try await deployment.controller.append([write(1)], to: region)
        for _ in 0..<3 { try await deployment.controller.store.transact { $0.core.running.changeCount += 1 } }
        let copy = deployment.directory.appending("crashed")
        try copyCrashed(deployment.path, to: copy)
        let controller = try await open(copy)
        #expect(try await controller.statistics().first { $0.region == region }?.entries == 1)
        await controller.close()
        await deployment.controller.close()
    }

    @Test("a reader gets exactly the changes that its commit of the data file does not have")
    func changesAboveCommit() {
        var catalog = StoreCatalog(checkpoint: 7, store: StoreID(high: 0, low: 0))
        func add(_ key: UInt8) {
            catalog.add([RowChange(.put, .regions, key: [key], value: [1])], to: (Memtable(), nil))
        }
        func keys(above commit: UInt64) -> [UInt8]? {
            catalog.memtable(above: commit).map { $0[.regions]?.rows.map { $0.key[0] } ?? [] }
        }
        add(1)
        #expect(keys(above: 7) == [1])
        #expect(keys(above: 8) == nil, "a checkpoint was just written, and its new table is not known yet")
        catalog.beginBackgroundCheckpoint(catalog.currentMemtables.memtable)
        add(2)
        #expect(keys(above: 7) == [1, 2])
        #expect(keys(above: 8) == [2], "the running checkpoint was just written")
        catalog.completeBackgroundCheckpoint()
        add(3)
        #expect(keys(above: 8) == [2, 3])
        #expect(keys(above: 7) == nil, "a later checkpoint has replaced this commit")
    }

    @Test("the numbers of transactions rise, also after a crash and after a close") func numbers() async throws {
        let deployment = try await deployment()
        var (controller, path) = (deployment.controller, deployment.path)
        var last: UInt64 = 0
        for sequence in 1...24 as ClosedRange<UInt64> {
            let receipt = try await controller.append([write(sequence)], to: region)
            guard case .synced(let transaction) = receipt.durability else {
                Issue.record("\(receipt.durability)")
                continue
            }
            #expect(transaction > last)
            last = transaction
            guard sequence.isMultiple(of: 5) else { continue }
            let copy = deployment.directory.appending("life-\(sequence)")
            if sequence.isMultiple(of: 2) { try copyCrashed(path, to: copy) }
            await controller.close()
            if sequence.isMultiple(of: 2) { path = copy }
            var options = Deployment.options
            options.transactionsBeforeJournal = 0
            controller = try await RegionFailoverController.open(at: path, options: options, time: deployment.time)
        }
        await controller.close()
    }

    @Test(
        "a store with a damaged journal record is refused, and recover loses only that record",
        arguments: [2, 7, 29, 30]
    )
    func damagedRecord(sequence: UInt64) async throws {
        let (deployment, copy) = try await crashed()
        defer { withExtendedLifetime(deployment) {} }
        try damage(copy, sequence)
        #expect(await code { try await open(copy) } == .damaged)
        #expect(throws: HoldfastError.self) { try StoreReader.open(copy).withSnapshot { _ in } }
        let recovered = copy + "-recovered"
        let report = try StoreRecover.run(copy, to: recovered, now: Timestamp(milliseconds: 5_000_000))
        #expect(!report.isComplete)
        let contents = try #require(try QueueContents.read(storeAt: recovered)[region])
        #expect(contents.entries.map(\.write.sequence) == (1...30).filter { $0 != sequence })
    }

    @Test("recover finds the journal even if the data file has lost the row about it") func lostNote() async throws {
        let (deployment, copy) = try await crashed()
        defer { withExtendedLifetime(deployment) {} }
        let fields = Data(try #require(try note(copy)).encoded())
        let url = URL(fileURLWithPath: copy + "/data.mdb")
        var data = try Data(contentsOf: url)
        while let place = data.range(of: fields) { data[place.lowerBound] ^= 1 }
        try data.write(to: url)
        let recovered = copy + "-recovered"
        let report = try StoreRecover.run(copy, to: recovered, now: Timestamp(milliseconds: 5_000_000))
        #expect(!report.isComplete)
        let contents = try #require(try QueueContents.read(storeAt: recovered)[region])
        #expect(contents.entries.map(\.write.sequence) == Array(1...30))
    }

    @Test("a crashed store opens if its journal has a newer value for a damaged row") func newerRow() async throws {
        let (deployment, copy) = try await crashed()
        defer { withExtendedLifetime(deployment) {} }
        let rows = try StoreReader.open(copy).withSnapshot { (view) throws(HoldfastError) in try view.regionRows() }
        let row = try #require(rows.first { $0.0 == region }?.1)
        // The data file has an older version of the row, with the same key and the same first bytes.
        let start = Data(Key.region(region) + row.encoded().prefix(6))
        let url = URL(fileURLWithPath: copy + "/data.mdb")
        var data = try Data(contentsOf: url)
        try #require(data.range(of: start) != nil)
        while let place = data.range(of: start) { data[place.upperBound - 1] ^= 1 }
        try data.write(to: url)
        #expect(try StoreCheck.run(copy, level: .full).isClean)
        let controller = try await open(copy)
        #expect(try await controller.statistics().first { $0.region == region }?.entries == 30)
        await controller.close()
        #expect(try StoreCheck.run(copy, level: .full).isClean)
    }

    @Test("a store without its journal is refused, and stays unchanged") func missingFile() async throws {
        let (deployment, copy) = try await crashed()
        defer { withExtendedLifetime(deployment) {} }
        try FileManager.default.removeItem(atPath: copy + "/journal.0")
        let before = try Data(contentsOf: URL(fileURLWithPath: copy + "/data.mdb"))
        #expect(await code { try await open(copy) } == .damaged)
        #expect(try Data(contentsOf: URL(fileURLWithPath: copy + "/data.mdb")) == before)
    }
}
