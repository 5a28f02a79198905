internal import HoldfastCore
private import HoldfastPlatform
internal import HoldfastTextFormats
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The queues of a replica: reads are local, and changes go through the log.
struct ReplicatedQueues: StoreQueues {
    let controller: ReplicatedController
    /// Called with each change of the acting primary that a client of the control socket has caused.
    var promoted: (@Sendable (Promotion) -> Void)?
    var metrics: MetricsSource?
    /// The session in which commands are proposed; the failure detector uses that of the leader.
    var session: ReplicaSession

    init(_ controller: ReplicatedController) { (self.controller, session) = (controller, controller.session) }

    var replica: Replica { controller.replica }
    var store: ReplayStore { replica.stateMachine.store }
    var consumers: ConsumerRegistry { replica.consumers }
    var source: any TimeSource { replica.clock.source }
    var now: Timestamp { replica.clock.now.time }
    var regions: [RegionID] { machine?.configuration.regions ?? [] }
    var suspectAfterMilliseconds: Int64 { machine?.configuration.suspectAfterMilliseconds ?? 1000 }

    func commit(_ command: FailoverCommand, adding puts: [Int], by requester: Requester) async throws(HoldfastError)
        -> FailoverOutcome
    {
        if case .configure = command.parts.0 { try await replica.raiseVersionIfUnconfigured(session) }
        if command.needsFlush(by: requester) { await consumers.acknowledgements.flushAll() }
        let outcome = try await session.execute(command)
        replica.primaryChanges.record(outcome, by: requester)
        if case .client = requester, case .promotion(let promotion) = outcome { promoted?(promotion) }
        return outcome
    }

    func recordResponse(from region: RegionID) async {
        // Ignore an error: the next delivery or probe reports another response.
        _ = try? await perform(.response(region), adding: [])
    }
}

extension ReplicatedQueues: ControlTarget {
    var isReplica: Bool { true }
    var machine: FailoverMachine? { replica.stateMachine.machine }
    var leases: LeaseTracker { replica.leases }
    var primaryChanges: PrimaryChanges { replica.primaryChanges }
    var outbox: OutboxStatus? { replica.outbox.withLock { $0 }?.status }
    var leaseRequestAges: [RegionID: Int64] { replica.leaseRequestAges }

    func linearizableMachine() async throws(HoldfastError) -> FailoverMachine {
        try await controller.machine(.linearizable)
    }

    func withEnqueueTime(_ append: (Timestamp) async throws(HoldfastError) -> FailoverOutcome)
        async throws(HoldfastError) -> FailoverOutcome
    {
        try await replica.withEnqueueTime(append)
    }

    /// Whether some replica is presumably delivering the region's queue.
    ///
    /// Only the leader delivers, so any other replica can only check whether `whileLeading` work is configured.
    func hasReplay(_ region: RegionID) -> Bool {
        replica.isLeading ? consumesQueue(of: region) : replica.whileLeading != nil
    }

    func append(
        _ writes: AppendWrites,
        to regions: [RegionID],
        ifEpoch: UInt64?,
        waitMilliseconds: Int64,
        as requeue: Requeue?
    ) async throws(HoldfastError) -> [AppendReceipt] {
        do throws(HoldfastError) {
            func send(_ writes: [OutstandingWrite]) async throws(HoldfastError) -> [AppendReceipt] {
                guard let requeue else { return try await controller.append(writes, to: regions, ifEpoch: ifEpoch) }
                return try await append(writes, to: regions, as: requeue, ifEpoch: ifEpoch)
            }
            switch writes {
            case .known(let known): return try await send(known)
            case .new(let new): return try await controller.assignIdentities(to: new, for: regions, then: send)
            }
        } catch {
            // Only the replica that was asked counts a refusal, so the sum over all replicas is the total.
            if !error.isOutage { store.countRefusedCall() }
            throw error
        }
    }

    func perform(_ command: FailoverCommand, adding puts: [Int]) async throws(HoldfastError) -> FailoverOutcome {
        let (bare, context) = command.parts
        switch bare {
        case .heartbeat(let region):
            if context.ifEpoch != nil { try context.check(try await linearizableMachine()) }
            guard try replica.record(.heartbeat, from: region) else { return .events([]) }
        case .response(let region):
            guard try replica.record(.response, from: region) else { return .events([]) }
        case .acknowledge(let region, let position, _, _): try checkNotServedBeforeRollback(position, of: region)
        case .retryDead(let region, let selection, _):
            let count = try await controller.resolveDeadLetters(region, selection) {
                FailoverCommand.retryDead(region, $0, below: $1).with(context)
            }
            return .count(count, isLast: true)
        case .dropDead(let region, let selection, _):
            let count = try await controller.resolveDeadLetters(region, selection) {
                FailoverCommand.dropDead(region, $0, below: $1).with(context)
            }
            return .count(count, isLast: true)
        default: break
        }
        return try await controller.commit(command)
    }

    func health() async throws(HoldfastError) -> Health {
        _ = try await controller.machine(.local)
        return await controller.health()
    }

    func acceptClock() throws(HoldfastError) {
        throw HoldfastError(
            code: .replicatedStore,
            message: "A replica's time comes from its log, and cannot be set. Nothing was changed."
        )
    }

    func flushToFiles() async throws(HoldfastError) {
        try await replica.wait(for: .linearizable)
        _ = try await replica.stateMachine.sync()
    }

    func memberStatus() async throws(HoldfastError) -> JSONFields {
        let stateMachine = replica.stateMachine
        let failure = stateMachine.failure
        // The store of a member that has stopped may be unreadable.
        let state = failure == nil ? try await stateMachine.digest() : nil
        let members = try await replica.engine.members().map(\.member)
        return [
            "name": replica.options.name, "applied": (state?.position ?? stateMachine.applied).index,
            "digest": state?.digest, "leading": replica.isLeading, "failure": failure?.description, "members": members,
            "durable": stateMachine.holder.durableIndex.withLock { $0 }, "commandVersion": stateMachine.version,
        ]
    }

    func forget(member: String) async throws(HoldfastError) -> Bool {
        let isKnown = try await (replica.engine.members().map(\.member) + replica.unheardMembers).contains(member)
        // Other members may still know the name, if this one has restarted.
        try await replica.engine.forget(member: member)
        return isKnown
    }

    func raiseVersion(members: Int?) async throws(HoldfastError) { try await controller.raiseVersion(members: members) }
}
