internal import ReplayStore

/// The wait between a failed send and the next one, which a heartbeat of the region or a person can end early.
///
/// A heartbeat ends no wait that the region itself asked for, and none after a refusal: early attempts would only use
/// up ``ReplaySettings/attemptsMax``. An overloaded region may send heartbeats all the time, so they end its waits less
/// and less often.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct ReplayWait: Sendable {
    /// The earliest time for the next send.
    private(set) var end: Int64 = 0
    /// Whether the last wait was ended early.
    private(set) var isShortened = false
    /// The earliest end after a heartbeat.
    private var endAfterHeartbeat: Int64 = .max
    /// The number of waits that heartbeats have ended since the last successful send.
    private var heartbeats = 0

    /// The longest wait that a region can ask for, in milliseconds.
    private static let askedMax: Int64 = 300_000
    /// The shortest time between two attempts that are due to heartbeats, in milliseconds.
    private static let heartbeatWait: Int64 = 1000

    /// Begins a wait, for a region that was unavailable or, with nil, after a refusal.
    mutating func begin(_ milliseconds: Int64, for unavailable: RegionUnavailable?, at now: Int64) {
        let asked = min(max(0, unavailable?.retryAfterMilliseconds ?? 0), Self.askedMax)
        (end, endAfterHeartbeat, isShortened) = (now + max(milliseconds, asked), .max, false)
        guard let unavailable else { return }
        let doublings = unavailable.isUnreachable ? 0 : min(heartbeats - 1, 20)
        endAfterHeartbeat = now + max(asked, heartbeats == 0 ? 0 : Self.heartbeatWait << Int64(doublings))
    }

    /// Notes a heartbeat of the region.
    mutating func heard() {
        guard endAfterHeartbeat < end else { return }
        end = endAfterHeartbeat
        isShortened = true
        heartbeats += 1
    }

    /// Ends the wait at once.
    mutating func skip() { (end, isShortened) = (0, true) }

    /// Notes a successful send.
    mutating func succeeded() { self = ReplayWait() }
}
