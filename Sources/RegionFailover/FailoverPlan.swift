/// A preview of a failover: which region would be promoted, and which writes each region is missing.
public struct FailoverPlan: Sendable, Hashable {
    /// One region of a plan.
    public struct Region: Sendable, Hashable {
        /// The region's role, state and last-seen time.
        public var status: RegionStatus
        /// The time since the last heartbeat of the region or the last delivery to it, in milliseconds.
        public var silenceMilliseconds: Int64
        /// The queued writes and dead letters that the region has not received.
        public var pending: QueueSummary
        /// The number of writes that were dropped or damaged, and that replay therefore cannot deliver.
        ///
        /// The count is cumulative since the region was added; a resync does not reset it.
        public var lost: UInt64 = 0
        /// Whether the region's oldest queued write has waited longer than `suspectAfterMilliseconds`.
        public var isBehind: Bool
        /// The error that explains why the region cannot be promoted without `force`; nil if the region is eligible.
        public var obstacle: FailoverError?
    }

    /// The fencing epoch.
    public var epoch: UInt64
    /// The region that a failover would replace.
    public var actingPrimary: RegionID
    /// Every region, best candidate for promotion first; those that cannot be promoted come last.
    public var regions: [Region]

    /// The first silent secondary that a heartbeat would make eligible; nil if there is none.
    public var silentCandidate: RegionID?

    /// The region that would be promoted; nil if none is eligible.
    public var successor: RegionID? { regions.first { $0.obstacle == nil }?.status.region }
}
