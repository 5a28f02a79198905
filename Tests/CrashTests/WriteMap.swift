import Foundation
import Holdfast
import HoldfastPages
import HoldfastPlatform
import ReplayFormat
import ReplayStore

/// The pages of an intact store's files, and the writes whose bytes each one holds.
struct WriteMap {
    struct FilePage: Hashable {
        var file: String
        var number: Int
    }

    struct Slot: Hashable {
        var queue: UInt32
        var position: UInt64
    }

    static let pageSize = 4096

    /// Every page of the data file that is in use, and every page of the journal that was ever written.
    private(set) var pages: [FilePage] = []
    private(set) var freePages: [FilePage] = []
    private(set) var writes: [FilePage: Set<Slot>] = [:]
    /// The dead letters whose own rows are in the journal.
    private(set) var journalledDeadLetters: Set<Slot> = []
    /// The kinds of change in the journal.
    private(set) var changeKinds: Set<RowChange.Kind> = []

    /// The number of pages of the data file, up to the last one that was ever used.
    var dataPageCount: Int { (pages + freePages).count { $0.file == DataFile.name } }
    /// The writes that have a copy in the journal.
    var journalledWrites: Set<Slot> { Set(writes.filter { $0.key.file != DataFile.name }.values.joined()) }

    init(_ path: String) throws {
        try mapDataFile(path)
        for name in try FileManager.default.contentsOfDirectory(atPath: path).sorted() where name.hasPrefix("journal.")
        {
            try mapJournal(name, Array(try Data(contentsOf: URL(fileURLWithPath: "\(path)/\(name)"))))
        }
    }

    private static func slots(_ table: Table?, key: [UInt8], value: [UInt8]) throws -> [Slot] {
        switch table {
        case .dead(let queue): return [Slot(queue: queue, position: try Key.number(from: key.span))]
        case .queue(let queue):
            let header = try BlockHeader(verifying: value.span)
            return (header.firstPosition...header.lastPosition).map { Slot(queue: queue, position: $0) }
        default: return []
        }
    }

    private mutating func add(_ slots: [Slot], to numbers: [Int], of file: String) {
        for number in numbers { writes[FilePage(file: file, number: number), default: []].formUnion(slots) }
    }

    private mutating func mapDataFile(_ path: String) throws {
        let file = try PageFile(File(path + "/" + DataFile.name, O_RDONLY))
        let walk = try PageWalk(file, file.newestMeta(), .values)
        for number in 0..<walk.reached.end {
            let page = FilePage(file: DataFile.name, number: Int(number))
            if walk.reached.contains(number) { pages.append(page) } else { freePages.append(page) }
        }
        for (name, number) in walk.leaves {
            var values: [[UInt8]: [UInt8]] = [:]
            try file.forEachPair(ofLeaf: number, valueMax: 1 << 24) { values[$0.key] = $0.value }
            let leaf = try file.page(number)
            for node in 0..<leaf.count {
                var numbers = [Int(number)]
                if case .overflow(let first, let size) = leaf.value(node) {
                    // A block contains its position, whereas that of a dead letter is only in the leaf.
                    if name.hasPrefix("queue/") { numbers = [] }
                    numbers += Int(first)...(Int(first) + (size + 15) / Self.pageSize)
                }
                let key = leaf.key(node)
                add(
                    try Self.slots(Table(name: name), key: key, value: values[key] ?? []),
                    to: numbers,
                    of: DataFile.name
                )
            }
        }
    }

    /// Decodes the sectors as the page Format describes them; a record is lost with any of its pages.
    private mutating func mapJournal(_ name: String, _ bytes: [UInt8]) throws {
        func field(at offset: Int, size: Int) -> Int { bytes[offset..<(offset + size)].reduce(0) { $0 << 8 | Int($1) } }
        var records: [Int: (length: Int, content: [UInt8], pages: [Int])] = [:]
        for offset in stride(from: 0, to: bytes.count, by: 512) where field(at: offset, size: 7) != 0 {
            let page = offset / Self.pageSize
            if offset.isMultiple(of: Self.pageSize) { pages.append(FilePage(file: name, number: page)) }
            let number = field(at: offset + 8, size: 8)
            var record = records[number] ?? (field(at: offset + 20, size: 4), [], [])
            record.content += bytes[(offset + 32)..<(offset + 512)]
            record.pages.append(page)
            records[number] = record
        }
        for (number, record) in records where number > 0 && record.content.count >= record.length {
            let content = Array(record.content.prefix(record.length))
            var changes: [RowChange] = []
            _ = try RowChange.read(content.span) { changes.append($0) }
            changeKinds.formUnion(changes.map(\.kind))
            for change in changes where !change.value.isEmpty {
                let slots = try Self.slots(change.table, key: change.key, value: change.value)
                add(slots, to: record.pages, of: name)
                if case .dead = change.table { journalledDeadLetters.formUnion(slots) }
            }
        }
    }
}
