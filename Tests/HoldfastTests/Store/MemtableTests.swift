import HoldfastBytes
import HoldfastLMDB
import HoldfastTesting
import ReplayFormat
import TestSupport
import Testing

@testable import ReplayStore

@Suite("Rows in memory above those of the data file", .throttled) struct MemtableTests {
    /// The contents of a table, in memory.
    private typealias Model = [[UInt8]: [UInt8]]

    private static let table = Table.lost

    private static func key(_ random: inout SplitMix64) -> [UInt8] {
        (0..<Int.random(in: 1...2, using: &random)).map { _ in UInt8.random(in: 0..<24, using: &random) }
    }

    private static func sorted(_ model: Model) -> [[UInt8]] {
        model.keys.sorted { $0.lexicographicallyPrecedes($1) }
    }

    /// Writes a table to a new data file, and opens it there for reading.
    private static func stored(_ model: Model, in path: String) throws -> StoredRows {
        let environment = try Environment(
            path: path,
            access: .readWrite,
            mapSizeBytes: 1 << 24,
            databasesMax: 4,
            readersMax: 4
        )
        var transaction = try environment.beginWrite()
        let database = try #require(try transaction.database(table.name, create: true))
        for (key, value) in model { try transaction.put(key, value.span, in: database) }
        try transaction.commit()
        return .transaction(TransactionRows(lmdb: try environment.beginRead(), databases: [table: database]))
    }

    @Test(
        "rows in memory and rows in the data file are read as one table",
        arguments: Rounds.quarter(1...40 as ClosedRange<UInt64>)
    )
    func merged(seed: UInt64) throws {
        var random = SplitMix64(seed: seed)
        let directory = try TemporaryDirectory()
        var model: Model = [:]
        for _ in 0..<Int.random(in: 0...200, using: &random) { model[Self.key(&random)] = [1, .random(in: 0...9)] }
        let below = model
        let stored = try Self.stored(model, in: directory.path)
        var memtable = Memtable()
        if seed.isMultiple(of: 5) {
            memtable.clear(Self.table)
            model = [:]
        }
        for _ in 0..<Int.random(in: 0...300, using: &random) {
            let key = Self.key(&random)
            switch Int.random(in: 0..<5, using: &random) {
            case 0:
                memtable.delete(key, in: Self.table)
                model[key] = nil
            case 1:
                guard let first = Self.sorted(model).first else { continue }
                memtable.deleteFirst(expecting: first, in: Self.table)
                model[first] = nil
            case 2:
                let last = Self.sorted(model).last?.first ?? 0
                guard last < 255 else { continue }
                // After the greatest key that the data file can have.
                let key = [max(last, 24) + 1]
                model[key] = [3]
                memtable.append([3], key: key, to: Self.table)
            default:
                let value: [UInt8] = [2, .random(in: 0...9)]
                let isReplaced = Bool.random(using: &random) && memtable.replace(value, key: key, in: Self.table)
                #expect(!isReplaced || model[key] != nil, "seed \(seed): a deleted row was replaced")
                if !isReplaced { memtable.put(value, key: key, in: Self.table, isNew: below[key] == nil) }
                model[key] = value
            }
        }
        let source = RowSource(stored, memtable)
        #expect(try source.count(Self.table) == model.count, "seed \(seed)")
        for _ in 0..<20 {
            let start = Bool.random(using: &random) ? [] : Self.key(&random)
            let wanted = Self.sorted(model).filter { !$0.lexicographicallyPrecedes(start) }
                .prefix(.random(in: 1...100, using: &random))
            var (pairs, keys): ([[UInt8]], [[UInt8]]) = ([], [])
            try source.scan(Self.table, from: start) { (key, value) throws(HoldfastError) in
                pairs.append(key + value.array)
                return pairs.count < wanted.count
            }
            try source.scan(Self.table, from: start, readsValues: false) { (key, _) throws(HoldfastError) in
                keys.append(key)
                return keys.count < wanted.count
            }
            #expect(wanted.isEmpty || pairs == wanted.map { $0 + (model[$0] ?? []) }, "seed \(seed)")
            #expect(wanted.isEmpty || keys == Array(wanted), "seed \(seed)")
            let key = Self.key(&random)
            #expect(try source.value(of: key, in: Self.table) == model[key], "seed \(seed)")
            let last = Self.sorted(model).last { !key.lexicographicallyPrecedes($0) }
            let pair = try source.pair(upTo: key, in: Self.table)
            #expect(pair?.key == last && pair?.value == last.flatMap { model[$0] }, "seed \(seed)")
        }
    }

    @Test("later changes do not change the rows of a copy") func copies() {
        var memtable = Memtable()
        for number in 0..<500 as Range<UInt64> { memtable.put([1], key: Key.number(number), in: Self.table) }
        let copy = memtable
        for number in 0..<1000 as Range<UInt64> { memtable.put([2], key: Key.number(number), in: Self.table) }
        memtable.clear(.history)
        let rows = copy[Self.table]?.rows
        #expect((0..<500).allSatisfy { rows?[Key.number($0)]?.value == [1] } && rows?[Key.number(500)] == nil)
        #expect(copy[.history] == nil)
    }

    @Test(
        "deleting neighbouring pairs at once has the effect of deleting each",
        arguments: 1...20 as ClosedRange<UInt64>
    )
    func neighbours(seed: UInt64) {
        var random = SplitMix64(seed: seed)
        var memtable = Memtable()
        let keys = (0..<Int.random(in: 1...300, using: &random)).map { Key.number(UInt64($0)) }
        for key in keys { memtable.append([UInt8](repeating: 1, count: Int(key[7])), key: key, to: Self.table) }
        var other = memtable
        let start = Int.random(in: keys.indices, using: &random)
        let some = Array(keys[start..<Int.random(in: (start + 1)...keys.count, using: &random)])
        memtable.deleteAppended(some, in: Self.table)
        for key in some { other.delete(key, in: Self.table) }
        let (left, expected) = (memtable[Self.table]?.appended, other[Self.table]?.appended)
        #expect(left?.map(\.key) == expected?.map(\.key), "seed \(seed)")
        #expect(left?.map(\.key) == keys.filter { !some.contains($0) }, "seed \(seed)")
        #expect(memtable.size == other.size, "seed \(seed)")
    }
}
