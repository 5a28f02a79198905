import Holdfast
import HoldfastTesting
import HoldfastTextFormats
import TestSupport
import Testing

@testable import HoldfastServerAPI
@testable import HoldfastServerCore

@Suite("Reading a store through excerpts", .throttled) struct RemoteReadTests {
    private typealias Rows = [[UInt8]]

    /// The keys and values of up to `count` rows.
    private func rows(_ view: borrowing StoreView, _ table: Table, from start: [UInt8], count: Int)
        throws(HoldfastError) -> Rows
    {
        var rows: Rows = []
        try view.scan(table, from: start) { key, value in
            rows += [key, value.indices.map { value[$0] }]
            return rows.count < 2 * count
        }
        return rows
    }

    @Test("cached rows never differ from the stored ones, however the queue changes") func cache() async throws {
        let node = try await LocalAPI()
        let target = try node.target
        let table = Table.queue(try await target.store.statistics(of: "eu").queue)
        var (random, cache, omitted) = (SplitMix64(seed: 7), RowCache(), 0)
        for round in 0..<40 as Range<UInt64> {
            let writes = (3 * round + 1...3 * round + 3).map { Noise.write($0, 5000) }
            _ = try await target.append(.known(writes), to: ["eu"], ifEpoch: nil, waitMilliseconds: 0, as: nil)
            let position = UInt64.random(in: 1...3 * round + 3, using: &random)
            try await node.must("POST", "/remove?region=eu&position=\(position)")
            let ranges = [true, true, false].map { hasValues in
                let start = Key.number(UInt64.random(in: 0...3 * round, using: &random))
                let bytes = Int.random(in: 0...300_000, using: &random)
                return RowExcerpt.Range(table, start: start, bytes: bytes, hasValues: hasValues)
            }
            let request = RowExcerpt.Request(ranges)
            let files = try StoreReader.open(node.directory.appending("store"))
            func fetch(_ request: RowExcerpt.Request) throws(HoldfastError) -> RowExcerpt {
                let excerpt = try files.withSnapshot { (view) throws(HoldfastError) in try view.excerpt(request) }
                omitted += excerpt.unchanged.count
                return excerpt
            }
            let cached = try cache.read(request, fetch: fetch)
            let isSame = try cached.members.json.text == fetch(request).members.json.text
            #expect(isSame, "round \(round)")
        }
        #expect(omitted > 40)
        await node.backend.close()
    }

    @Test("each read has the same result as on the files, and sees one commit while the queue changes") func same()
        async throws
    {
        let node = try await LocalAPI()
        let target = try node.target
        for sequence in 1...60 as ClosedRange<UInt64> {
            _ = try await target.append(
                .known([Noise.write(sequence, 50_000)]),
                to: ["eu"],
                ifEpoch: nil,
                waitMilliseconds: 0,
                as: nil
            )
        }
        await node.backend.close()
        let path = node.directory.appending("store")
        var (files, fetches) = (try StoreReader.open(path), 0)
        let remote = try StoreReader.open(remote: "test") { (request) throws(HoldfastError) in
            fetches += 1
            let text = try files.withSnapshot { (view) throws(HoldfastError) in
                try view.excerpt(request).members.json.text
            }
            guard let members = (try? JSON(parsing: text)).flatMap(JSONFields.init(json:)),
                let excerpt = try? RowExcerpt(members)
            else {
                throw HoldfastError(code: .damaged, message: "The excerpt cannot be decoded.")
            }
            return excerpt
        }
        var random = SplitMix64(seed: 52)
        let tables = try files.withSnapshot { $0.tables }
        for table in tables + tables {
            let start = Bool.random(using: &random) ? [] : Key.number(UInt64.random(in: 0...70, using: &random))
            for count in [1, 7, 1000] {
                let read = { (view: borrowing StoreView) throws(HoldfastError) in
                    try rows(view, table, from: start, count: count)
                }
                let isSame = try remote.withSnapshot(read) == files.withSnapshot(read)
                #expect(isSame, "\(table) from \(start)")
            }
        }
        #expect(fetches <= 3 * 6 * tables.count)
        // The next read must not use the previous excerpt, which still has all entries.
        let controller = try await RegionFailoverController.open(at: path, options: .small)
        try await controller.acknowledge("eu", through: 59)
        await controller.close()
        files = try StoreReader.open(path)
        #expect(try remote.withSnapshot { (view) throws(HoldfastError) in try view.regionRow("eu")?.entries } == 1)
    }
}
