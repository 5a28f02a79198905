package import HoldfastTextFormats
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// Returns the metrics of a member in the text format of Prometheus.
package typealias MetricsSource = @Sendable () async throws(HoldfastError) -> String

/// The interface through which ``ControlSession`` and ``LeadChange`` use a local or replicated controller.
package protocol ControlTarget: StoreQueues {
    /// Whether changes go through a replicated log.
    var isReplica: Bool { get }
    /// The last committed failover state known to this process; nil until a replicated log has a deployment.
    var machine: FailoverMachine? { get }
    var leases: LeaseTracker { get }
    var primaryChanges: PrimaryChanges { get }
    /// Nil if the program exports its metrics in another way.
    var metrics: MetricsSource? { get }
    /// Nil unless this is a plug that takes its leases from a controller elsewhere.
    var outbox: OutboxStatus? { get }
    /// How long ago each secondary with a keeper last requested a lease, in milliseconds.
    var leaseRequestAges: [RegionID: Int64] { get }

    /// Reads the failover state linearisably: the result includes every change that completed before this call, and no
    /// change that is not yet durable.
    func linearizableMachine() async throws(HoldfastError) -> FailoverMachine

    /// Calls `append` with the time from which the age of its writes counts.
    func withEnqueueTime(_ append: (Timestamp) async throws(HoldfastError) -> FailoverOutcome)
        async throws(HoldfastError) -> FailoverOutcome

    /// Whether a replay runs for the region's queue, so that a change of primary can wait for its entries.
    func hasReplay(_ region: RegionID) -> Bool

    /// Queues the writes for all of `regions` atomically.
    ///
    /// `requeue`: What to record about writes that have been in a queue before; nil for new writes. It has no receipt.
    func append(
        _ writes: AppendWrites,
        to regions: [RegionID],
        ifEpoch: UInt64?,
        waitMilliseconds: Int64,
        as requeue: Requeue?
    ) async throws(HoldfastError) -> [AppendReceipt]

    /// Performs an operation as the controller's corresponding method would, which can take several transactions or none.
    ///
    /// `puts`: The maximum size in bytes of each large value that the command writes, for the check of free disk space.
    func perform(_ command: FailoverCommand, adding puts: [Int]) async throws(HoldfastError)
        -> FailoverOutcome

    func health() async throws(HoldfastError) -> Health

    func acceptClock() async throws(HoldfastError)

    /// Waits until every acknowledged change is visible to other processes that read the store's files.
    func flushToFiles() async throws(HoldfastError)

    /// The response to `member`, which a replica also gives after it has stopped.
    func memberStatus() async throws(HoldfastError) -> JSONFields

    /// Deletes the report of a replica that will not come back; returns false if there was none.
    func forget(member: String) async throws(HoldfastError) -> Bool

    /// Completes an upgrade without waiting for absent members, but only if `members` of them are running.
    func raiseVersion(members: Int?) async throws(HoldfastError)
}

extension ControlTarget {
    /// Whether a replay or a reader of batches in this process has claimed the region's queue.
    package func consumesQueue(of region: RegionID) -> Bool {
        consumers.isClaimed(region) || (try? store.checkClaim(region)) == nil
    }

    /// Throws `staleEpoch` unless `epoch` is the current one, for a request that performs no command.
    package func checkEpoch(_ epoch: UInt64) async throws(HoldfastError) {
        try FailoverCommand.Context(ifEpoch: epoch).check(try await linearizableMachine())
    }

    /// Performs a command if the preconditions in `context`, such as the expected epoch, hold.
    ///
    /// They are checked atomically in the command's transaction.
    @discardableResult
    package func perform(_ command: FailoverCommand, if context: FailoverCommand.Context, adding puts: [Int] = [])
        async throws(HoldfastError) -> FailoverOutcome
    {
        try await perform(command.with(context), adding: puts)
    }
}
