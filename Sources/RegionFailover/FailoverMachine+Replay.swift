// Commands that pause or resume a region's replay, or clear its resync flag. Both flags are stored with the queues, so
// the machine only decides whether a flag changes, and returns the event.

extension FailoverMachine {
    /// Decides whether a command to pause the replay to a region has an effect.
    ///
    /// - Parameters:
    ///   - region: The region whose replay is to be paused.
    ///   - pending: The summary of each region's queue, with its current flags.
    ///   - now: The time of the change.
    /// - Returns: `paused`, after which the caller pauses the queue; no event if the queue is paused already.
    /// - Throws: ``FailoverError/Code-swift.struct/unknownRegion``.
    public mutating func pauseReplay(
        _ region: RegionID,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> [FailoverEvent] {
        try mark(region, .paused, isChange: pending[region]?.isPaused != true, now: now)
    }

    /// Decides whether a command to resume the replay to a region has an effect.
    ///
    /// - Parameters:
    ///   - region: The region whose replay is to be resumed.
    ///   - pending: The summary of each region's queue, with its current flags.
    ///   - now: The time of the change.
    /// - Returns: `resumed`, after which the caller resumes the queue; no event if the queue is not paused.
    /// - Throws: ``FailoverError/Code-swift.struct/unknownRegion``.
    public mutating func resumeReplay(
        _ region: RegionID,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> [FailoverEvent] {
        try mark(region, .resumed, isChange: pending[region]?.isPaused == true, now: now)
    }

    /// Decides whether a command to clear the resync flag of a region has an effect.
    ///
    /// With this command, an operator asserts that the region has been brought up to date by other means. Neither a
    /// promotion nor a forced readmission clears the flag.
    ///
    /// While ``LeaseRecord/awaitsPrimary`` is set, this is the only region known to have all data, so it also becomes
    /// the acting primary. If it replaces another region, the events `demoted` and `promoted` follow.
    ///
    /// - Parameters:
    ///   - region: The region that has been resynced.
    ///   - pending: The summary of each region's queue, with its current flags.
    ///   - now: The time of the change.
    /// - Returns: `resyncCleared`, after which the caller clears the flag; no event if the flag is not set.
    /// - Throws: ``FailoverError/Code-swift.struct/unknownRegion``.
    public mutating func clearResync(
        _ region: RegionID,
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> [FailoverEvent] {
        let promotion = leases.awaitsPrimary ? try forcePrimary(region, pending, now) : []
        return try mark(region, .resyncCleared, isChange: pending[region]?.needsResync == true, now: now) + promotion
    }

    private mutating func mark(
        _ region: RegionID,
        _ kind: FailoverEvent.Kind,
        isChange: Bool,
        now: Timestamp
    ) throws(FailoverError) -> [FailoverEvent] {
        _ = try find(region)
        advance(to: now)
        return isChange ? [FailoverEvent(kind: kind, at: time, region: region)] : []
    }
}
