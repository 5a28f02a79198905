package import HoldfastTextFormats
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A local controller, as the replay and the front ends use it.
package struct LocalQueues: StoreQueues {
    let controller: RegionFailoverController

    package init(_ controller: RegionFailoverController) { self.controller = controller }

    package var store: ReplayStore { controller.store }
    package var consumers: ConsumerRegistry { controller.consumers }
    package var source: any TimeSource { controller.clock.source }
    package var now: Timestamp { controller.now }
    package var regions: [RegionID] { controller.configuration.regions }
    package var suspectAfterMilliseconds: Int64 { controller.configuration.suspectAfterMilliseconds }

    package func begin() { controller.shutdownRefCount.retain() }
    package func end() async { if controller.shutdownRefCount.release() { await controller.close() } }

    package func commit(_ command: FailoverCommand, adding puts: [Int], by requester: Requester)
        async throws(HoldfastError) -> FailoverOutcome
    {
        try await controller.commit(command, adding: puts, by: requester)
    }

    package func recordResponse(from region: RegionID) async {
        // Ignore a failure to store it: the next delivery or probe reports another response.
        _ = try? await controller.recordResponse(from: region)
    }
}

extension LocalQueues: ControlTarget {
    package var isReplica: Bool { false }
    package var machine: FailoverMachine? { controller.failover.committed }
    package var leases: LeaseTracker { controller.leases }
    package var primaryChanges: PrimaryChanges { controller.primaryChanges }
    package var metrics: MetricsSource? { nil }
    package var outbox: OutboxStatus? { nil }
    package var leaseRequestAges: [RegionID: Int64] { leases.requestAges }

    package func linearizableMachine() async throws(HoldfastError) -> FailoverMachine {
        // Read in a transaction, because a transaction fails if another process has taken over the store, and returns
        // only once the state that it has read is durable.
        try await store.transact(isShort: true) { [failover = controller.failover] (_) throws(HoldfastError) in
            failover.working
        }
    }

    package func withEnqueueTime(_ append: (Timestamp) async throws(HoldfastError) -> FailoverOutcome)
        async throws(HoldfastError) -> FailoverOutcome
    {
        try await append(now)
    }

    package func hasReplay(_ region: RegionID) -> Bool { consumesQueue(of: region) }

    package func append(
        _ writes: AppendWrites,
        to regions: [RegionID],
        ifEpoch: UInt64?,
        waitMilliseconds: Int64,
        as requeue: Requeue?
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try await controller.append(
            writes,
            to: regions,
            ifEpoch: ifEpoch,
            waitMilliseconds: waitMilliseconds,
            as: requeue
        )
    }

    package func perform(_ command: FailoverCommand, adding puts: [Int]) async throws(HoldfastError)
        -> FailoverOutcome
    {
        let (bare, context) = command.parts
        switch bare {
        case .heartbeat(let region): return .events(try await controller.heartbeat(region, context))
        case .response(let region): return .events(try await controller.recordResponse(from: region))
        case .retryDead(let region, let selection, _):
            return .count(try await controller.retryDeadLetters(region, selection, context), isLast: true)
        case .retryChecked(let selection, let check):
            let processed = try await store.retryDead(check.region, selection, below: .max, checked: check, now: now) {
                (transaction) throws(HoldfastError) in try transaction.check(context)
            }
            return .appended(processed.receipt.map { [$0] } ?? [])
        case .dropDead(let region, let selection, _):
            return .count(try await controller.dropDeadLetters(region, selection, context), isLast: true)
        case .remove(let step):
            return try await store.transact(needing: try await store.spaceNeed(of: step)) {
                (transaction) throws(HoldfastError) in try command.execute(in: &transaction, now: now)
            }
        case .setLimits(let region, let limits): try await controller.setLimits(limits, for: region, context)
        case .setTotalLimits(let limits): try await controller.setTotalLimits(limits, context)
        default: return try await commit(command, adding: puts, by: .call)
        }
        return .done
    }

    package func health() async -> Health { await controller.health() }

    package func acceptClock() async throws(HoldfastError) { try await controller.acceptClock() }

    /// Does nothing, because each change is in the journal or in the data file before its call returns.
    package func flushToFiles() async throws(HoldfastError) {}

    package func memberStatus() -> JSONFields { ["leading": true, "members": [String]()] }

    package func forget(member: String) throws(HoldfastError) -> Bool {
        throw HoldfastError(
            code: .notFound,
            message: "A local store has no members. Nothing was changed. Send 'forget' to a replica of the cluster."
        )
    }

    /// Does nothing, because a local store always uses the newest version.
    package func raiseVersion(members: Int?) {}
}
