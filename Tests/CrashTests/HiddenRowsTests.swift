import Foundation
import Glibc
import Holdfast
import HoldfastLMDB
import HoldfastPages
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// The remaining rows are valid in themselves, so only rows that count them show that some are missing.
@Suite("Missing and hidden rows", .throttled) struct HiddenRowsTests {
    /// A row that is removed from a store, or added to it, without the store's knowledge.
    enum Loss: String, CaseIterable, CustomTestStringConvertible {
        case deadLetter, region, foreignRegion, lastEvent, eventBetween

        var testDescription: String { rawValue }

        /// The subcommands that must report it.
        var subcommands: [[String]] {
            switch self {
            case .deadLetter:
                [
                    ["queues"], ["dlq list"], ["dlq export", "--region", "eu"], ["dump"],
                    ["check", "--level", "quick"],
                ]
            case .region:
                [
                    ["queues"], ["records"], ["dump"], ["dlq list"], ["info"], ["snapshot"],
                    ["get", "--region", "eu", "--position", "15"], ["check", "--level", "quick"],
                ]
            case .foreignRegion:
                [
                    ["queues"], ["records"], ["dump"], ["dlq list"], ["info"], ["snapshot"],
                    ["check", "--level", "quick"],
                ]
            case .lastEvent, .eventBetween: [["history"], ["dump"], ["check", "--level", "quick"]]
            }
        }

        /// The region that must be named.
        var region: String? {
            switch self {
            case .deadLetter, .region: "eu"
            case .foreignRegion: "xx"
            case .lastEvent, .eventBetween: nil
            }
        }

        func happen(to path: String) throws {
            let environment = try LMDBPairs.open(path)
            var transaction = try environment.beginWrite()
            let table: Table =
                switch self {
                case .deadLetter: .dead(2)
                case .region, .foreignRegion: .regions
                case .lastEvent, .eventBetween: .history
                }
            let database = try #require(try transaction.database(table.name, create: false))
            let keys = try LMDBPairs.all(of: database, transaction).map(\.key)
            switch self {
            case .deadLetter: try transaction.delete(Key.number(3), in: database)
            case .region: try transaction.delete(Key.region("eu"), in: database)
            case .foreignRegion:
                let row = Row.seal(RegionRow(number: 77).encoded(), key: Key.region("xx"), in: table)
                try transaction.put(Key.region("xx"), row.span, in: database)
            case .lastEvent: try transaction.delete(keys[keys.count - 1], in: database)
            case .eventBetween: try transaction.delete(keys[keys.count - 2], in: database)
            }
            try transaction.commit()
            try environment.sync()
        }
    }

    private func store(_ directory: TemporaryDirectory, _ kind: String = "short") throws -> String {
        let path = directory.appending("store")
        let made = try Tool.run(["structure", "make", kind, path], program: Tool.worker)
        try #require(made.status == 0, "\(made.errorOutput)")
        return path
    }

    private func run(_ subcommand: [String], _ path: String) throws -> Tool.Outcome {
        try Tool.run(subcommand[0].split(separator: " ").map(String.init) + [path] + subcommand.dropFirst())
    }

    @Test(
        "missing rows are reported when a store is opened and when it is listed",
        arguments: Rounds.quarter(Loss.allCases)
    )
    func told(loss: Loss) async throws {
        let directory = try TemporaryDirectory()
        let path = try store(directory)
        for subcommand in loss.subcommands { try #expect(run(subcommand, path).status == 0, "\(subcommand)") }
        try loss.happen(to: path)
        for subcommand in loss.subcommands {
            let outcome = try run(subcommand, path)
            #expect(outcome.status == 65, "\(subcommand): \(outcome)")
            let said = outcome.errorOutput + (subcommand[0] == "check" ? outcome.output : "")
            if let region = loss.region { #expect(said.contains("'\(region)'"), "\(subcommand): \(said)") }
        }
        let error = await #expect(throws: HoldfastError.self) {
            try await RegionFailoverController.open(at: path, options: .small)
        }
        #expect(error?.code == .damaged && error?.region?.rawValue == loss.region, "\(String(describing: error))")
    }

    /// The rows are there and valid: only the number of rows in their page's header is wrong.
    @Test("recover restores all rows of a page whose header counts too few") func recovered() async throws {
        let directory = try TemporaryDirectory()
        let path = try store(directory)
        let right = try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in try StoreDigest(view) }
            .whole
        let whole = try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb"))
        let file = try PageFile(File(path + "/data.mdb", O_RDONLY))
        let leaves = try PageWalk(file, try file.newestMeta(), .trees).leaves
        try #require(leaves.count > 12)
        for (table, page) in leaves {
            let rows = try file.page(page).count
            // The header has two bytes for each row. Clearing the lowest bit that is set makes the rows fewer.
            let bit = rows.trailingZeroBitCount + 1
            if rows > 1 << (bit - 1) {
                var image = whole
                image[Int(page) * 4096 + 12] ^= 1 << UInt8(bit)
                try image.write(to: URL(fileURLWithPath: path + "/data.mdb"))
                let opened = await #expect(throws: HoldfastError.self) {
                    try await RegionFailoverController.open(at: path, options: .small)
                }
                #expect(opened?.code == .damaged)
                let new = directory.appending("\(page)-\(bit)")
                let report = try StoreRecover.run(path, to: new, now: Timestamp(milliseconds: 5_000_000))
                #expect(report.isComplete, "\(table), bit \(bit): \(report)")
                let found = try StoreReader.open(new).withSnapshot { (view) throws(HoldfastError) in
                    try StoreDigest(view)
                }
                #expect(found.whole == right, "\(table), bit \(bit)")
            }
        }
    }

    /// Opening verifies the branch pages, so this one is damaged afterwards.
    @Test(
        "a retry of dead letters ends with an error if a branch page is damaged while the store is open",
        .timeout(minutes: 10)
    )
    func retried() async throws {
        let directory = try TemporaryDirectory()
        let path = try store(directory, "long")
        let controller = try await RegionFailoverController.open(at: path, options: .small)
        let file = try PageFile(File(path + "/data.mdb", O_RDONLY))
        let tables = try PageSnapshot(file, try file.newestMeta()).tables
        let root = try #require(tables.first { $0.name == Array("dead/2".utf8) && $0.tree.depth == 2 }).tree.root
        let bytes = try file.bytes(of: root)
        // Set the highest bit of the second node's key, a position: LMDB then searches its entries in the wrong child.
        let node = Int(bytes[18]) + Int(bytes[19]) << 8
        let handle = try FileHandle(forUpdating: URL(fileURLWithPath: path + "/data.mdb"))
        try handle.seek(toOffset: root * 4096 + UInt64(node + 8))
        try handle.write(contentsOf: Data([0x80]))
        let error = await #expect(throws: HoldfastError.self) {
            try await controller.retryDeadLetters("eu", force: true)
        }
        #expect(error?.code == .damaged, "\(String(describing: error))")
        await controller.close()
    }
}
