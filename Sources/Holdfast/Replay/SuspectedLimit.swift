/// A limit on the size of batches that is inferred from ambiguous denials, such as the status 403.
///
/// A firewall denies a large body with the same status as an expired token, so only an experiment can tell the two
/// apart. Each denial halves the size. After some deliveries, the limit is lifted on trial. If a batch of a size that
/// was denied then passes, the size was not the cause, and the limit is forgotten. Otherwise the next trial comes twice
/// as late.
///
/// Sizes are in the unit of ``LinkTuning/size(entries:bytes:)``.
struct SuspectedLimit: Sendable {
    private var smallestDenied = Int.max
    /// The number of deliveries between two trials, and how many of them are left.
    private var interval = 2
    private var remaining = 0

    private static let intervalMax = 1024

    /// The largest batch size to send; nil if there is no limit, or during a trial.
    var sizeMax: Int? { remaining > 0 ? smallestDenied / 2 : nil }

    mutating func denied(size: Int) {
        if remaining == 0 { interval = min(Self.intervalMax, 2 * interval) }
        (smallestDenied, remaining) = (min(smallestDenied, size), interval)
    }

    mutating func delivered(size: Int) {
        if size >= smallestDenied { self = SuspectedLimit() } else { remaining = max(0, remaining - 1) }
    }
}
