package import RegionFailover

/// By how many entries each queue has grown lately.
package struct QueueGrowth: Sendable {
    private struct Known: Sendable {
        var queue: UInt32
        /// The length about once a second, from a minute ago on.
        var lengths: [(at: Timestamp, entries: UInt64)] = []
    }

    private static let (spanMilliseconds, stepMilliseconds): (Int64, Int64) = (60_000, 1000)
    private var known: [RegionID: Known] = [:]

    package init() {}

    /// Notes the length of a queue.
    ///
    /// - Returns: How many entries it has more than a minute ago, or than at the first call; 0 if it has no more.
    package mutating func note(_ queue: QueueStatistics, now: Timestamp) -> UInt64 {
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
