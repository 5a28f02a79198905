package import RegionFailover

/// Tracks how much each queue has grown in the last minute.
package struct QueueGrowth: Sendable {
    private struct Known: Sendable {
        var queue: UInt32
        /// Samples of the queue's length over the last minute, taken about once a second.
        var lengths: [(at: Timestamp, entries: UInt64)] = []
    }

    private static let (spanMilliseconds, stepMilliseconds): (Int64, Int64) = (60_000, 1000)
    private var known: [RegionID: Known] = [:]

    package init() {}

    /// Records the length of a queue.
    ///
    /// - Returns: The increase in entries over the last minute, or since the first call; 0 if the queue has not grown.
    package mutating func record(_ queue: QueueStatistics, now: Timestamp) -> UInt64 {
        var found = known[queue.region] ?? Known(queue: queue.queue)
        // A region that was removed and added again has a new queue.
        if found.queue != queue.queue { found = Known(queue: queue.queue) }
        while found.lengths.count > 1, now.milliseconds(since: found.lengths[1].at) >= Self.spanMilliseconds {
            found.lengths.removeFirst()
        }
        if found.lengths.last.map({ now.milliseconds(since: $0.at) >= Self.stepMilliseconds }) ?? true {
            found.lengths.append((now, queue.entries))
        }
        known[queue.region] = found
        let before = found.lengths.first?.entries ?? queue.entries
        return queue.entries > before ? queue.entries - before : 0
    }
}
