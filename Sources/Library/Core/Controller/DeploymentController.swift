public import RegionFailover
public import ReplayFormat
public import ReplayStore

/// The administrative operations that ``RegionFailoverController`` and RaftApply's `ReplicatedController` share.
///
/// Appends, heartbeats and reads of the queues are not part of this protocol; call those on the concrete type.
///
/// Each call throws ``HoldfastError``. The codes listed for a call mean that it was refused and has changed nothing. A
/// call can also throw errors of the store, such as `closed`, `poisoned` and `ioFailed`, or of a replicated log, such
/// as `outcomeUnknown`.
public protocol DeploymentController: Sendable {
    /// Demotes the acting primary, and promotes the best secondary or one that you name.
    ///
    /// ``RegionFailoverController/plan()`` shows which region is best, and which writes it is missing. A region that
    /// is marked `needsResync` or has dead letters is promoted only with `force`. If the old primary has had a lease,
    /// the call first waits until that has expired. Otherwise it waits while a replay delivers the successor's queue.
    /// See `Documentation/Failover.md`.
    ///
    /// ```swift
    /// let epoch = controller.epoch
    /// if await isUnreachable("us") {
    ///     // This throws staleEpoch if the primary has changed during the check.
    ///     let promotion = try await controller.demoteAndPromote("us", ifEpoch: epoch)
    ///     await clients.redirect(to: promotion.promoted, epoch: promotion.epoch)
    /// }
    /// ```
    ///
    /// - Parameters:
    ///   - failed: The acting primary, in any state of health.
    ///   - successor: A secondary; nil for the best one.
    ///   - force: Whether the successor may be silent, in no tier, or marked, or have dead letters.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - progress: Called once a second while the failover waits.
    /// - Returns: Both regions and the new epoch. Pass the epoch as a fencing token to every system that must reject
    ///   the old primary.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, `unknownRegion`, `illegalTransition`, `needsResync` or
    ///   `noSecondaryAvailable`.
    @discardableResult
    func demoteAndPromote(
        _ failed: RegionID,
        to successor: RegionID?,
        force: Bool,
        ifEpoch: UInt64?,
        progress: @escaping (LeadProgress) -> Void
    ) async throws(HoldfastError) -> Promotion

    /// Completes a pending failover without waiting for the leases, on your assertion that the old primary is off.
    ///
    /// If the old primary is in fact running, two regions can write at the same time until its lease expires.
    ///
    /// - Parameters:
    ///   - failed: The acting primary.
    ///   - closing: The number of the failover's ``Closing``. Verify that the region is off after you have obtained
    ///     this number. An earlier check is not enough, because the region could have restarted and renewed its lease
    ///     before the failover began.
    /// - Returns: Both regions and the new epoch.
    /// - Throws: ``HoldfastError``, with `illegalTransition` or `noSecondaryAvailable`.
    @discardableResult
    func demoteAndPromote(_ failed: RegionID, primaryIsOff closing: UInt64) async throws(HoldfastError) -> Promotion

    /// Moves the primary role from a live primary to a live secondary, once that secondary has received every write.
    ///
    /// This works under load, as long as a replay is sending the target's queue; see `Documentation/Failover.md`.
    /// Without leases and without a running replay, the queue must already be empty.
    ///
    /// ```swift
    /// // Before planned maintenance of the primary, move its role to eu.
    /// let promotion = try await controller.switchover(to: "eu", ifEpoch: controller.epoch)
    /// await clients.redirect(to: promotion.promoted, epoch: promotion.epoch)
    /// ```
    ///
    /// The target must not be marked `needsResync`, and must have no dead letters.
    ///
    /// - Parameters:
    ///   - region: A live secondary.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - withinMilliseconds: The timeout, capped at one hour, which applies twice. While the target is catching up
    ///     and writes continue, the call fails if the target's backlog does not shrink for this long. After the leases
    ///     have expired, writers are blocked for at most this long; then the switchover is aborted and the old primary
    ///     resumes.
    ///   - progress: Called whenever the stage changes, and once a second.
    /// - Returns: Both regions, the new epoch, and the time for which no leases were granted.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, `unknownRegion`, `illegalTransition`, `replayPending`,
    ///   `needsResync` or `cancelled`.
    @discardableResult
    func switchover(
        to region: RegionID,
        ifEpoch: UInt64?,
        withinMilliseconds: Int64,
        progress: @escaping (LeadProgress) -> Void
    ) async throws(HoldfastError) -> Promotion

    /// Handles a lease request from a ``LeadKeeper``, and counts it as a heartbeat of its region.
    ///
    /// - Returns: A grant if the region is the primary and no change of primary is pending; otherwise a refusal that
    ///   names the primary and any pending change.
    /// - Throws: ``HoldfastError``, with `unknownRegion`.
    func lease(_ request: LeaseRequest) async throws(HoldfastError) -> Lease

    /// A stream of the current primary and each later one, which ends when the store is closed.
    ///
    /// A slow consumer skips intermediate values and gets only the newest.
    var leads: AsyncStream<Lead> { get }

    /// Readmits a recovering region, such as a demoted primary, as a healthy secondary that can be promoted again.
    ///
    /// - Parameters:
    ///   - region: A recovering region; for a healthy secondary nothing changes.
    ///   - maximumPending: The highest acceptable number of outstanding writes.
    ///   - force: Whether to readmit the region in spite of its state and its missing writes. This is not possible for
    ///     the acting primary.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    /// - Returns: The event; none if nothing has changed.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, `unknownRegion`, `illegalTransition`, `replayPending`
    ///   or `needsResync`.
    @discardableResult
    func readmit(
        _ region: RegionID,
        maximumPending: UInt64,
        force: Bool,
        ifEpoch: UInt64?
    ) async throws(HoldfastError) -> [FailoverEvent]

    /// Replaces the configuration of the deployment, and adds and removes regions accordingly.
    ///
    /// A new region starts with the mark `needsResync` if the deployment has ever accepted a write;
    /// ``clearResync(_:force:)`` has the steps that bring it up to date.
    ///
    /// Removing a region also removes its queue. If the queue still has entries or dead letters, this needs `force`.
    /// They are lost then, and the store keeps only their number and their positions.
    ///
    /// - Parameters:
    ///   - new: The complete new configuration.
    ///   - limits: The limits of every region's queue. With nil, existing queues keep their limits, and new ones have
    ///     none. A queue that is over a new limit keeps its entries until the next append.
    ///   - force: Whether to remove regions that have not received every write.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    /// - Returns: The event; none if nothing has changed.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, `invalidConfiguration`, also when the shares of all regions are
    ///   more than 100 %, `illegalTransition` or `replayPending`.
    @discardableResult
    func configure(
        _ new: FailoverConfiguration,
        limits: QueueLimits?,
        force: Bool,
        ifEpoch: UInt64?
    ) async throws(HoldfastError) -> [FailoverEvent]

    /// Pauses the replay to a region, with a reason that survives a restart.
    ///
    /// Appends continue. ``ReplayService`` finishes the send that is in flight, and sends nothing more. The pause does
    /// not affect ``RegionFailoverController/batches(for:entriesMax:bytesMax:)``.
    ///
    /// - Parameters:
    ///   - region: The region.
    ///   - reason: The reason, as text for operators; at most 1,024 bytes are kept.
    ///   - until: The time at which the replay service ends the pause; with nil, only ``resume(_:)`` ends it.
    /// - Returns: The event; none if nothing has changed.
    /// - Throws: ``HoldfastError``, with `unknownRegion`.
    @discardableResult
    func pause(
        _ region: RegionID,
        reason: String,
        until: Timestamp?
    ) async throws(HoldfastError) -> [FailoverEvent]

    /// Ends the pause of the replay to a region.
    ///
    /// - Throws: ``HoldfastError``, with `unknownRegion`.
    @discardableResult
    func resume(_ region: RegionID) async throws(HoldfastError) -> [FailoverEvent]

    /// Sets the resync flag of a region that has lost data, so that it is neither promoted nor readmitted.
    ///
    /// - Returns: The event; none if the flag was set already.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, or with `illegalTransition` under write-ahead replication.
    @discardableResult
    func markResync(_ region: RegionID) async throws(HoldfastError) -> [FailoverEvent]

    /// Clears the resync flag of a region, after the region has been brought up to date by other means.
    ///
    /// The flag means that the region is missing writes that replay cannot deliver. Neither a promotion nor a forced
    /// readmission clears it. Let the entries from before the mark be delivered, pause the replay, and let the batches
    /// in flight end. Only then take a copy of the primary's data, load it into the region, clear the flag, and resume.
    /// Without the pause, a copy outside the queue overwrites the writes that are delivered meanwhile.
    ///
    /// - Parameters:
    ///   - region: The region.
    ///   - force: Whether to clear the flag although entries are queued that can be older than the missing writes. Pass
    ///     true if the copy is queued behind them.
    /// - Returns: The events of the change.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, or with `replayPending` while such entries are queued.
    @discardableResult
    func clearResync(_ region: RegionID, force: Bool) async throws(HoldfastError) -> [FailoverEvent]

    /// Acknowledges every entry of a region's queue up to a position.
    ///
    /// The acknowledgement is durable on return. A position that is already acknowledged changes nothing. Use
    /// ``ReplayBatch/acknowledge()`` for entries that came in a batch.
    ///
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `staleEpoch`, `positionOutOfRange` or `replayerActive`.
    @discardableResult
    func acknowledge(
        _ region: RegionID,
        through position: UInt64,
        ifEpoch: UInt64?
    ) async throws(HoldfastError) -> AcknowledgeReceipt
}

// A requirement cannot have default arguments, so these give generic callers the defaults of the two controllers.
extension DeploymentController {
    /// Fails over without reporting progress; see ``demoteAndPromote(_:to:force:ifEpoch:progress:)``.
    @discardableResult
    public func demoteAndPromote(
        _ failed: RegionID,
        to successor: RegionID? = nil,
        force: Bool = false,
        ifEpoch: UInt64?
    )
        async throws(HoldfastError) -> Promotion
    {
        try await demoteAndPromote(failed, to: successor, force: force, ifEpoch: ifEpoch) { _ in }
    }

    /// Clears the resync flag without force; see ``clearResync(_:force:)``.
    @discardableResult
    public func clearResync(_ region: RegionID) async throws(HoldfastError) -> [FailoverEvent] {
        try await clearResync(region, force: false)
    }

    /// Switches over with the default timeout; see ``switchover(to:ifEpoch:withinMilliseconds:progress:)``.
    @discardableResult
    public func switchover(to region: RegionID, ifEpoch: UInt64?) async throws(HoldfastError) -> Promotion {
        try await switchover(to: region, ifEpoch: ifEpoch, withinMilliseconds: LeadChange.withinMilliseconds) { _ in }
    }
}
