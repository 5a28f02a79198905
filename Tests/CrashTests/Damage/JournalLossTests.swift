import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("A store that loses files of its journal", .throttled) struct JournalLossTests {
    private let region: RegionID = "eu-west-1"

    /// The options for a journal whose files have room for 15 small records each.
    private static var options: StoreOptions {
        var options = StoreOptions.testing(compressionLevel: 0)
        (options.transactionsBeforeJournal, options.journalFileBytes) = (0, 64 << 10)
        return options
    }

    private func deployment() async throws -> Deployment { try await Deployment(options: Self.options) }

    private func value(_ sequence: UInt64) -> String { "the value of \(sequence)!" }

    private func append(_ sequences: ClosedRange<UInt64>, to deployment: Deployment) async throws {
        for sequence in sequences {
            try await deployment.controller.append([write(sequence, "k", value(sequence))], to: region)
        }
    }

    /// Copies the files that a crash would leave now.
    private func crashedCopy(_ deployment: Deployment) throws -> String {
        let copy = deployment.directory.appending("crashed")
        try copyCrashed(deployment.path, to: copy)
        return copy
    }

    private func sequences(_ path: String) throws -> [UInt64] {
        try StoreReader.open(path).entries(of: region).map(\.write.sequence)
    }

    @Test("a recovery without one file of the journal misses only its records, and says so", arguments: 0..<4)
    func missingFile(index: Int) async throws {
        let deployment = try await deployment()
        try await append(1...40, to: deployment)
        let copy = try crashedCopy(deployment)
        let file = URL(fileURLWithPath: "\(copy)/journal.\(index)")
        let bytes = try Data(contentsOf: file)
        let held = (1...40 as ClosedRange<UInt64>).filter { bytes.range(of: Data(value($0).utf8)) != nil }
        try FileManager.default.removeItem(at: file)
        let recovered = copy + "-recovered"
        let report = try StoreRecover.run(copy, to: recovered, now: Timestamp(milliseconds: 5_000_000))
        #expect(!report.isComplete)
        #expect(report.journalLosses.contains { $0.contains("journal.\(index)") })
        let found = Set(try sequences(recovered))
        #expect(found.union(held) == Set(1...40))
        let told = try #require(report.regions.first { $0.region == region })
        #expect(told.isAcknowledgedUnknown)
        await deployment.controller.close()
    }

    /// Copies the data file of a store that has had a journal and was closed, and opens the store again.
    private func closedDataFile(_ deployment: Deployment) async throws -> (Data, RegionFailoverController) {
        try await append(1...5, to: deployment)
        await deployment.controller.close()
        let data = try Data(contentsOf: URL(fileURLWithPath: deployment.path + "/data.mdb"))
        return (data, try await RegionFailoverController.open(at: deployment.path, options: Self.options))
    }

    @Test(
        "a journal that an intact data file does not name is used only if it is of that store",
        arguments: [true, false]
    )
    func unnamedJournal(isOwn: Bool) async throws {
        let (deployment, other) = (try await deployment(), try await deployment())
        let (ownData, controller) = try await closedDataFile(deployment)
        let (otherData, otherController) = try await closedDataFile(other)
        for sequence: UInt64 in 6...20 {
            try await controller.append([write(sequence, "k", value(sequence))], to: region)
        }
        let copy = try crashedCopy(deployment)
        try (isOwn ? ownData : otherData).write(to: URL(fileURLWithPath: copy + "/data.mdb"))
        let report = try StoreRecover.run(copy, to: copy + "-new", now: Timestamp(milliseconds: 5_000_000))
        // The commit that created the journal has write 6, and is in neither file.
        #expect(try sequences(copy + "-new") == Array(1...5) + (isOwn ? Array(7...20) : []))
        #expect(!report.isComplete && (report.journalRecords > 0) == isOwn)
        #expect(report.journalLosses.contains { $0.contains("were not used") } == !isOwn)
        await controller.close()
        await otherController.close()
    }

    @Test("an older data file that lacks a transaction which has bypassed the journal is reported")
    func olderDataFile() async throws {
        let deployment = try await deployment()
        try await append(1...3, to: deployment)
        // The store would notice a read under the file's own name, and stop using its journal to protect that copy.
        let link = deployment.directory.appending("link")
        try FileManager.default.linkItem(atPath: deployment.path + "/data.mdb", toPath: link)
        let older = try Data(contentsOf: URL(fileURLWithPath: link))
        try await deployment.controller.append([write(1, "k", String(repeating: "v", count: 1 << 20))], to: "us-east-1")
        try await append(4...6, to: deployment)
        let copy = try crashedCopy(deployment)
        try older.write(to: URL(fileURLWithPath: copy + "/data.mdb"))
        let report = try StoreRecover.run(copy, to: copy + "-new", now: Timestamp(milliseconds: 5_000_000))
        #expect(!report.isComplete && !report.journalLosses.isEmpty)
        #expect(try sequences(copy + "-new").suffix(3) == [4, 5, 6])
        await deployment.controller.close()
    }

    @Test("a damaged block is taken from the journal, even if its record has been checkpointed")
    func checkpointedRecord() async throws {
        let deployment = try await deployment()
        try await append(1...10, to: deployment)
        try await deployment.controller.store.syncCommits()
        let copy = try crashedCopy(deployment)
        let file = URL(fileURLWithPath: copy + "/data.mdb")
        var bytes = try Data(contentsOf: file)
        bytes[try #require(bytes.range(of: Data(value(7).utf8))).lowerBound] ^= 1
        try bytes.write(to: file)
        let report = try StoreRecover.run(copy, to: copy + "-new", now: Timestamp(milliseconds: 5_000_000))
        #expect(report.damagedPairs == 1)
        #expect(try sequences(copy + "-new") == Array(1...10))
        await deployment.controller.close()
    }

    @Test("a store whose journal is removed while it is open loses no write in a crash", arguments: [true, false])
    func removed(all: Bool) async throws {
        let deployment = try await deployment()
        try await append(1...20, to: deployment)
        for index in all ? 0..<4 : 0..<1 {
            try FileManager.default.removeItem(atPath: "\(deployment.path)/journal.\(index)")
        }
        // Until the next change, only the process that has the store open knows the latest ones.
        let error = #expect(throws: HoldfastError.self) { try StoreReader.open(deployment.path) }
        #expect(error?.code == .inUse)
        try await append(21...25, to: deployment)
        let copy = try crashedCopy(deployment)
        #expect(try sequences(copy) == Array(1...25))
        await deployment.controller.close()
        #expect(try sequences(deployment.path) == Array(1...25))
    }

    @Test("a copy of a crashed store has every write, and its transactions go on with higher numbers")
    func copies() async throws {
        let deployment = try await deployment()
        try await append(1...20, to: deployment)
        let crashed = try crashedCopy(deployment)
        let last = try StoreReader.open(crashed).withSnapshot { (view) throws(HoldfastError) in try view.space() }
        let (backup, copy, restored) = (crashed + "-backup", crashed + "-copy", crashed + "-restored")
        _ = try StoreBackup.make(of: crashed, at: backup, time: Timestamp(milliseconds: 1))
        _ = try StoreCompact.copy(from: crashed, to: copy)
        _ = try StoreBackup.restore(backup, to: restored, as: .random())
        _ = try StoreCompact.inPlace(crashed)
        for path in [backup, copy, restored, crashed] {
            #expect(try sequences(path) == Array(1...20), "\(path)")
            #expect(try StoreCheck.run(path, level: .deep).findings.filter { $0.severity == .error } == [])
            let space = try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in try view.space() }
            #expect(space.lastTransaction >= last.lastTransaction)
        }
        await deployment.controller.close()
    }

    @Test("a compaction refuses a crashed store whose last record is damaged, and changes nothing")
    func damagedEnd() async throws {
        let deployment = try await deployment()
        try await append(1...3, to: deployment)
        let crashed = try crashedCopy(deployment)
        let journal = URL(fileURLWithPath: crashed + "/journal.0")
        var bytes = try Data(contentsOf: journal)
        let place = try #require(bytes.range(of: Data(value(3).utf8)))
        bytes[place.lowerBound] ^= 1
        try bytes.write(to: journal)
        let data = try Data(contentsOf: URL(fileURLWithPath: crashed + "/data.mdb"))
        let error = #expect(throws: HoldfastError.self) { try StoreCompact.inPlace(crashed) }
        #expect(error?.code == .damaged)
        #expect(try Data(contentsOf: URL(fileURLWithPath: crashed + "/data.mdb")) == data)
        #expect(try Data(contentsOf: journal) == bytes)
        await deployment.controller.close()
    }
}
