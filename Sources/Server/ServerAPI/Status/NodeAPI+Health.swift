internal import Holdfast
private import Platform
internal import RaftApply
internal import TextFormats

/// The health checks for supervisors, load balancers and operators.
extension NodeAPI {
    private typealias Obstacle = (reason: String, message: String)

    /// The timeouts of the readiness check: for etcd to return the log's last index, and for the replica to apply the
    /// log up to that index.
    private static let (logMilliseconds, catchUpMilliseconds): (Int64, Int64) = (1000, 500)

    /// The health check, which fails if the store has stopped or is gone, or the replica is waiting for a snapshot.
    ///
    /// An etcd outage alone does not make it fail.
    func health() -> APIResponse {
        let replica = backend.replicated?.replica
        let missing = replica?.missingSnapshot.map { "waits for a snapshot that is newer than index \($0)" }
        let trouble = backend.defect.map { "stopped: \($0)" } ?? missing
        // A failure to trim the log appears in the text but does not fail the check, because the replica still works.
        let trim = replica?.trimFailure.map { "; the log grows, since it cannot be trimmed: \($0)" } ?? ""
        return .text(
            "\(trouble ?? "good"), applied \(backend.appliedIndex), member \(backend.name)\(trim)\n",
            trouble == nil ? 200 : 503
        )
    }

    /// The liveness check; if it fails, a supervisor should restart the process.
    ///
    /// A restart takes a new LOCK file, but does not bring back a data file that was moved or removed.
    func live() -> APIResponse {
        let failure = backend.defect.flatMap { $0.reason == .movedStore ? nil : $0 }
        let members: JSONFields = ["live": failure == nil, "member": backend.name, "message": failure.map { "\($0)" }]
        return .json(members.json, failure == nil ? 200 : 503)
    }

    /// The readiness check, which succeeds if the node can accept appends.
    ///
    /// A replica must have applied every entry that the log had when the request arrived, and the log must accept
    /// writes.
    func ready() async -> APIResponse {
        var last: UInt64? = 0
        if let cluster = backend.replicated?.cluster {
            last = await within(Self.logMilliseconds) { try? await cluster.lastIndex() }
        }
        let obstacle = await obstacle(last)
        let members: JSONFields = [
            "ready": obstacle == nil, "member": backend.name, "appliedIndex": backend.appliedIndex,
            "lastIndex": last.json,
            "reason": obstacle?.reason, "message": obstacle?.message,
        ]
        return .json(members.json, obstacle == nil ? 200 : 503)
    }

    private func obstacle(_ last: UInt64?) async -> Obstacle? {
        guard shutdown.phase == .running else { return ("stopping", "The node is shutting down.") }
        if let refusal = await backend.refusal() {
            return refusal.code == .full ? ("full", refusal.message) : ("stopped", "The store has stopped: \(refusal)")
        }
        if let replicated = backend.replicated, let obstacle = await Self.obstacle(last, replicated) { return obstacle }
        return backend.target?.machine == nil ? ("notConfigured", HoldfastError.awaitsConfigure.message) : nil
    }

    private static func obstacle(_ last: UInt64?, _ backend: ReplicaBackend) async -> Obstacle? {
        let replica = backend.replica
        if let missing = replica.missingSnapshot {
            return (
                "needsSnapshot",
                """
                The log was trimmed beyond this replica's state, and there is no snapshot newer than index \
                \(missing) yet. The replica will retry.
                """
            )
        }
        guard let last else { return ("logUnavailable", "etcd is not responding.") }
        if let failure = await backend.writeFailure() { return ("logUnavailable", "etcd takes no writes: \(failure)") }
        guard await within(catchUpMilliseconds, { try? await replica.wait(for: .index(last)) }) == nil else {
            return nil
        }
        return (
            "behind",
            "The replica has applied index \(backend.appliedIndex), but the log ends at \(last). It is catching up."
        )
    }
}
