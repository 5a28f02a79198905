import Foundation
import HoldfastTesting
import TestSupport
import Testing

/// A process that has LMDB's environment open keeps its table of readers, even if the data file is replaced.
@Suite("Replacing a data file that a reader has open", .throttled, .integration(needs: "Python's lmdb"))
struct ReplacedDataTests {
    /// Prints the digest of all pairs in one transaction, and prints it again after each line of input.
    private static let script = """
        import hashlib, lmdb, sys
        environment = lmdb.open(sys.argv[1], readonly=True, lock=True, max_dbs=2048, map_size=1 << 42)
        transaction = environment.begin()
        tables = [environment.open_db(name, transaction, create=False) for name, _ in list(transaction.cursor())]
        def tell():
            digest = hashlib.sha256()
            for table in tables:
                for key, value in transaction.cursor(table):
                    digest.update(key + value)
            print(digest.hexdigest(), end="", flush=True)
        tell()
        sys.stdin.readline()
        tell()
        """

    /// A process that reads a store in one LMDB transaction.
    private struct Reader {
        private let process: Program
        private let input = Pipe()
        private let output = Pipe()
        private let first: String

        init(_ store: ToolStore) throws {
            process = Tool.process([Tool.python, "-c", script, store.path], program: "/usr/bin/env")
            process.standardInput = input
            process.standardOutput = output
            try process.run()
            first = String(decoding: output.fileHandleForReading.availableData, as: UTF8.self)
            try #require(first.count == 64, "the reader needs Python's package lmdb")
        }

        /// Whether the process reads the same data as at its start.
        func isUndisturbed() throws -> Bool {
            input.fileHandleForWriting.write(Data("\n".utf8))
            let last = String(decoding: try output.fileHandleForReading.readToEnd() ?? Data(), as: UTF8.self)
            process.waitUntilExit()
            return process.terminationStatus == 0 && last == first
        }
    }

    /// Appends writes with one commit for each.
    private static func append(_ range: ClosedRange<Int>, to store: ToolStore) throws {
        let outcome = try store.run("append", "--region", "eu", "--batch", "1", input: ToolStore.lines(range))
        try #require(outcome.status == 0, "\(outcome.errorOutput)")
    }

    /// Appends and acknowledges until LMDB has reused free pages, and checks the store.
    private static func goOn(_ store: ToolStore, from first: Int) throws {
        for first in [first, first + 4, first + 8] {
            try append(first...(first + 3), to: store)
            let through = try #require(try store.statistics("eu")["nextPosition"] as? Int) - 3
            try #require(try store.run("ack", "--region", "eu", "--through", "\(through)").status == 0)
        }
        let check = try store.run("check", "--level", "deep")
        #expect(check.status == 0, "\(check.output)")
    }

    /// The transaction numbers of the new file are below or above those of the old one.
    @Test("a compaction leaves a healthy store, and disturbs no reader", arguments: [0, 40])
    func compaction(regions: Int) throws {
        let store = try ToolStore()
        if regions > 0 {
            try FileManager.default.removeItem(atPath: store.path)
            let names = ["us", "eu"] + (0..<regions).map { "r\($0)" }
            let made = ["init", store.path, "--local", "us", "--regions", names.joined(separator: ",")]
            try #require(try Tool.run(made).status == 0)
        }
        try Self.append(1...(regions > 0 ? 3 : 14), to: store)
        let old = try Reader(store)
        let compacted = try store.run("compact", "--in-place", "--yes")
        try #require(compacted.status == 0, "\(compacted.errorOutput)")
        let new = try Reader(store)
        try Self.goOn(store, from: 20)
        #expect(try old.isUndisturbed())
        #expect(try new.isUndisturbed())
    }

    /// Tests an odd and an even number of commits, since LMDB selects the meta page by the number in the table of
    /// readers.
    @Test("a store whose data file is replaced by an older copy has everything that the copy had", arguments: [4, 5])
    func copy(commits: Int) throws {
        let store = try ToolStore()
        try Self.append(1...4, to: store)
        let copy = store.directory.appending("copy")
        try FileManager.default.copyItem(atPath: store.path + "/data.mdb", toPath: copy)
        try Self.append(5...(4 + commits), to: store)
        let old = try Reader(store)
        try #require(try Tool.run([copy, store.path + "/data.mdb"], program: "/usr/bin/mv").status == 0)
        let new = try Reader(store)
        try Self.append(30...30, to: store)
        #expect(try store.statistics("eu")["accepted"] as? Int == 5)
        try Self.goOn(store, from: 31)
        #expect(try old.isUndisturbed())
        #expect(try new.isUndisturbed())
    }
}
