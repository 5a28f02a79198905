internal import RegionFailover
package import ReplayStore

/// The wait of a failover without leases, for the entries that the successor's queue had when the failover began.
///
/// Later entries do not count, because the old primary may keep appending.
package struct BacklogWait: Sendable {
    /// The failover goes ahead if the queue has not advanced for this long, in milliseconds.
    static let stallMilliseconds: Int64 = 5000

    /// The positions that each queue has not delivered yet; the best successor can change during the wait.
    private var positions: [RegionID: Range<UInt64>]
    private var advancedAt: Int64
    private var endedAt: Int64?

    package init(_ queues: [QueueStatistics], now: Int64) {
        positions = Dictionary(uniqueKeysWithValues: queues.map { ($0.region, $0.headPosition..<$0.nextPosition) })
        advancedAt = now
    }

    /// Records the state of the successor's queue, which is nil if no replay has anything to deliver to it.
    package mutating func update(_ queue: QueueStatistics?, now: Int64) -> FailoverWait {
        if endedAt == nil, let queue, let left = positions[queue.region], queue.headPosition < left.upperBound {
            if queue.headPosition > left.lowerBound {
                positions[queue.region] = queue.headPosition..<left.upperBound
                advancedAt = now
            }
            if now - advancedAt < Self.stallMilliseconds { return .backlog(queue) }
        }
        let end = endedAt ?? now
        endedAt = end
        return .over(milliseconds: now - end)
    }
}
