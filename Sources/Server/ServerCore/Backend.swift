package import HoldfastCore
package import HoldfastPlatform
package import Logging
package import RaftApply

/// The store behind the HTTP API: a local one, or a replica.
package protocol Backend: Sendable {
    /// The node's name.
    var name: String { get }
    var logger: Logger { get }
    /// A directory on the store's file system, used to measure the free disk space.
    var path: String { get }
    /// The interface through which commands are executed on the store; nil while a local node has no store.
    var target: (any ControlTarget)? { get }
    /// The error that has stopped the store; nil while it works.
    var failure: HoldfastError? { get }
    /// This backend as a `ReplicaBackend`, for operations that only replicas support; nil for a local store.
    var replicated: ReplicaBackend? { get }

    /// Waits until reads satisfy the consistency level.
    func wait(for consistency: ReadConsistency) async throws(HoldfastError)

    /// The deployment and its queues as of one commit.
    func view(_ consistency: ReadConsistency) async throws(HoldfastError) -> ReplicaView

    /// Creates a temporary directory for a copy of the store, which the caller removes.
    func makeRoomForCopy() async throws(HoldfastError) -> ScratchDirectory

    /// Throws `full` if there is no disk space for an append of `bytes`.
    func checkRoom(for bytes: Int) async throws(HoldfastError)

    /// Creates the deployment unless one exists or has existed; returns whether this call has created it.
    func declare(_ deployment: DeploymentChange) async throws -> Bool

    /// Creates the store for the first `/configure` request; returns false if the store already exists.
    func create(_ change: () throws -> DeploymentChange) async throws -> Bool
}

extension Backend {
    /// The index of the last applied log entry; 0 for a local store.
    package var appliedIndex: UInt64 { replicated?.replica.stateMachine.applied.index ?? 0 }
    /// Whether this node delivers the queues, which only a local node or the leader does.
    package var isSending: Bool { replicated?.replica.isLeading ?? true }
    /// The store's current time, against which the ages of queued entries are measured.
    package var time: Timestamp { replicated?.replica.stateMachine.time ?? target?.now ?? Timestamp(milliseconds: 0) }

    /// Why the store takes no changes: it has stopped, or its files were removed, renamed or replaced.
    var defect: HoldfastError? { failure ?? target?.store.files.missingFileError }

    /// Why the store would reject an ordinary append to any queue; nil if it would not.
    func refusal() async -> HoldfastError? {
        if let defect { return defect }
        do throws(HoldfastError) { try await checkRoom(for: 64 << 10) } catch { return error }
        return nil
    }

    package func requireTarget() throws(HoldfastError) -> any ControlTarget {
        guard let target else { throw .awaitsConfigure }
        return target
    }

    /// Waits until reads satisfy the consistency level, and returns the store.
    package func store(_ consistency: ReadConsistency = .linearizable) async throws(HoldfastError) -> ReplayStore {
        try await wait(for: consistency)
        return try requireTarget().store
    }

    /// Returns the failover machine and the queues as of one commit; throws `notConfigured` without a deployment.
    package func deployment(_ consistency: ReadConsistency) async throws(HoldfastError) -> (
        machine: FailoverMachine, view: ReplicaView
    ) {
        let view = try await view(consistency)
        guard let machine = view.machine else { throw .awaitsConfigure }
        return (machine, view)
    }
}

extension HoldfastError {
    package static let awaitsConfigure = HoldfastError(
        code: .notConfigured,
        message: "There is no deployment yet. Create one with POST /configure, or restore the store if it was lost."
    )
}
