import Foundation
import Glibc
import HoldfastJournal
import HoldfastPages
import HoldfastPlatform
import ReplayFormat
import ReplayStore

/// For each page of a data file, the queued entries that cannot be read without it.
struct RotReach {
    private let bytes: Data
    private var entries: [UInt64: [String: Set<UInt64>]] = [:]
    /// The regions, by the names that `recover` uses if no row names their queue.
    let nameless: [String: String]
    /// The tables of the queues, by region.
    let tables: [String: String]
    /// The entries in each record of the journal, by region.
    private let records: [[String: Set<UInt64>]]
    private static let pageSize = 4096

    /// Reads an undamaged store.
    init(_ path: String) throws {
        bytes = try Data(contentsOf: URL(fileURLWithPath: path + "/data.mdb"))
        let numbers = try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            try view.regionRows().map { (queue: $0.1.number, region: "\($0.0)") }
        }
        nameless = Dictionary(uniqueKeysWithValues: numbers.map { ("queue-\($0.queue)", $0.region) })
        tables = Dictionary(uniqueKeysWithValues: numbers.map { ($0.region, Table.queue($0.queue).name) })
        let regions = numbers.map { (table: Table.queue($0.queue).name, region: $0.region) }
        let journal = Journal.identities(in: path).compactMap(\.self).first.map {
            Journal.salvage(in: path, id: $0, after: nil) { _, _ in false }
        }
        records = try (journal?.records ?? []).map { record in
            var entries: [String: Set<UInt64>] = [:]
            _ = try RowChange.read(record.content.span) { change in
                guard let region = regions.first(where: { $0.table == change.table.name })?.region,
                    let header = try? BlockHeader(verifying: change.value.span)
                else { return }
                entries[region, default: []].formUnion(header.firstPosition...header.lastPosition)
            }
            return entries
        }
        let file = try PageFile(File(regular: path + "/data.mdb", O_RDONLY))
        let meta = try file.newestMeta()
        for leaf in try PageWalk(file, meta, .trees).leaves {
            guard let region = regions.first(where: { $0.table == leaf.table })?.region else { continue }
            let page = try file.page(leaf.page)
            for node in 0..<page.count {
                let (bytes, places) = try Self.value(of: node, page, file, lastPage: meta.lastPage)
                let header = try BlockHeader(verifying: bytes.span)
                for place in places {
                    entries[place, default: [:]][region, default: []].formUnion(
                        header.firstPosition...header.lastPosition
                    )
                }
            }
        }
    }

    /// The value of a node, and the pages that contain it.
    private static func value(
        of node: Int,
        _ page: Page,
        _ file: PageFile,
        lastPage: UInt64
    ) throws -> ([UInt8], [UInt64]) {
        switch page.value(node) {
        case .inline(let range): return (page.bytes(range), [page.number])
        case .overflow(let first, let size):
            // LMDB's page header precedes the value.
            let pages = first...(first + UInt64((16 + size - 1) / pageSize))
            return (try file.readOverflowValue(first, size: size, lastPage: lastPage), [page.number] + pages)
        case .tree: throw RotFailure("a table on page \(page.number)")
        }
    }

    /// The positions, by region, that were on the pages that differ in an image.
    func touched(by image: Data) -> [String: Set<UInt64>] {
        var touched: [String: Set<UInt64>] = [:]
        for (page, held) in entries {
            let range = Int(page) * Self.pageSize..<Int(page + 1) * Self.pageSize
            guard range.upperBound > image.count || image[range] != bytes[range] else { continue }
            touched.merge(held) { $0.union($1) }
        }
        return touched
    }

    /// The positions, by region, that were on a page.
    func entries(on page: Int) -> [String: Set<UInt64>] { entries[UInt64(page)] ?? [:] }

    /// Whether a damage can cost the lost entries.
    func isWithin(_ costs: RotCosts, _ lost: [String: Set<UInt64>]) -> Bool {
        func holds(_ all: [String: Set<UInt64>]) -> Bool { lost.allSatisfy { $1.isSubset(of: all[$0] ?? []) } }
        return switch costs {
        case .entries(let all): holds(all)
        case .oneRecord: lost.isEmpty || records.contains(where: holds)
        case .unknown: true
        }
    }
}
