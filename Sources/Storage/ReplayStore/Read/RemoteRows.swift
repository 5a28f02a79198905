private import HoldfastBytes
internal import ReplayFormat

/// Reads a store on another machine.
///
/// A read runs against an excerpt of the store. If it needs rows that the excerpt lacks, it is rerun against a new
/// excerpt that also includes them. Each excerpt comes from a single commit, so the result is consistent even though
/// the server keeps no state between requests.
final class RemoteStore {
    typealias Fetch = (RowExcerpt.Request) throws(HoldfastError) -> RowExcerpt

    /// The small tables that every request fetches, because every read needs them.
    private static let base = [Table.superblock, .regions, .controller].map { RowExcerpt.Range($0, bytes: 1 << 20) }

    private let fetch: Fetch
    private(set) var excerpt: RowExcerpt
    /// For each table, the number of bytes to request for a new range of rows; it is raised once a scan has run past
    /// the end of a range.
    private var sizes: [Table: Int] = [:]

    init(_ fetch: @escaping Fetch) throws(HoldfastError) {
        self.fetch = fetch
        excerpt = try fetch(RowExcerpt.Request(Self.base))
    }

    func withSnapshot<Value>(_ body: (borrowing StoreView) throws(HoldfastError) -> Value) throws(HoldfastError)
        -> Value
    {
        var request = RowExcerpt.Request(Self.base)
        // The first round runs `body` on the previous excerpt. That result is stale and is discarded, but the run shows
        // which rows to fetch.
        for round in 0...RowExcerpt.rangesMax {
            let rows = ExcerptRows(excerpt, sizes)
            let result = Result { () throws(HoldfastError) in try body(try StoreView.open(RowSource(.excerpt(rows)))) }
            if round > 0, rows.isComplete { return try result.get() }
            for range in rows.needed {
                let same = request.ranges.firstIndex {
                    ($0.table, $0.start, $0.hasValues) == (range.table, range.start, range.hasValues)
                }
                guard let same else {
                    request.ranges.append(range)
                    continue
                }
                request.ranges[same].bytes = max(request.ranges[same].bytes, range.bytes)
            }
            (request.includesSpace, sizes) = (request.includesSpace || rows.needsSpace, rows.sizes)
            excerpt = try fetch(request)
        }
        throw RowExcerpt.tooLarge
    }
}

/// Serves reads from an excerpt of a remote store, and records which ranges of rows they used or lacked, for the next
/// fetch.
final class ExcerptRows {
    private static let (firstBytes, pageBytes) = (64 << 10, 2 * StoreView.readBytesMax)
    /// The error that aborts a read when the excerpt lacks a row; callers never see it, because the read is repeated
    /// with a larger excerpt.
    private static let missing = HoldfastError(code: .notFound, message: "The excerpt lacks a row.")

    let excerpt: RowExcerpt
    private(set) var sizes: [Table: Int]
    private(set) var needed: Set<RowExcerpt.Range> = []
    private(set) var needsSpace = false
    /// Whether every row that was requested so far was in the excerpt.
    ///
    /// A flag is needed in addition to the thrown error, because some reads ignore errors.
    private(set) var isComplete = true

    init(_ excerpt: RowExcerpt, _ sizes: [Table: Int]) { (self.excerpt, self.sizes) = (excerpt, sizes) }

    func value(of key: [UInt8], in table: Table) throws(HoldfastError) -> [UInt8]? {
        try neighbours(of: key, in: table).first { $0.key == key }?.value
    }

    func neighbours(of key: [UInt8], in table: Table) throws(HoldfastError) -> [(key: [UInt8], value: [UInt8])] {
        guard let rows = try part(with: key, in: table, hasValues: true)?.rows else { return [] }
        let index = rows.partitionPoint { !$0.key.precedes(key) }
        return [index, index - 1].filter(rows.indices.contains).map { rows[$0] }
    }

    func scan(
        _ table: Table,
        from start: [UInt8],
        readsValues: Bool,
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        guard let part = try part(with: start, in: table, hasValues: readsValues) else { return }
        for (key, value) in part.rows.drop(while: { $0.key.precedes(start) }) {
            guard try body(key, value.span) else { return }
        }
        guard !part.isLast else { return }
        needed.remove(part.range)
        var longer = RowExcerpt.Range(table, start: start, bytes: Self.pageBytes, hasValues: readsValues)
        if part.range.start == start {
            longer.bytes = max(longer.bytes, min(4 * part.range.bytes, 2 * RowExcerpt.bytesMax))
        }
        if readsValues { sizes[table] = Self.pageBytes }
        throw recordMiss(longer)
    }

    func space() throws(HoldfastError) -> StoreView.Space {
        needsSpace = true
        if let space = excerpt.space { return space }
        isComplete = false
        throw Self.missing
    }

    /// Returns the fetched range of rows that covers `key` and extends furthest beyond it; nil if the table is empty.
    ///
    /// If no range covers `key`, this records the range to fetch and throws.
    private func part(with key: [UInt8], in table: Table, hasValues: Bool) throws(HoldfastError) -> RowExcerpt.Part? {
        guard excerpt.counts[table, default: 0] > 0 else { return nil }
        let parts = excerpt.parts.filter {
            $0.range.table == table && ($0.range.hasValues || !hasValues) && $0.covers(key)
        }
        let furthest =
            parts.first(where: \.isLast) ?? parts.max { ($0.rows.last?.key ?? []).precedes($1.rows.last?.key ?? []) }
        guard let furthest else {
            throw recordMiss(
                RowExcerpt.Range(table, start: key, bytes: sizes[table] ?? Self.firstBytes, hasValues: hasValues)
            )
        }
        needed.insert(furthest.range)
        return furthest
    }

    private func recordMiss(_ range: RowExcerpt.Range) -> HoldfastError {
        needed.insert(range)
        isComplete = false
        return Self.missing
    }
}
