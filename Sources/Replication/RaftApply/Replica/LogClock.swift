internal import Holdfast
internal import Platform
internal import RegionFailover

/// The clock for proposals: the log's time, plus the time that has passed here since the last applied entry.
///
/// If the wall clock is ahead, this clock follows it, but by no more than one command may advance the log's time.
final class LogClock: Sendable {
    let source: any TimeSource
    private let last: Lock<(time: Timestamp, elapsed: Int64)>

    init(_ source: any TimeSource, _ time: Timestamp) {
        self.source = source
        last = Lock((time, source.elapsedMilliseconds))
    }

    /// Records the log's time after entries were applied.
    func applied(_ time: Timestamp) {
        let elapsed = source.elapsedMilliseconds
        last.withLock { $0 = (time, elapsed) }
    }

    /// The time for a proposal, and how long ago the last entry was applied.
    var now: (time: Timestamp, elapsedMilliseconds: Int64) {
        let (time, since) = last.withLock { $0 }
        let elapsed = max(0, source.elapsedMilliseconds - since)
        let passed = time.advanced(by: elapsed)
        let wall = Timestamp(milliseconds: source.wallMilliseconds)
        // The first command sets the log's time.
        guard time.milliseconds != 0 else { return (wall, elapsed) }
        // Use only half of the allowed step, as a margin for concurrent proposals of other members.
        let most = passed.advanced(by: ReplicationLimits.clockStepMilliseconds / 2)
        return (max(passed, min(wall, most)), elapsed)
    }
}
