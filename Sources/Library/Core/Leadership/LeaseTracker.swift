private import HoldfastPlatform
package import RegionFailover
internal import ReplayStore
internal import Synchronization

/// One controller process's in-memory view of the lease holders and of the pending change of primary.
///
/// Nothing here is persisted. After a restart, the wait for the leases begins again, which delays a promotion but is
/// always safe.
package final class LeaseTracker: Sendable {
    private struct State: Sendable {
        /// The latest pending change of primary that this process has seen, and when it first saw it.
        var seen: (epoch: UInt64, number: UInt64, at: Int64)?
        /// The last lease request of each process of the acting primary and when it arrived, by process ID.
        var holders: [UInt64: (request: LeaseRequest, at: Int64)] = [:]
        /// When each region last requested a lease from this process, if it has ever done so as a secondary.
        var requestedAt: [RegionID: Int64] = [:]
        /// When each region was last seen to be the acting primary.
        var primaryAt: [RegionID: Int64] = [:]
        /// The wait of the pending change in `seen` for its successor's queue.
        var backlogWait: BacklogWait?
        /// When the last lease ends that this process has granted.
        var grantedUntil = Int64.min
        var grantedTo: Lead?
        /// The last epoch in which this process has seen that the primary's backlog has arrived.
        var caughtUpEpoch: UInt64?
    }

    private let time: any TimeSource
    private let state = Lock(State())
    /// Wakes the tasks that wait for a new primary; only a standalone controller signals it, on each promotion.
    let promotions = QueueSignal()
    /// The number of switchovers that this process is driving; while it is 0, appends skip the check for a pending one.
    let handovers = Atomic(0)
    /// Whether a keeper was created with this controller; while it is false, appends skip the search for its write.
    let hasKeeper = Atomic(false)

    package init(_ time: any TimeSource) { self.time = time }

    /// How long ago each region last requested a lease from this process, in milliseconds.
    package var requestAges: [RegionID: Int64] {
        state.withLock { [now = time.elapsedMilliseconds] in $0.requestedAt.mapValues { now - $0 } }
    }

    /// The epoch that an append expects by default: that of the keeper's write in which the current task runs, if any.
    package var epochOfWrite: UInt64? { hasKeeper.load(ordering: .relaxed) ? LeasedWrite.epoch(from: self) : nil }

    /// Whether the primary can write under a lease from this process.
    package var isGranted: Bool { state.withLock { time.elapsedMilliseconds < $0.grantedUntil } }

    /// Records a request, and forgets the regions that were removed.
    ///
    /// A program may run its keeper only while its region is the primary, and stops it when it learns of the next one.
    /// Such requests do not show that the region will continue to ask, so they start no record.
    func recordRequest(of region: RegionID, _ machine: FailoverMachine) {
        let (now, configuration) = (time.elapsedMilliseconds, machine.configuration)
        let isSecondary = (try? machine.status(of: region).role) == .secondary
        state.withLock { state in
            state.primaryAt[machine.actingPrimary] = now
            state.primaryAt = state.primaryAt.filter { now - $0.value < configuration.suspectAfterMilliseconds }
            state.requestedAt = state.requestedAt.filter { configuration.regions.contains($0.key) }
            guard state.requestedAt[region] != nil || isSecondary && state.primaryAt[region] == nil else { return }
            state.requestedAt[region] = now
        }
    }

    func recordResponse(_ lease: Lease) {
        guard lease.validMilliseconds > 0 else { return }
        state.withLock { state in
            state.grantedUntil = time.elapsedMilliseconds + lease.validMilliseconds
            state.grantedTo = lease.lead
            if lease.backlog == nil { state.caughtUpEpoch = lease.lead.epoch }
        }
    }

    /// Whether another region can still hold a lease that this process granted before the store passed a lost epoch.
    ///
    /// Naming the primary waits for no lease, unlike a change of primary, which raises the epoch by only one.
    func hasOutdatedGrant(_ machine: FailoverMachine) -> Bool {
        state.withLock { state in
            guard let last = state.grantedTo, last.region != machine.actingPrimary else { return false }
            return machine.epoch > last.epoch + 1 && time.elapsedMilliseconds < state.grantedUntil
        }
    }

    /// Whether the backlog of this epoch's primary is known to have arrived; it cannot return.
    func hasReceivedBacklog(in epoch: UInt64) -> Bool { state.withLock { $0.caughtUpEpoch == epoch } }

    /// The remaining wait for the leases to expire, in milliseconds; negative once they have expired.
    ///
    /// `machine` must be committed state. The wait counts from the moment when this process first saw the pending
    /// change, because it cannot trust another process's clock. That moment is after the commit, and so after the
    /// request of every lease that was granted. Returns `.max` if no change is pending.
    func remainingWait(_ machine: FailoverMachine) -> Int64 {
        guard let number = machine.leases.closing?.number else { return .max }
        return state.withLock { state in
            let now = time.elapsedMilliseconds
            if state.seen.map({ ($0.epoch, $0.number) < (machine.epoch, number) }) ?? true {
                state.seen = (machine.epoch, number, now)
                state.backlogWait = nil
            }
            // `machine` is stale if another task has already seen a newer change of primary; never report its wait as
            // over.
            guard let seen = state.seen, (seen.epoch, seen.number) == (machine.epoch, number) else { return .max }
            return machine.leases.needsClosing ? machine.leases.waitMilliseconds - (now - seen.at) : -1
        }
    }

    /// Advances the wait of the pending failover for its successor's queue; call ``remainingWait(_:)`` first.
    func backlogWait(_ machine: FailoverMachine, _ queues: [QueueStatistics], delivered: QueueStatistics?)
        -> FailoverWait
    {
        let now = time.polling.elapsedMilliseconds
        return state.withLock { state in
            guard state.seen?.epoch == machine.epoch, state.seen?.number == machine.leases.closing?.number else {
                return .leases
            }
            var wait = state.backlogWait ?? BacklogWait(queues, now: now)
            defer { state.backlogWait = wait }
            return wait.update(delivered, now: now)
        }
    }

    /// Forgets the pending change of primary and the backlog, because a rollback lets their numbers be used again.
    package func restartWait() {
        state.withLock { state in
            state.seen = nil
            state.caughtUpEpoch = nil
        }
    }

    /// Records a lease request, and returns the command that lets a pending switchover proceed once the old primary has
    /// confirmed that all its writes are in the queues; otherwise nil.
    ///
    /// Every known process of the old primary must have reported that it is drained. A process that has sent no request
    /// for longer than the lease plus its safety margin is presumed dead.
    func confirmation(by request: LeaseRequest, _ machine: FailoverMachine) -> FailoverCommand? {
        guard request.region == machine.actingPrimary, machine.leases.needsClosing else { return nil }
        let (now, wait) = (time.elapsedMilliseconds, machine.leases.waitMilliseconds)
        return state.withLock { state in
            state.holders = state.holders.filter {
                $0.value.request.region == request.region && now - $0.value.at <= wait
            }
            state.holders[request.process] = (request, now)
            guard let closing = machine.leases.closing, closing.stage == .asking,
                state.holders.values.allSatisfy({ $0.request.drained == closing.number })
            else { return nil }
            return .closing(.advance(closing.number, to: .confirmed))
        }
    }
}
