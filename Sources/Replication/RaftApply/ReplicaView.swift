public import RegionFailover
internal import ReplayFormat
public import ReplayStore

/// The roles, states and queue statistics of a replica, all as of the same log index.
public struct ReplicaView: Sendable, Hashable {
    /// The index of the last entry that the view reflects.
    public var index: UInt64
    /// Roles, states and epoch; nil before the deployment is configured.
    public var machine: FailoverMachine?
    /// The statistics of every queue, sorted by the bytes of the region's name.
    public var queues: [QueueStatistics]

    package init(index: UInt64, machine: FailoverMachine?, queues: [QueueStatistics]) {
        (self.index, self.machine, self.queues) = (index, machine, queues)
    }

    package init(_ view: borrowing StoreView, index: UInt64) throws(HoldfastError) {
        self.init(index: index, machine: nil, queues: try view.queueStatistics())
        guard !queues.isEmpty else { return }
        let snapshot = try MachineRows.load(queues.map(\.region), rows: try view.machineRows())
        machine = try mappingFailoverErrors { () throws(FailoverError) in try FailoverMachine(restoring: snapshot) }
    }
}

extension ReplicatedController {
    /// The roles, states, epoch and statistics of every queue, all as of the same index.
    ///
    /// - Throws: `HoldfastError`: the errors of ``Replica/wait(for:)``, `needsSnapshot`, `closed`, `damaged` or
    ///   `ioFailed`.
    public func view(_ consistency: ReadConsistency = .linearizable) async throws(HoldfastError) -> ReplicaView {
        try await replica.wait(for: consistency)
        return try await replica.stateMachine.store.read { (view) throws(HoldfastError) in
            try ReplicaView(view, index: try view.appliedIndex())
        }
    }
}

extension StoreView {
    /// The index of the last entry that a replica's store has applied.
    package func appliedIndex() throws(HoldfastError) -> UInt64 {
        try RaftRows.Applied.read(try row(RaftRows.appliedKey, in: .raft)).index
    }

    /// The index of the last command that a replica's store has applied from its log; 0 if there is none.
    package func lastCommandIndex() throws(HoldfastError) -> UInt64 {
        try RaftRows.Applied.read(try row(RaftRows.appliedKey, in: .raft)).lastCommandIndex
    }
}
