package import RegionFailover
package import ReplayFormat

extension StoreTransaction {
    /// Stores how the store's time relates to the machine's clocks.
    package mutating func setClock(_ clock: StoreClock) {
        core.superblock.clock = clock
        core.running.superblockChanged = true
        core.running.changeCount += 1
    }

    /// Restarts the store's clock when the store is opened, and returns it.
    ///
    /// If the time jumps because the machine was off, timed replay pauses may be extended by the length of the jump;
    /// `StoreClock.ClockJump.moved` has the rule.
    ///
    /// `stored` is the controller's time as it was last stored. `slack` is the number of milliseconds by which `stored`
    /// may lag behind the latest time that was returned to a caller.
    package mutating func resumeClock(
        stored: Timestamp,
        slack: Int64,
        _ reading: StoreClock.Reading
    ) throws(HoldfastError) -> StoreClock {
        let known = core.superblock.clock
        let oldest = core.queues.values.filter { $0.row.entries > 0 }.map(\.row.oldestEnqueuedAt).min()
        var (clock, leap) = StoreClock.resumed(known, stored: stored, slack: slack, oldest: oldest, reading)
        // Dead letters keep their enqueue times too.
        if known?.isSetBack == true, core.queues.values.contains(where: { $0.row.counters.dead > 0 }) {
            clock.isSetBack = true
        }
        if clock != known { setClock(clock) }
        if let leap { try shiftPauseDeadlines(leap.postponed) }
        return clock
    }

    /// Notes how far the wall clock is ahead of the store's time, if that has changed.
    package mutating func recordClockLag(wall: Timestamp, now: Timestamp) {
        if let clock = core.superblock.clock?.updatingLag(wall: wall, now: now) { setClock(clock) }
    }

    /// Sets the store's time to the machine's wall clock, and returns the new clock.
    ///
    /// Each timed pause keeps its remaining time.
    package mutating func acceptClock(_ reading: StoreClock.Reading) throws(HoldfastError) -> StoreClock {
        let known = core.superblock.clock ?? StoreClock(reading)
        let clock = known.accepting(reading)
        let step = clock.now(reading.elapsed).milliseconds(since: known.now(reading.elapsed))
        setClock(clock)
        try shiftPauseDeadlines { $0.advanced(by: step) }
        return clock
    }

    private mutating func shiftPauseDeadlines(_ moved: (Timestamp) -> Timestamp) throws(HoldfastError) {
        for region in regions { try changeRow(of: region) { $0.pausedUntil = $0.pausedUntil.map(moved) } }
    }
}
