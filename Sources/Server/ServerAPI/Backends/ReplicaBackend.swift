package import HoldfastCore
package import HoldfastPlatform
package import HoldfastTextFormats
package import Logging
package import RaftApply

/// The URL of a replica's HTTP API, and its ``Receivers/digests``, which earlier releases do not register.
package typealias Registration = (address: String, receivers: [String: UInt32]?)

/// A replica's access to the replicated log and to the other replicas.
package protocol Cluster: Sendable {
    /// The addresses of the etcd servers that store the replicated log, and the prefix of the log's keys in etcd.
    var place: (endpoints: [String], prefix: String) { get }

    /// For how long etcd has not served this replica, and why; nil if its last request has succeeded.
    var outage: (milliseconds: Int64, advice: String)? { get }
    /// The state of each of etcd's members, as ``monitorLog()`` last found it.
    var logServers: [LogServer] { get }

    /// Keeps ``logServers`` up to date until the task is cancelled.
    func monitorLog() async
    /// The index of the log's last entry.
    func lastIndex() async throws(HoldfastError) -> UInt64
    /// The name of the leader; nil while there is none.
    func leader() async throws(HoldfastError) -> String?
    /// What the process of a replica has registered; nil if it has not yet.
    func registration(of member: String) async throws(HoldfastError) -> Registration?
    /// Throws if the log is not accepting writes.
    func checkWrites() async throws(HoldfastError)
    /// Sends a `GET` to another replica, and returns the body of its response, whatever the status.
    func get(_ url: String, within milliseconds: Int64) async throws -> JSON
    func publishSnapshot(of replica: Replica) async throws(HoldfastError)
    /// The path of the named snapshot file, which other replicas can download from this one.
    func path(ofSnapshot name: String) -> String
}

/// A replica of a replicated controller.
package struct ReplicaBackend: Backend {
    let controller: ReplicatedController
    let cluster: any Cluster
    package let target: (any ControlTarget)?

    package init(_ controller: ReplicatedController, _ cluster: any Cluster) {
        (self.controller, self.cluster, target) = (controller, cluster, controller.target)
    }

    var replica: Replica { controller.replica }
    package var name: String { replica.options.name }
    package var logger: Logger { replica.options.logger }
    package var path: String { replica.stateMachine.path }
    package var failure: HoldfastError? { replica.stateMachine.failure }
    package var replicated: ReplicaBackend? { self }

    package func wait(for consistency: ReadConsistency) async throws(HoldfastError) {
        try await replica.wait(for: consistency)
    }

    package func view(_ consistency: ReadConsistency) async throws(HoldfastError) -> ReplicaView {
        try await controller.view(consistency)
    }

    package func makeRoomForCopy() async throws(HoldfastError) -> ScratchDirectory {
        try await replica.checkRoomForSnapshot()
        return try replica.stateMachine.makeScratchDirectory()
    }

    package func checkRoom(for bytes: Int) throws(HoldfastError) {
        try replica.checkNotWaitingForSpace()
        try replica.checkRoomForAppend(of: UInt64(bytes))
    }

    package func declare(_ deployment: DeploymentChange) async throws -> Bool {
        try await deployment.create(on: try requireTarget())
    }

    /// Always returns false, because a replica creates its store at start-up, before any `/configure` request.
    package func create(_ change: () throws -> DeploymentChange) -> Bool { false }

    /// Reads the progress of all replicas; returns nil if the log does not respond in time.
    func progress(within milliseconds: Int64) async -> ClusterProgress? {
        await withTimeout(milliseconds: milliseconds) { try? await ClusterProgress(replica, cluster) }
    }

    /// The reason why the log is rejecting writes; nil while it accepts them.
    func writeFailure(within milliseconds: Int64) async -> String? {
        let failure = await withTimeout(milliseconds: milliseconds) { () -> String? in
            do throws(HoldfastError) {
                try await cluster.checkWrites()
                return ""
            } catch {
                return error.message
            }
        }
        return failure.map { $0.isEmpty ? nil : $0 } ?? logFailure
    }

    /// The message for a failed request to the log: the known outage, or else that the log does not respond.
    var logFailure: String { cluster.outage?.advice ?? LogServer.silence }
}
