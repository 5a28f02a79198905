internal import Holdfast
internal import Platform
internal import RegionFailover

/// The clock that timestamps proposals: the latest timestamp in the log, plus the time that has elapsed since.
///
/// It jumps forward only to a time that the wall clocks of a majority have reached, as it must after all members were
/// down. A single wrong clock therefore cannot make writes expire.
final class LogClock: Sendable {
    private struct State {
        /// The log's time as of the last applied entry; 0 before the first command.
        var applied: Timestamp
        /// The log's time minus the monotonic clock.
        var offset: Int64
        /// The time of the majority minus the monotonic clock; nil while it is not known.
        var agreedOffset: Int64?
    }

    let source: any TimeSource
    private let state: Lock<State>

    init(_ source: any TimeSource, _ time: Timestamp) {
        self.source = source
        state = Lock(State(applied: time, offset: time.milliseconds - source.elapsedMilliseconds))
    }

    /// Records the log's time after entries were applied.
    func applied(_ time: Timestamp) {
        let offset = time.milliseconds - source.elapsedMilliseconds
        state.withLock { state in
            // An entry is applied some time after it was proposed, so a lower offset is only that delay. A lead of one
            // millisecond can be rounding, which would add up if the members adopted it from each other.
            if offset > state.offset + 1 { state.offset = offset }
            state.applied = time
        }
    }

    /// Sets the time that a majority of the wall clocks has reached, as an offset from the monotonic clock.
    func agree(on offset: Int64?) { state.withLock { $0.agreedOffset = offset } }

    /// The time for a proposal, and how far it is ahead of the last applied entry.
    var now: (time: Timestamp, elapsedMilliseconds: Int64) {
        let state = state.withLock { $0 }
        // The log has no timestamp before its first command, so that command uses the wall clock.
        guard state.applied.milliseconds != 0 else { return (Timestamp(milliseconds: source.wallMilliseconds), 0) }
        let offset = max(state.offset, state.agreedOffset ?? .min)
        let time = max(state.applied, Timestamp(milliseconds: source.elapsedMilliseconds).advanced(by: offset))
        return (time, time.milliseconds(since: state.applied))
    }
}
