/// Disables an optimisation for a while after it has failed, so that retrying it wastes only a small share of the time.
///
/// This value reads no clock: the caller passes the time, in milliseconds from any starting point.
struct Cooldown: Sendable {
    private var end = Int64.min
    /// For how many milliseconds the optimisation was last disabled; 0 if it has worked since.
    private var milliseconds: Int64 = 0

    private static let millisecondsMax: Int64 = 300_000

    func isOver(at now: Int64) -> Bool { now >= end }

    /// Disables the optimisation after a failed attempt that took `cost` milliseconds.
    ///
    /// The suspension lasts ten times `cost`, and at least twice as long as the previous one, up to five minutes.
    /// Further failures during a suspension have the same cause, so they do not double it.
    mutating func begin(afterFailureOf cost: Int64, at now: Int64) {
        let least = isOver(at: now) ? 2 * milliseconds : milliseconds
        milliseconds = min(Self.millisecondsMax, max(10 * max(1, cost), least))
        end = now + milliseconds
    }

    /// Records that the optimisation works again.
    mutating func reset() { self = Cooldown() }
}
