internal import ReplayFormat
internal import ReplayStore

/// Decides when an append that fits into a batch of the configured size must be split all the same.
///
/// A region that gets a part of an append commits half of a transaction. So only a failure that points to the size
/// justifies a split: a 413, or a timeout, a denial or a rate limit of a running region that has never taken as much. A
/// rejection justifies none, because after a bad write the region would keep the first half for good.
struct AppendSplitting: Sendable {
    enum Verdict {
        case split
        /// The append stays whole, although only an operator can tell whether its size is the cause.
        case undecided
    }

    /// The largest batch that the region has accepted, or a size that no receiver finds too large.
    private var acceptedSize = SizeLimit.size(entries: 16, bytes: 4096)
    /// The failures of a whole append since the last delivery that point to its size, and the time of the first.
    private var failures: (count: Int, since: Int64)?
    private var otherFailures = 0
    /// The size of the last append that was too large, and until when others of that size are split at once.
    private var tooLarge: (size: Int, expiry: Int64)?
    /// The positions of the append that is being sent in parts, through the start of its next part.
    private var parts: ClosedRange<UInt64>?

    private static let failuresMax = 3
    /// How long a limiter may refuse an append of any size; it can be a quota that has shrunk.
    private static let refusedMillisecondsMax: Int64 = 60_000
    private static let memoryMilliseconds: Int64 = 600_000

    /// Whether the entry at `position` belongs to an append that has been split already.
    func isSplit(at position: UInt64) -> Bool { parts?.contains(position) ?? false }

    func isTooLarge(_ append: QueueEntries, at now: Int64) -> Bool {
        tooLarge.map { now < $0.expiry && append.batchSize >= $0.size } ?? false
    }

    mutating func recordSend(_ entries: QueueEntries) {
        guard entries.continues(after: entries.endIndex - 1) else { return }
        let first = parts.flatMap { $0.contains(entries.firstPosition) ? $0.lowerBound : nil } ?? entries.firstPosition
        parts = first...entries.lastPosition + 1
    }

    mutating func recordDelivery(size: Int) {
        (acceptedSize, failures, otherFailures) = (max(acceptedSize, size), nil, 0)
    }

    /// Records a failed send, and returns the verdict if that is new.
    ///
    /// - `isAlive`: Whether there is other evidence that the region is running.
    /// - `isLate`: Whether the send has timed out.
    mutating func recordFailure(
        of entries: QueueEntries,
        _ outcome: ReplaySend.Outcome,
        isAlive: Bool,
        isLate: Bool,
        at now: Int64
    ) -> Verdict? {
        guard entries.count > 1, entries.firstAppend?.count == entries.count else { return nil }
        let isLarge = entries.batchSize > acceptedSize
        switch outcome {
        case .declined(let declined) where declined.reason == .size: break
        case .refused: return countOtherFailure(isLarge: isLarge)
        case .unavailable(let cause):
            // A 503 is far more often an outage than a limit on entries.
            let isLimited = cause.isSignOfLife || isAlive && cause.isRefusal && !cause.mayBeLimit
            guard isLimited || isAlive && (cause.isDenied || isLate && !cause.isUnreachable) else {
                return cause.isUnreachable ? nil : countOtherFailure(isLarge: isLarge)
            }
            let series = (count: (failures?.count ?? 0) + 1, since: failures?.since ?? now)
            failures = series
            let isLasting = isLimited && now - series.since >= Self.refusedMillisecondsMax
            guard series.count >= Self.failuresMax, isLarge || isLasting else { return nil }
        default: return nil
        }
        defer { tooLarge = (entries.batchSize, now + Self.memoryMilliseconds) }
        return isTooLarge(entries, at: now) ? nil : .split
    }

    private mutating func countOtherFailure(isLarge: Bool) -> Verdict? {
        guard isLarge else { return nil }
        otherFailures += 1
        return otherFailures == Self.failuresMax ? .undecided : nil
    }
}
