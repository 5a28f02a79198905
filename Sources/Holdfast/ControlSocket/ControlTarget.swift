package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A controller as a ``ControlSession`` and a ``LeadChange`` use it: a standalone one, or that of a replica.
package protocol ControlTarget: StoreQueues {
    /// Whether a replicated log decides the changes.
    var isReplica: Bool { get }
    /// The failover machine as this process knows it, after a commit; nil before a log has a deployment.
    var machine: FailoverMachine? { get }
    var leases: LeaseTracker { get }
    /// The version of the commands in use; a replicated log keeps an older one until its upgrade is complete.
    var commandVersion: UInt32 { get }

    /// The machine with every change that was durable before this call, and with no other one.
    func newest() async throws(HoldfastError) -> FailoverMachine

    /// Whether a replay empties the queue of a region, so that a handover can wait for it.
    func isSent(_ region: RegionID) -> Bool

    /// Executes a command that can change the lead; `caller` is its source, for the log.
    func execute(_ command: FailoverCommand, by caller: String) async throws(HoldfastError) -> FailoverOutcome

    /// Ends a closing that nobody drives; after an error, the next call tries again.
    func endOverdueClosing() async

    /// Appends writes with an identity, or `new` ones without.
    func append(
        _ writes: [OutstandingWrite],
        new: [NewWrite],
        to regions: [RegionID],
        _ ifEpoch: UInt64?,
        _ waitMilliseconds: Int64
    ) async throws(HoldfastError) -> [AppendReceipt]

    /// Does all that the controller's call for a command does, which can take several commands.
    ///
    /// `puts`: The maximum sizes of the large values that the command writes, in bytes.
    func perform(_ command: FailoverCommand, adding puts: [Int]) async throws(HoldfastError)
        -> FailoverOutcome

    func health() async throws(HoldfastError) -> Health

    func acceptClock() async throws(HoldfastError)

    /// Returns when other processes find every acknowledged change in the store's files.
    func updateFiles() async throws(HoldfastError)
}

extension ControlTarget {
    /// Performs a command if the conditions hold.
    ///
    /// They are checked in the command's transaction, except on replicas whose upgrade is not complete.
    @discardableResult
    package func perform(_ command: FailoverCommand, if context: FailoverCommand.Context, adding puts: [Int] = [])
        async throws(HoldfastError) -> FailoverOutcome
    {
        guard context != FailoverCommand.Context(), commandVersion < FailoverCommand.contextVersion else {
            return try await perform(command.with(context), adding: puts)
        }
        try context.check(try await newest())
        return try await perform(command, adding: puts)
    }
}

extension LocalQueues: ControlTarget {
    package var isReplica: Bool { false }
    package var machine: FailoverMachine? { controller.failover.committed }
    package var leases: LeaseTracker { controller.leases }
    package var commandVersion: UInt32 { FailoverCommand.versionMax }

    package func newest() async throws(HoldfastError) -> FailoverMachine {
        // The transaction fails if another process has taken the store, and its end waits for the disk.
        try await store.transact(isShort: true) { [failover = controller.failover] (_) throws(HoldfastError) in
            failover.working
        }
    }

    package func isSent(_ region: RegionID) -> Bool {
        guard board.status(of: region)?.failures ?? 0 == 0 else { return false }
        return board.isClaimed(region) || (try? store.checkClaim(region)) == nil
    }

    package func execute(_ command: FailoverCommand, by caller: String) async throws(HoldfastError) -> FailoverOutcome {
        try await controller.execute(command, adding: [], by: caller)
    }

    package func endOverdueClosing() async { _ = try? await controller.endOverdueClosing() }

    package func append(
        _ writes: [OutstandingWrite],
        new: [NewWrite],
        to regions: [RegionID],
        _ ifEpoch: UInt64?,
        _ waitMilliseconds: Int64
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try await controller.append(writes, new: new, to: regions, ifEpoch, waitMilliseconds)
    }

    package func perform(_ command: FailoverCommand, adding puts: [Int]) async throws(HoldfastError)
        -> FailoverOutcome
    {
        let (bare, context) = command.parts
        switch bare {
        case .heartbeat(let region): return .events(try await controller.heartbeat(region, context))
        case .retryDead(let region, let selection, _):
            return .count(try await controller.retryDeadLetters(region, selection, context), isLast: true)
        case .dropDead(let region, let selection, _):
            return .count(try await controller.dropDeadLetters(region, selection, context), isLast: true)
        case .remove(let step):
            let puts = try await read { (view) throws(HoldfastError) in try view.puts(of: step) }
            return try await controller.execute(command, adding: puts)
        case .setLimits(let region, let limits): try await controller.setLimits(limits, for: region, context)
        case .setTotalLimits(let limits): try await controller.setTotalLimits(limits, context)
        default: return try await controller.execute(command, adding: puts)
        }
        return .done
    }

    package func health() async -> Health { await controller.health() }

    package func acceptClock() async throws(HoldfastError) { try await controller.acceptClock() }

    /// Each change is in the journal or in the data file before its call returns.
    package func updateFiles() async throws(HoldfastError) {}
}
