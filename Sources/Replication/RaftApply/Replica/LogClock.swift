internal import Holdfast
internal import Platform
internal import RegionFailover

/// The clock that timestamps proposals: the latest timestamp in the log, plus the time since the last applied entry.
///
/// If the wall clock is later than that, this clock moves towards it, but only by a step that the replicas accept in
/// one command: see `ReplicationLimits.clockStepMilliseconds`.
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
        // The log has no timestamp before its first command, so that command uses the wall clock.
        guard time.milliseconds != 0 else { return (wall, elapsed) }
        // Move towards the wall clock by at most half of the step that replicas accept in one command. The other half
        // is a margin for concurrent proposals of other members.
        let most = passed.advanced(by: ReplicationLimits.clockStepMilliseconds / 2)
        return (max(passed, min(wall, most)), elapsed)
    }
}
