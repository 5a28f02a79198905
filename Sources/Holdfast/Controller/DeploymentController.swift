public import RegionFailover
public import ReplayFormat
public import ReplayStore

/// The calls that ``RegionFailoverController`` and the `ReplicatedController` of RaftApply share.
///
/// A function over `some DeploymentController` works with either, so a service can begin with one store and move to
/// replicas later. Each call throws ``HoldfastError``. Its codes below are refusals, after which nothing has changed.
/// Other codes are errors of the store, such as `closed`, `poisoned` and `ioFailed`, or of a replicated log, such as
/// `outcomeUnknown`.
public protocol DeploymentController: Sendable {
    /// Demotes the acting primary, and promotes the best secondary.
    ///
    /// ``RegionFailoverController/plan()`` says which region that is, and what it lacks. Outstanding writes and dead
    /// letters do not prevent a promotion: ``Promotion/pending`` has their number. With leases, the call first waits
    /// until those of the old primary have ended: `Documentation/Leases.md`.
    ///
    /// - Parameters:
    ///   - failed: The acting primary, in any state of health.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    /// - Returns: Both regions and the new epoch. Pass the epoch to every system that must refuse the old primary.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, `unknownRegion`, `illegalTransition` or
    ///   `noSecondaryAvailable`.
    @discardableResult
    func demoteAndPromote(_ failed: RegionID, ifEpoch: UInt64?) async throws(HoldfastError) -> Promotion

    /// Demotes the acting primary, and promotes a region that you name.
    ///
    /// Replicas refuse this call while their upgrade is not complete.
    ///
    /// - Parameters:
    ///   - failed: The acting primary, in any state of health.
    ///   - successor: A secondary.
    ///   - force: Whether the successor may be silent, or in no tier.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    /// - Returns: Both regions and the new epoch. Pass the epoch to every system that must refuse the old primary.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, `unknownRegion` or `illegalTransition`.
    @discardableResult
    func demoteAndPromote(
        _ failed: RegionID,
        to successor: RegionID,
        force: Bool,
        ifEpoch: UInt64?
    ) async throws(HoldfastError) -> Promotion

    /// Demotes the acting primary as the other calls do, and says why it waits.
    ///
    /// - Parameters:
    ///   - failed: The acting primary, in any state of health.
    ///   - successor: A secondary; nil for the best one.
    ///   - force: Whether the successor may be silent, or in no tier.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - progress: Called once a second while the old primary can have a lease.
    /// - Returns: Both regions and the new epoch.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, `unknownRegion`, `illegalTransition` or `noSecondaryAvailable`.
    @discardableResult
    func demoteAndPromote(
        _ failed: RegionID,
        to successor: RegionID?,
        force: Bool,
        ifEpoch: UInt64?,
        progress: @escaping (LeadProgress) -> Void
    ) async throws(HoldfastError) -> Promotion

    /// Finishes a failover without waiting for the leases, because the old primary is switched off.
    ///
    /// - Parameters:
    ///   - failed: The acting primary.
    ///   - closing: The number of the failover's ``Closing``. Make sure that the region is off after you have seen it:
    ///     before that, the region could come back and get another lease.
    /// - Returns: Both regions and the new epoch.
    /// - Throws: ``HoldfastError``, with `illegalTransition` or `noSecondaryAvailable`.
    @discardableResult
    func demoteAndPromote(_ failed: RegionID, primaryIsOff closing: UInt64) async throws(HoldfastError) -> Promotion

    /// Replaces the live acting primary with a live secondary, once that has received every write.
    ///
    /// This works under load, while a replay sends the region's queue: see `Documentation/Leases.md`. Without leases and without such a
    /// replay, the queue must be empty.
    ///
    /// Without leases, dead letters do not prevent this, although the region has not received them: ``Promotion/pending`` has their
    /// number. Queue them again with ``RegionFailoverController/retryDeadLetters(_:_:)``, or drop them with
    /// ``RegionFailoverController/dropDeadLetters(_:_:)``.
    ///
    /// - Parameters:
    ///   - region: A live secondary.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    /// - Returns: Both regions, the new epoch and the events.
    /// - Throws: ``HoldfastError``, with `staleEpoch`, `unknownRegion`, `illegalTransition`, `replayPending`
    ///   or `needsResync`.
    @discardableResult
    func switchover(to region: RegionID, ifEpoch: UInt64?) async throws(HoldfastError) -> Promotion

    /// Switches over as the other call does, and says why it waits.
    ///
    /// - Parameters:
    ///   - region: A live secondary.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - withinMilliseconds: How long writers may wait after the leases have ended; then the old primary goes on. Before
    ///     they are stopped, the call gives up if the region has not gained for this time.
    ///   - progress: Called when the reason of the wait changes, and once a second.
    /// - Returns: Both regions, the new epoch, and how long the old primary was closed.
    /// - Throws: ``HoldfastError``, as the other call, or `cancelled`.
    @discardableResult
    func switchover(
        to region: RegionID,
        ifEpoch: UInt64?,
        withinMilliseconds: Int64,
        progress: @escaping (LeadProgress) -> Void
    ) async throws(HoldfastError) -> Promotion

    /// Answers the request of a ``LeadKeeper``, and counts it as a heartbeat of its region.
    ///
    /// - Returns: A lease if the region leads, and no change is under way; otherwise the reason.
    /// - Throws: ``HoldfastError``, with `unknownRegion`.
    func lease(_ request: LeaseRequest) async throws(HoldfastError) -> Lease

    /// The present lead, and then each later one, until the store is closed; a slow reader gets only the newest.
    var leads: AsyncStream<Lead> { get }

    /// Readmits a recovering region as a healthy secondary.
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
    /// Appends continue. ``ReplayService`` finishes the send that is under way, and sends nothing more. The pause does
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

    /// Clears the resync mark of a region, after it was brought up to date by other means.
    ///
    /// The mark says that writes for the region are missing. Nothing else clears it.
    ///
    /// - Throws: ``HoldfastError``, with `unknownRegion`.
    @discardableResult
    func clearResync(_ region: RegionID) async throws(HoldfastError) -> [FailoverEvent]

    /// Acknowledges every entry of a region's queue up to a position.
    ///
    /// The acknowledgement is durable on return. A position below the cursor changes nothing. Use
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
