#if Etcd
import EtcdLog
import HTTPTypes
import Holdfast
import Hummingbird
import RaftApply
import TextFormats

/// The health checks for supervisors, load balancers and operators.
extension NodeAPI {
    /// How long etcd may take to return the log's last index, and then the replica to apply it.
    private static let (logMilliseconds, catchUpMilliseconds): (Int64, Int64) = (1000, 500)

    /// Whether the replica works without help; an outage of etcd alone does not change the answer.
    func health() -> Response {
        let failure = replica.stateMachine.failure
        let missing = replica.missingSnapshot.map { "waits for a snapshot that is newer than index \($0)" }
        let trouble = failure.map { "stopped: \($0)" } ?? missing
        // The replica still works, so a failed trim does not change the status code.
        let trim = replica.trimFailure.map { "; the log grows, since it cannot be trimmed: \($0)" } ?? ""
        return .text(
            "\(trouble ?? "good"), applied \(replica.stateMachine.applied.index), member \(replica.options.name)\(trim)\n",
            trouble == nil ? .ok : .serviceUnavailable
        )
    }

    /// Whether the process works; if it does not, a supervisor should restart it.
    func live() -> Response {
        let failure = replica.stateMachine.failure
        return .json(
            .object(
                JSON.members([
                    "live": .bool(failure == nil), "member": .string(replica.options.name),
                    "message": failure.map { .string("\($0)") },
                ])
            ),
            failure == nil ? .ok : .serviceUnavailable
        )
    }

    /// Why etcd takes no writes now; nil while it does.
    func writeFailure() async -> String? {
        let log = log
        let failure = await within(Self.logMilliseconds) { () -> String? in
            do throws(HoldfastError) {
                try await log.checkWrites()
                return ""
            } catch {
                return error.message
            }
        }
        return failure.map { $0.isEmpty ? nil : $0 } ?? "etcd does not answer."
    }

    /// Whether the replica can serve requests: it has applied everything that the log had at the time of the request, and
    /// the log takes writes.
    func ready() async -> Response {
        let log = log
        let last = await within(Self.logMilliseconds) { try? await log.barrier() }
        let obstacle = await obstacle(last)
        let answer = JSON.members([
            "ready": .bool(obstacle == nil), "member": .string(replica.options.name),
            "appliedIndex": .unsigned(replica.stateMachine.applied.index),
            "lastIndex": last.json,
            "reason": obstacle.map { .string($0.reason) }, "message": obstacle.map { .string($0.message) },
        ])
        return .json(.object(answer), obstacle == nil ? .ok : .serviceUnavailable)
    }

    private func obstacle(_ last: UInt64?) async -> (reason: String, message: String)? {
        if let failure = replica.stateMachine.failure { return ("stopped", "The replica has stopped: \(failure)") }
        if let missing = replica.missingSnapshot {
            return (
                "needsSnapshot",
                "The log was trimmed beyond this replica's state, and there is no snapshot newer than "
                    + "index \(missing) yet. The replica tries again."
            )
        }
        guard let last else { return ("logUnavailable", "etcd does not answer.") }
        if let failure = await writeFailure() { return ("logUnavailable", "etcd takes no writes: \(failure)") }
        let replica = replica
        let reached = await within(Self.catchUpMilliseconds) { try? await replica.wait(for: .index(last)) }
        guard reached != nil else {
            let applied = replica.stateMachine.applied.index
            return (
                "behind", "The replica has applied index \(applied), but the log ends at \(last). It is catching up."
            )
        }
        guard replica.stateMachine.machine != nil else {
            return ("notConfigured", "There is no deployment yet. Create one with POST /configure.")
        }
        return nil
    }
}
#endif
