private import HoldfastBytes
package import RegionFailover
internal import ReplayFormat

extension StoreView {
    /// For each region whose dead letters exceed a limit, a sentence that says so.
    ///
    /// Dead letters do not count towards their queue's size, because a replay must be able to set a write aside when its
    /// queue is full.
    package func excessiveDeadLetters() throws(HoldfastError) -> [RegionID: String] {
        let (total, rows) = (try totalLimits(), try regionRows().filter { $0.1.counters.dead > 0 })
        var sizes: [UInt64] = []
        for (_, row) in rows { sizes.append(row.limits.bytesMax ?? total.bytesMax == nil ? 0 : try deadBytes(row)) }
        let (allLetters, allBytes) = (rows.reduce(0) { $0 &+ $1.1.counters.dead }, sizes.reduce(0, &+))
        var findings: [RegionID: String] = [:]
        for ((region, row), bytes) in zip(rows, sizes) {
            let uses: [(amount: UInt64, limit: UInt64?, text: String)] = [
                (bytes, row.limits.bytesMax, "take about \(bytes) bytes, more than its queue's limit"),
                (row.counters.dead, row.limits.entriesMax, "number \(row.counters.dead), more than its queue's limit"),
                (allBytes, total.bytesMax, "and all others take about \(allBytes) bytes, more than the total limit"),
                (allLetters, total.entriesMax, "and all others number \(allLetters), more than the total limit"),
            ]
            guard let use = uses.first(where: { $0.amount > $0.limit ?? .max }), let limit = use.limit else { continue }
            let consequence =
                try replaySettings(region).exhaustion.holdsBackKeys
                ? "The replay waits at the next write that it would park. Retry or drop dead letters, or raise the limit."
                : "No limit covers dead letters, so they can fill the disk. Retry or drop them."
            findings[region] = "The dead letters of '\(region)' \(use.text) of \(limit). \(consequence)"
        }
        return findings
    }

    /// Estimates the size of a queue's dead letters from evenly spaced samples, because the status is read often.
    private func deadBytes(_ row: RegionRow) throws(HoldfastError) -> UInt64 {
        let table = Table.dead(row.number)
        guard let last = try key(upTo: Key.number(.max), in: table).flatMap({ try? Key.number(from: $0.span) }) else {
            return 0
        }
        var (next, step, count, bytes): (UInt64?, UInt64?, UInt64, UInt64) = (0, nil, 0, 0)
        while let start = next.take() {
            try scan(table, from: Key.number(start)) { (key, value) throws(HoldfastError) in
                guard let position = try? Key.number(from: key.span), position >= start, position <= last else {
                    return false
                }
                let distance = step ?? (last - position) / 64 + 1
                (step, count, bytes) = (distance, count + 1, bytes + UInt64(value.count))
                if last - position >= distance { next = position + distance }
                return false
            }
        }
        return count == 0 ? 0 : bytes / count &* row.counters.dead
    }
}
