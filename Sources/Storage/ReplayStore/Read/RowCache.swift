private import HoldfastBytes
internal import ReplayFormat

/// The rows that a remote reader has recently downloaded, so that it does not download them again.
///
/// Each read needs all its rows from one commit, and cannot know in advance where it will stop. The excerpts of a long
/// scan therefore overlap. As in a conditional HTTP request, the reader sends digests of the rows that it has, and the
/// server omits those that are unchanged. A cached row is never used without that confirmation.
package struct RowCache: Sendable {
    private struct Source: Hashable {
        let table: Table
        let hasValues: Bool

        init(_ range: RowExcerpt.Range) { (table, hasValues) = (range.table, range.hasValues) }
    }

    /// The size of the rows that share a digest, all of which are sent again if one has changed.
    private static let runBytes = 64 << 10

    /// The rows of each table, in the order of their keys.
    private var rows: [Source: [Pair]] = [:]
    private var bytes = 0

    package init() {}

    /// Returns the complete excerpt for `request`; `fetch` sends a request to the server.
    package mutating func read(
        _ request: RowExcerpt.Request,
        fetch: (RowExcerpt.Request) throws(HoldfastError) -> RowExcerpt
    ) throws(HoldfastError) -> RowExcerpt {
        var request = request
        var offered: [[Pair]] = []
        for (index, range) in request.ranges.enumerated() {
            for run in runs(in: range) {
                request.cached.append(.init(range: index, firstKey: run[0].key, count: run.count, digest: digest(run)))
                offered.append(run)
            }
        }
        var excerpt = try fetch(request)
        for index in excerpt.unchanged {
            guard offered.indices.contains(index), excerpt.parts.count == request.ranges.count else {
                throw HoldfastError(code: .unknownCommand, message: "The node's response belongs to another request.")
            }
            let run = request.cached[index]
            let place = excerpt.parts[run.range].rows.partitionPoint { !$0.key.precedes(run.firstKey) }
            excerpt.parts[run.range].rows.insert(contentsOf: offered[index], at: place)
        }
        excerpt.unchanged = []
        // A full cache starts again with this excerpt, which is the one that the next read of a scan overlaps.
        if bytes > RowExcerpt.bytesMax { self = RowCache() }
        for part in excerpt.parts { insert(part) }
        return excerpt
    }

    /// Selects the cached rows of a range as the server selects the stored ones, and splits them into runs.
    private func runs(in range: RowExcerpt.Range) -> [[Pair]] {
        let all = rows[Source(range)] ?? []
        var runs: [[Pair]] = []
        var (total, room) = (0, 0)
        for row in all[max(0, all.partitionPoint { range.start.precedes($0.key) } - 1)...] {
            guard total <= range.bytes else { break }
            if size(row) > room {
                runs.append([])
                room = Self.runBytes
            }
            runs[runs.count - 1].append(row)
            // The row before the start gets its own run, because the server may have rows after it that are not cached.
            (total, room) = row.key.precedes(range.start) ? (0, 0) : (total + size(row), room - size(row))
        }
        return runs
    }

    /// Replaces the cached rows in the span of `part` with its rows.
    private mutating func insert(_ part: RowExcerpt.Part) {
        let source = Source(part.range)
        var all = rows.removeValue(forKey: source) ?? []
        let (first, last) = (part.rows.first?.key ?? [], part.rows.last?.key ?? [])
        let start = all.partitionPoint { !$0.key.precedes(first) || !$0.key.precedes(part.range.start) }
        let end = part.isLast ? all.count : max(start, all.partitionPoint { last.precedes($0.key) })
        for row in all[start..<end] { bytes -= size(row) }
        for row in part.rows { bytes += size(row) }
        all.replaceSubrange(start..<end, with: part.rows)
        rows[source] = all
    }
}

extension RowExcerpt {
    /// Removes the rows of each run that is unchanged, and lists those runs in ``unchanged``.
    mutating func omitUnchanged(_ runs: [Run]) {
        for (range, indices) in Dictionary(grouping: runs.indices, by: { runs[$0].range })
        where parts.indices.contains(range) {
            let byKey = Dictionary(indices.map { (runs[$0].firstKey, $0) }) { first, _ in first }
            var rest = parts[range].rows[...]
            parts[range].rows = []
            // No row is hashed twice, however the runs of a request overlap.
            while let row = rest.first {
                let index = byKey[row.key]
                let stored = rest.prefix(index.map { max(1, runs[$0].count) } ?? 1)
                rest = rest.dropFirst(stored.count)
                if let index, digest(stored) == runs[index].digest {
                    unchanged.append(index)
                } else {
                    parts[range].rows += stored
                }
            }
        }
        unchanged.sort()
    }
}

private typealias Pair = (key: [UInt8], value: [UInt8])

private func size(_ row: Pair) -> Int { row.key.count + row.value.count + RowExcerpt.rowOverheadBytes }

/// The XXH3-128 hash of the rows' keys and values, each preceded by its length.
private func digest(_ rows: some Sequence<Pair>) -> [UInt8] {
    var bytes: [UInt8] = []
    for (key, value) in rows {
        bytes.append(bigEndian: UInt32(key.count))
        bytes += key
        bytes.append(bigEndian: UInt32(value.count))
        bytes += value
    }
    let hash = XXH3.hash128(bytes.span)
    return [UInt8](bigEndian: hash.high) + [UInt8](bigEndian: hash.low)
}
