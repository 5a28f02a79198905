internal import HoldfastCore
internal import HoldfastPlatform
internal import RegionFailover

/// The clock that timestamps proposals: the latest timestamp in the log, plus the time that has elapsed since.
///
/// No single clock may move the log's time, because writes would expire early. The wall clocks of a majority therefore
/// bound it on both sides. It jumps forward to the time that they have reached, as it must after all members were down.
/// It also cannot run away from them, whether this member's monotonic clock leaps or is too fast.
///
/// While those clocks are known, the estimate is never behind the majority's reported time, and at most
/// `slackMilliseconds` (3 s by default) ahead of the upper bound from ``setWallClockBounds(majority:peers:)``. The
/// clock avoids running backwards, so if it is further ahead, it stands still until the bound has caught up. A lead of
/// more than four times the slack is instead accepted as skew, and added to the bound, unless only this member has it:
/// then its clock is set back. While the wall clocks are unknown, the error has no bound.
final class LogClock: Sendable {
    /// Each offset is a time minus ``LogClock/steadyMilliseconds``.
    private struct State {
        var steady: SteadyClock
        /// How much of the time that `steady` has left out was later accepted as a pause of this process.
        var paused: Int64 = 0
        /// The log's time as of the last applied entry; 0 before the first command.
        var applied: Timestamp
        /// The highest time that this clock has shown.
        var highestIssued: Timestamp
        /// What this clock showed when it was last compared with the wall clocks.
        var lastCompared = Timestamp(milliseconds: 0)
        /// The offset of the log's time.
        var offset: Int64
        /// The offsets between which the wall clocks place the true time; nil while they are not known.
        var wallClockBounds: ClosedRange<Int64>?
        /// By how much the log's time is known to be ahead of those clocks, for example because they were set back.
        var skew: Int64 = 0
    }

    let source: any TimeSource
    /// How far the log's time may be ahead of the majority's, whose readings are as old as its reports.
    private let slackMilliseconds: Int64
    private let state: Lock<State>

    init(_ source: any TimeSource, _ time: Timestamp, slackMilliseconds: Int64) {
        let now = source.elapsedMilliseconds
        self.source = source
        self.slackMilliseconds = slackMilliseconds
        state = Lock(
            State(steady: SteadyClock(at: now), applied: time, highestIssued: time, offset: time.milliseconds - now)
        )
    }

    /// This member's monotonic clock without its leaps, for every duration that is compared with other members.
    var steadyMilliseconds: Int64 { state.withLock { advanceSteadyClock(&$0) } }

    private func advanceSteadyClock(_ state: inout State) -> Int64 {
        state.steady.advance(to: source.elapsedMilliseconds) + state.paused
    }

    /// Counts the gaps in the steady clock as pauses of this process, as far as its wall clock has advanced too.
    ///
    /// Only the last running member may call this. It has nobody to ask, and a pause is far more common than a leap.
    func acceptPauses() {
        state.withLock { state in
            let now = advanceSteadyClock(&state)
            let gaps = source.elapsedMilliseconds - now
            state.paused += max(0, min(gaps, source.wallMilliseconds - (now + state.offset)))
        }
    }

    /// Records the log's time after entries were applied.
    func recordApplied(_ time: Timestamp) {
        state.withLock { state in
            let offset = time.milliseconds - advanceSteadyClock(&state)
            // An entry is applied some time after it was proposed, so a lower offset is only that delay. A lead of one
            // millisecond can be rounding, which would add up if the members adopted it from each other.
            if offset > state.offset + 1 { state.offset = offset }
            // Only a deliberate rollback takes the log's time back.
            state.highestIssued = time < state.applied ? time : max(state.highestIssued, time)
            state.applied = time
        }
    }

    /// Bounds the log's time by the members' wall clocks, which are given as offsets from ``steadyMilliseconds``.
    ///
    /// - Parameters:
    ///   - majority: The time that a majority has reached, to which the log's time jumps forward.
    ///   - peers: The earliest clock of the other reporting members. The upper bound is the later of the two values.
    ///     A `majority` that is earlier than all peers was derived from this member's own clock, either directly or by
    ///     extrapolating a silent member's last report, so it is no independent check on that clock.
    func setWallClockBounds(majority: Int64?, peers: Int64?) {
        state.withLock { state in
            let now = advanceSteadyClock(&state)
            state.wallClockBounds = majority.map { $0...max($0, peers ?? $0) }
            guard let latest = state.wallClockBounds?.upperBound else { return }
            // The log can seem to lead the wall clocks by three times the slack although they are correct: a member
            // with a fast clock may advance it by the slack, and the reports may be stale by twice the slack. A lead
            // beyond `leadMax` therefore means that the wall clocks really are behind. Accept it as skew, because the
            // failure detector would stop while the log's time waited for them.
            let leadMax = 4 * slackMilliseconds
            let lead = max(0, state.offset - latest)
            if state.highestIssued.milliseconds - (now + latest + state.skew) > leadMax {
                // That holds only for a time that the log or those clocks have reached. This member has gained any
                // further lead while it heard from no other, and its next proposal must not move the log there.
                let reached = max(state.applied, min(state.lastCompared, state.highestIssued))
                state.skew = max(state.skew, reached.milliseconds - (now + latest))
                let limit = Timestamp(milliseconds: now + latest + state.skew)
                if state.highestIssued.milliseconds(since: limit) > leadMax { state.highestIssued = limit }
            } else {
                // A small lead must not remain as skew, or each further wrong clock could add one slack to it.
                state.skew = lead > leadMax ? min(state.skew, lead) : 0
            }
            state.offset = boundedOffset(state)
            state.lastCompared = state.highestIssued
        }
    }

    private func boundedOffset(_ state: State) -> Int64 {
        guard let agreed = state.wallClockBounds else { return state.offset }
        return min(max(state.offset, agreed.lowerBound), agreed.upperBound + state.skew + slackMilliseconds)
    }

    /// Whether a command has been applied, so that ``now`` no longer uses the wall clock.
    var hasLogTime: Bool { state.withLock { $0.applied.milliseconds != 0 } }

    /// Whether the wall clocks of a majority are known.
    var hasWallClockBounds: Bool { state.withLock { $0.wallClockBounds != nil } }

    /// Whether this member's wall clock is so far ahead of ``now`` that the log's time may have to jump.
    var isBehindWallClock: Bool { source.wallMilliseconds - now.time.milliseconds > 2000 }

    /// The time for a proposal, and how far it is ahead of the last applied entry.
    var now: (time: Timestamp, elapsedMilliseconds: Int64) {
        state.withLock { state in
            // The log has no timestamp before its first command, so that command uses the wall clock.
            guard state.applied.milliseconds != 0 else { return (Timestamp(milliseconds: source.wallMilliseconds), 0) }
            let estimate = Timestamp(milliseconds: advanceSteadyClock(&state)).advanced(by: boundedOffset(state))
            state.highestIssued = max(state.highestIssued, estimate)
            return (state.highestIssued, state.highestIssued.milliseconds(since: state.applied))
        }
    }
}
