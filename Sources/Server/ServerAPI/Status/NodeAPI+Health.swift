internal import Holdfast
internal import RaftApply
internal import TextFormats

/// The health checks for supervisors, load balancers and operators.
extension NodeAPI {
    private typealias Obstacle = (reason: String, message: String)

    /// How long etcd may take to return the log's last index, and then the replica to apply it.
    private static let (logMilliseconds, catchUpMilliseconds): (Int64, Int64) = (1000, 500)

    /// Whether the node works without help; an outage of etcd alone does not change the answer.
    func health() -> APIResponse {
        let replica = backend.replicated?.replica
        let missing = replica?.missingSnapshot.map { "waits for a snapshot that is newer than index \($0)" }
        let trouble = backend.failure.map { "stopped: \($0)" } ?? missing
        // The replica still works, so a failed trim does not change the status code.
        let trim = replica?.trimFailure.map { "; the log grows, since it cannot be trimmed: \($0)" } ?? ""
        return .text(
            "\(trouble ?? "good"), applied \(backend.appliedIndex), member \(backend.name)\(trim)\n",
            trouble == nil ? 200 : 503
        )
    }

    /// Whether the process works; if it does not, a supervisor should restart it.
    func live() -> APIResponse {
        let failure = backend.failure
        let members: JSONFields = ["live": failure == nil, "member": backend.name, "message": failure.map { "\($0)" }]
        return .json(members.json, failure == nil ? 200 : 503)
    }

    /// Whether the node can serve requests.
    ///
    /// A replica must have applied everything that the log had at the time of the request, and the log must take writes.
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
        if let failure = backend.failure { return ("stopped", "The replica has stopped: \(failure)") }
        if let replicated = backend.replicated, let obstacle = await Self.obstacle(last, replicated) { return obstacle }
        return backend.target?.machine == nil ? ("notConfigured", HoldfastError.awaitsConfigure.message) : nil
    }

    private static func obstacle(_ last: UInt64?, _ backend: ReplicaBackend) async -> Obstacle? {
        let replica = backend.replica
        if let missing = replica.missingSnapshot {
            return (
                "needsSnapshot",
                "The log was trimmed beyond this replica's state, and there is no snapshot newer than "
                    + "index \(missing) yet. The replica tries again."
            )
        }
        do throws(HoldfastError) { try replica.checkNotWaitingForSpace() } catch { return ("full", error.message) }
        guard let last else { return ("logUnavailable", "etcd does not answer.") }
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
