import Foundation
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("Rewritten stores", .throttled) struct CarriedTests {
    /// The ways to rewrite a store.
    enum Way: String, CaseIterable, Sendable {
        case compact, inPlace, backup, restore, load, recover, upgrade
    }

    /// The pairs of every table, except for blocks, dictionaries and the superblock, which a copy writes differently.
    ///
    /// The row of a region counts the bytes of its blocks. Since these are rewritten, that number is left out.
    private func rows(_ path: String) throws -> [String: [[UInt8]: [UInt8]]] {
        try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            var rows: [String: [[UInt8]: [UInt8]]] = [:]
            for table in view.tables {
                switch table {
                case .superblock, .queue, .dictionaries: continue
                default: break
                }
                var pairs: [[UInt8]: [UInt8]] = [:]
                try view.scan(table) { (key, value) throws(HoldfastError) in
                    var value = (0..<value.count).map { value[$0] }
                    if table == .regions, var row = try? RegionRow.read(key, value.span).1 {
                        row.storedBytes = 0
                        value = row.encoded()
                    }
                    pairs[key] = value
                    return true
                }
                if !pairs.isEmpty { rows[table.name] = pairs }
            }
            return rows
        }
    }

    @Test(
        "a rewritten store has every row of the old one, also those of a replicated log",
        arguments: Rounds.quarter(["replicated", "queues", "left", "failover", "history"]),
        Way.allCases
    )
    func carried(name: String, way: Way) throws {
        // This fixture's events have a later epoch than its controller, which a recovery corrects.
        if name == "history", way == .recover { return }
        let fixture = try #require(Fixture.all.first { $0.name == name && $0.version == "version-1" })
        let directory = try TemporaryDirectory()
        let (path, copy) = (directory.appending("store"), directory.appending("copy"))
        try fixture.copy(to: path)
        var before = try rows(path)
        #expect(name != "replicated" || before["raft"]?.isEmpty == false)
        // A restored store is a local one, which belongs to no log.
        if way == .restore {
            before["raft"] = nil
            try #require(try Tool.run(["backup", path, "--to", directory.appending("backup")]).status == 0)
        }
        let words =
            switch way {
            case .compact: ["compact", path, "--to", copy, "--yes"]
            case .inPlace: ["compact", path, "--in-place", "--yes"]
            case .backup: ["backup", path, "--to", copy]
            case .restore: ["restore", directory.appending("backup"), "--to", copy, "--up-to-date", "--yes"]
            case .load: ["load", copy, "-"]
            case .recover: ["recover", path, "--to", copy]
            case .upgrade: ["upgrade", path, "--yes"]
            }
        let dump = way == .load ? try Tool.run(["dump", path]).output : ""
        let outcome = try Tool.run(words, input: dump)
        try #require(outcome.status == 0, "\(outcome.output)\(outcome.errorOutput)")
        let after = try rows([.inPlace, .upgrade].contains(way) ? path : copy)
        #expect(after.keys.sorted() == before.keys.sorted())
        for (table, pairs) in before {
            #expect(after[table] == pairs, "\(table)")
        }
    }
}
