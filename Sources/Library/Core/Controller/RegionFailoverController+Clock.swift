private import HoldfastPlatform
public import RegionFailover
internal import ReplayFormat
public import ReplayStore

extension RegionFailoverController {
    /// Sets the controller's time to the machine's wall clock, forward or backward.
    ///
    /// While the machine runs, the controller's time follows the boot clock. After a restart it follows the wall clock,
    /// which may be wrong. So the time that the restart skipped does not count towards the age of entries. This call
    /// confirms the wall clock, and the skipped time counts from then on. The next append or tick then drops entries
    /// that are too old, if the policy is to drop: see ``dropEstimatesOfAcceptedClock()``.
    ///
    /// Entries keep the time at which they were queued. If that time is in the future, the entry counts as new until
    /// then. A timed pause keeps its remaining duration. Every region counts as seen at the new time.
    ///
    /// - Returns: The event `detectorPaused`, with the new time.
    /// - Throws: ``HoldfastError``, with `closed`, `poisoned` or `ioFailed`.
    @discardableResult
    public func acceptClock() async throws(HoldfastError) -> [FailoverEvent] {
        let clock = clock
        let before = Lock<Timestamp?>(nil)
        do throws(HoldfastError) {
            return try await store.transact { (transaction) throws(HoldfastError) in
                let accepted = try transaction.acceptClock(clock.source.reading)
                // Set the clock now instead of after the commit, because heartbeats on other threads must use the new
                // time too.
                let zero = clock.replaceOffset(accepted.zero)
                before.withLock { $0 = zero }
                let now = clock.now
                return try transaction.decide(now: now) { (machine, _) throws(FailoverError) in
                    .events(machine.setTime(now))
                }.events
            }
        } catch {
            if let zero = before.withLock({ $0 }) { clock.replaceOffset(zero) }
            throw error
        }
    }

    /// Estimates what the next append to each region would drop after ``acceptClock()``, without changing anything.
    ///
    /// - Returns: The number of entries and their positions, for each region whose next append would drop entries.
    /// - Throws: ``HoldfastError``, with `closed`, `damaged` or `ioFailed`.
    public func dropEstimatesOfAcceptedClock() async throws(HoldfastError) -> [RegionID: DropEstimate] {
        let reading = clock.source.reading
        return try await store.dropEstimates(accepting: reading, now: reading.wall)
    }
}
