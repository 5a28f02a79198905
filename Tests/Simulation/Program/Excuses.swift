import Holdfast

/// The periods in which a limit that the manual states suspends a promise about time.
///
/// Their lengths come from the injected faults and the true time, so a defect cannot enlarge its own excuse.
///
/// In the simulation as a whole, these cases are exempt. Leases need monotonic clocks with similar rates, so two
/// regions may write while one races, and for the duration of a lease after a race or a leap. Only one member at a time
/// is wiped or has a wrong clock. The check of expiry allows for the limits of the log's time, but only for writes that
/// were queued during such a fault. Writes are not expected to succeed while a disk is full. No service is expected
/// while messages are being lost, or the engine or all members are impaired.
///
/// A rollback may undo the writes between its backup and itself, if it marks the regions. A log that goes back must
/// stop all members, and its recovery must lose no write. That fault and a new cluster overlap with no other, and no
/// restore is combined with write-ahead replication. The log of plugs loses its tail only in runs without wrong clocks.
final class Excuses: @unchecked Sendable {
    /// The error that the log's time may always have, in milliseconds.
    static let clockMargin: Int64 = 10_000

    // MARK: The lead of the log's time

    /// How far the faults of this round may move the log's time ahead.
    var gain: Int64 = 0
    /// The gains that were allowed in earlier rounds, and when each round ended.
    private var earlierGains: [(end: Int64, milliseconds: Int64)] = []
    /// The part of those gains that has occurred; it stays, because the log's time never goes back.
    private var keptLead: Int64 = 0

    var leadMax: Int64 { Self.clockMargin + keptLead + gain }

    /// How much too early a write may expire that was appended at `time`.
    func earlinessMax(ofWriteAt time: Int64) -> Int64 {
        earlierGains.filter { $0.end >= time }.reduce(Self.clockMargin + gain) { $0 + $1.milliseconds }
    }

    /// Ends this round's excuse; `lead` is how far the log's time is ahead now.
    func endRound(lead: Int64) {
        keptLead += max(0, min(gain, lead - keptLead))
        earlierGains.append((now, gain))
        gain = 0
    }

    // MARK: The lag of the log's time

    /// The time that the members need to exchange reports after an outage.
    private static let reportMilliseconds: Int64 = 5000
    /// The last period in which no majority of the replicas exchanged reports.
    private var outage: ClosedRange<Int64>?

    func noteOutage() { outage = (now - lagMax)...now }

    /// How far the log's time may be behind, because it stands still until a majority has returned from an outage.
    var lagMax: Int64 { outage.map { now - $0.upperBound < Self.reportMilliseconds ? now - $0.lowerBound : 0 } ?? 0 }

    // MARK: Leases

    private var leasesUnsafeUntil: Int64 = -1

    /// Records that a monotonic clock is running ahead now, which can end the wait for a lease before the lease.
    func noteFastClock(leaseMilliseconds: Int64) { leasesUnsafeUntil = now + leaseMilliseconds }

    var allowsTwoWriters: Bool { now <= leasesUnsafeUntil }
}
