package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A controller as a ``ControlSession`` uses it: a standalone one, or that of a replica.
package protocol ControlTarget: StoreQueues {
    /// Whether a replicated log decides the changes.
    var isReplica: Bool { get }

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
    /// `caller`: The source of the command, for the log.
    func perform(_ command: FailoverCommand, adding puts: [Int], by caller: String) async throws(HoldfastError)
        -> FailoverOutcome

    func health() async throws(HoldfastError) -> Health

    func acceptClock() async throws(HoldfastError)

    /// Returns when other processes find every acknowledged change in the store's files.
    func updateFiles() async throws(HoldfastError)
}

extension OwnQueues: ControlTarget {
    package var isReplica: Bool { false }

    package func append(
        _ writes: [OutstandingWrite],
        new: [NewWrite],
        to regions: [RegionID],
        _ ifEpoch: UInt64?,
        _ waitMilliseconds: Int64
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try await controller.append(writes, new: new, to: regions, ifEpoch, waitMilliseconds)
    }

    package func perform(_ command: FailoverCommand, adding puts: [Int], by caller: String) async throws(HoldfastError)
        -> FailoverOutcome
    {
        switch command {
        case .heartbeat(let region): return .events(try await controller.heartbeat(region))
        case .retryDead(let region, let selection, _):
            return .count(try await controller.retryDeadLetters(region, selection), isLast: true)
        case .dropDead(let region, let selection, _):
            return .count(try await controller.dropDeadLetters(region, selection), isLast: true)
        case .setLimits(let region, let limits): try await controller.setLimits(limits, for: region)
        case .setTotalLimits(let limits): try await controller.setTotalLimits(limits)
        default: return try await controller.execute(command, adding: puts, by: caller)
        }
        return .done
    }

    package func health() async -> Health { await controller.health() }

    package func acceptClock() async throws(HoldfastError) { try await controller.acceptClock() }

    /// Each change is in the journal or in the data file before its call returns.
    package func updateFiles() async throws(HoldfastError) {}
}
