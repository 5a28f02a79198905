internal import ReplayStore

/// The backoff between a failed send and the next attempt, which a heartbeat or an explicit retry can end early.
///
/// A heartbeat never shortens a delay that the region requested. Nor does it shorten the backoff after a rejection,
/// because early attempts would only use up ``ReplaySettings/attemptsMax``. An overloaded region may keep sending
/// heartbeats, so the minimum delay doubles each time that one ends a backoff.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct ReplayWait: Sendable {
    /// The earliest time for the next send.
    private(set) var end: Int64 = 0
    /// Whether a heartbeat or an explicit retry has ended the last backoff early.
    private(set) var isShortened = false
    /// The earliest time to which a heartbeat can shorten the wait.
    private var endAfterHeartbeat: Int64 = .max
    /// The number of waits that heartbeats have ended since the last successful send.
    private var heartbeats = 0

    /// The longest wait that a region can ask for, in milliseconds.
    static let askedMax: Int64 = 300_000
    /// The shortest time between two attempts that are due to heartbeats, in milliseconds.
    private static let heartbeatWait: Int64 = 1000

    /// Starts a backoff of `milliseconds`, or of the delay that the region has requested if that is longer.
    ///
    /// `unavailable` is nil if the region rejected the batch, in which case no heartbeat can shorten the backoff.
    mutating func begin(_ milliseconds: Int64, for unavailable: RegionUnavailable?, at now: Int64) {
        let asked = min(max(0, unavailable?.retryAfterMilliseconds ?? 0), Self.askedMax)
        (end, endAfterHeartbeat, isShortened) = (now + max(milliseconds, asked), .max, false)
        guard let unavailable else { return }
        let doublings = unavailable.isUnreachable ? 0 : min(heartbeats - 1, 20)
        endAfterHeartbeat = now + max(asked, heartbeats == 0 ? 0 : Self.heartbeatWait << Int64(doublings))
    }

    /// Shortens the backoff after a heartbeat from the region, if that is allowed.
    mutating func shortenAfterHeartbeat() {
        guard endAfterHeartbeat < end else { return }
        end = endAfterHeartbeat
        isShortened = true
        heartbeats += 1
    }

    /// Lets the current backoff run to its end, whatever heartbeats arrive.
    mutating func ignoreHeartbeats() { endAfterHeartbeat = .max }

    /// Ends the backoff at once, even if the region has requested the delay.
    mutating func skip() { (end, isShortened) = (0, true) }

    /// Resets the backoff after a successful send.
    mutating func succeeded() { self = ReplayWait() }
}
