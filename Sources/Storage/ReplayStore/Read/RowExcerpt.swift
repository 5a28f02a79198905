private import HoldfastBytes
package import ReplayFormat

/// Some rows of a store as of one commit, from which a program on another machine builds a ``StoreView``.
///
/// The rows are in their stored form, so the reader verifies their checksums as it does for a file.
package struct RowExcerpt: Sendable {
    /// Consecutive rows of a table, beginning with the last one at or before `start`.
    package struct Range: Sendable, Hashable {
        package var table: Table
        package var start: [UInt8]
        /// The size limit of the range in bytes; the row that exceeds the limit is the last one included.
        package var bytes: Int
        /// Whether the values are included, or only the keys.
        package var hasValues: Bool

        package init(_ table: Table, start: [UInt8] = [], bytes: Int, hasValues: Bool = true) {
            (self.table, self.start, self.bytes, self.hasValues) = (table, start, bytes, hasValues)
        }
    }

    /// Consecutive rows that the reader already has, and that the excerpt omits if they are unchanged.
    package struct Run: Sendable, Hashable {
        /// The index of the requested range that probably contains the rows.
        package var range: Int
        package var firstKey: [UInt8]
        package var count: Int
        package var digest: [UInt8]

        package init(range: Int, firstKey: [UInt8], count: Int, digest: [UInt8]) {
            (self.range, self.firstKey, self.count, self.digest) = (range, firstKey, count, digest)
        }
    }

    /// The ranges of rows that a remote reader requests from the process that has the store.
    package struct Request: Sendable, Hashable {
        package var ranges: [Range]
        /// Whether to count the free pages, which reads the whole free list.
        package var includesSpace: Bool
        package var cached: [Run] = []

        package init(_ ranges: [Range], includesSpace: Bool = false) {
            (self.ranges, self.includesSpace) = (ranges, includesSpace)
        }
    }

    /// The rows that were fetched for one requested range.
    package struct Part: Sendable {
        package var range: Range
        package var rows: [(key: [UInt8], value: [UInt8])]
        /// Whether the table has no rows after these.
        package var isLast: Bool

        package init(_ range: Range, rows: [(key: [UInt8], value: [UInt8])], isLast: Bool) {
            (self.range, self.rows, self.isLast) = (range, rows, isLast)
        }

        /// Whether the fetched rows span `key`, so that they are enough to determine whether the table contains it.
        func covers(_ key: [UInt8]) -> Bool {
            let isAfterStart = !key.precedes(range.start) || rows.first.map { !key.precedes($0.key) } == true
            return isAfterStart && (isLast || rows.last.map { !$0.key.precedes(key) } == true)
        }
    }

    /// The maximum total size of an excerpt's rows in bytes, which only its last row may exceed.
    package static let bytesMax = 32 << 20
    package static let rangesMax = 1024
    /// What a row counts towards the size limits, in addition to its key and its value.
    static let rowOverheadBytes = 16

    /// The number of rows of each table that exists.
    package var counts: [Table: Int] = [:]
    package var parts: [Part] = []
    /// The indices of the runs in ``Request/cached`` whose rows were omitted from the parts.
    package var unchanged: [Int] = []
    package var space: StoreView.Space?
    /// The size of the data file.
    package var fileBytes: Int64 = 0

    package init() {}

    static var tooLarge: HoldfastError {
        .tooLarge(
            "A read over the network can use at most \(bytesMax >> 20) MiB of the store, and this one needs more. Run "
                + "the command on the node's machine, with the path of its directory.",
            index: nil,
            limit: "excerptBytes"
        )
    }
}

extension StoreView {
    /// Copies the requested rows.
    ///
    /// - Throws: `tooLarge` if they exceed ``RowExcerpt/bytesMax``.
    package func excerpt(_ request: RowExcerpt.Request) throws(HoldfastError) -> RowExcerpt {
        guard request.ranges.count <= RowExcerpt.rangesMax else { throw RowExcerpt.tooLarge }
        var excerpt = RowExcerpt()
        for table in tables { excerpt.counts[table] = try count(table) }
        if request.includesSpace { excerpt.space = try space() }
        var total = 0
        for range in request.ranges {
            var (part, bytes) = (RowExcerpt.Part(range, rows: [], isLast: true), 0)
            let start = range.start.isEmpty ? [] : try key(upTo: range.start, in: range.table) ?? []
            try scan(range.table, from: start, readsValues: range.hasValues) { (key, value) throws(HoldfastError) in
                part.isLast = bytes <= range.bytes
                guard part.isLast else { return false }
                guard total <= RowExcerpt.bytesMax else { throw RowExcerpt.tooLarge }
                part.rows.append((key, range.hasValues ? value.array : []))
                let size = key.count + (range.hasValues ? value.count : 0) + RowExcerpt.rowOverheadBytes
                total += size
                // The row before `range.start` does not count towards the size limit. Otherwise a large one could keep
                // the range from including any requested row.
                if !key.precedes(range.start) { bytes += size }
                return true
            }
            excerpt.parts.append(part)
        }
        excerpt.omitUnchanged(request.cached)
        return excerpt
    }
}
