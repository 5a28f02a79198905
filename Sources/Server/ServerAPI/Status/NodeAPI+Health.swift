internal import HoldfastCore
private import HoldfastPlatform
internal import HoldfastTextFormats
internal import RaftApply

/// The health checks for supervisors, load balancers and operators.
extension NodeAPI {
    /// Why a node accepts no appends.
    private struct ReadinessFailure {
        var reason: String
        var message: String
        /// Whether the other replicas have the same trouble, or requests must cure it, so that clients should stay.
        var isShared = false
    }

    /// How long a replica stays ready without a response from etcd.
    ///
    /// Losing one member of etcd can cost two attempts of 3 s: one during the election, and one at the lost member.
    private static let outageMillisecondsMax: Int64 = 7000

    /// The health check, which fails if the store has stopped or is gone, or the replica is waiting for a snapshot.
    ///
    /// An etcd outage alone does not make it fail.
    func health() async -> APIResponse {
        let replica = backend.replicated?.replica
        let missing = replica?.missingSnapshot.map { "waits for a snapshot that is newer than index \($0)" }
        let trouble = await observer.storeFailure().map { "stopped: \($0)" } ?? missing
        // A failure to trim the log appears in the text but does not fail the check, because the replica still works.
        let trim = replica?.trimFailure.map { "; the log grows, since it cannot be trimmed: \($0)" } ?? ""
        let upgrade = replica?.upgradeNotice.map { "; \($0)" } ?? ""
        return .text(
            "\(trouble ?? "good"), applied \(backend.appliedIndex), member \(backend.name)\(trim)\(upgrade)\n",
            trouble == nil ? 200 : 503
        )
    }

    /// The liveness check; if it fails, a supervisor should restart the process.
    ///
    /// A restart takes a new LOCK file, but does not bring back a data file that was moved or removed.
    func liveness() async -> APIResponse {
        let failure = await observer.storeFailure().flatMap { $0.reason == .movedStore ? nil : $0 }
        let members: JSONFields = ["live": failure == nil, "member": backend.name, "message": failure.map { "\($0)" }]
        return .json(members.json, failure == nil ? 200 : 503)
    }

    /// The readiness check, which fails if clients should rather use another replica.
    ///
    /// A trouble that all replicas share only appears in the body. Failing for it would empty the load balancer's pool,
    /// and so stop the heartbeats and the acknowledgements too. With `forAppends`, any obstacle to an append fails.
    func readiness(forAppends: Bool) async -> APIResponse {
        async let refusal = observer.appendRejection()
        // The default check must respond within the second that HAProxy and Kubernetes allow.
        let log = await backend.replicated?.checkLog(within: forAppends ? 1000 : 500)
        let obstacles = readinessFailures(await refusal, log)
        let obstacle = obstacles.first { !$0.isShared } ?? obstacles.first
        let isReady = obstacle.map { $0.isShared && !forAppends } ?? true
        let members: JSONFields = [
            "ready": isReady, "member": backend.name, "appliedIndex": backend.appliedIndex,
            "lastIndex": (log == nil ? 0 : log?.lastIndex).json, "reason": obstacle?.reason,
            "message": obstacle?.message,
        ]
        return .json(members.json, isReady ? 200 : 503)
    }

    private func readinessFailures(_ refusal: HoldfastError?, _ log: LogCheck?) -> [ReadinessFailure] {
        guard shutdown.phase == .running else {
            return [ReadinessFailure(reason: "stopping", message: "The node is shutting down.")]
        }
        let replica = backend.replicated?.replica
        var obstacles: [ReadinessFailure] = []
        if let refusal, refusal.code == .full {
            let isOwn = replica.map { $0.isWaitingForSpace && $0.hasSubstitute } ?? false
            obstacles.append(ReadinessFailure(reason: "full", message: refusal.message, isShared: !isOwn))
        } else if let refusal {
            obstacles.append(ReadinessFailure(reason: "stopped", message: "The store has stopped: \(refusal)"))
        }
        let delay = observer.delay
        if let diagnosis = delay.diagnosis {
            // A local node with a slow disk is still better than none.
            let isOwn = replica.map { $0.fault != nil } ?? delay.isStalled
            obstacles.append(ReadinessFailure(reason: "stalled", message: "The disk \(diagnosis).", isShared: !isOwn))
        }
        if let replicated = backend.replicated, let log { obstacles += Self.readinessFailures(log, replicated) }
        if backend.target?.machine == nil {
            obstacles.append(ReadinessFailure(reason: "notConfigured", message: HoldfastError.awaitsConfigure.message))
        }
        return obstacles
    }

    private static func readinessFailures(_ log: LogCheck, _ backend: ReplicaBackend) -> [ReadinessFailure] {
        let replica = backend.replica
        if let missing = replica.missingSnapshot {
            let message =
                replica.snapshotFailure
                ?? "The log was trimmed beyond this replica's state, and there is no snapshot newer than index "
                + "\(missing) yet. The replica will retry."
            return [ReadinessFailure(reason: "needsSnapshot", message: message)]
        }
        var obstacles: [ReadinessFailure] = []
        if let refusal = replica.versionRefusal {
            obstacles.append(ReadinessFailure(reason: "logUnavailable", message: refusal.message))
        }
        if let failure = log.failure {
            let isCutOff = backend.cluster.outage?.milliseconds ?? 0 > outageMillisecondsMax
            obstacles.append(ReadinessFailure(reason: "logUnavailable", message: failure, isShared: !isCutOff))
        }
        // A replica that only trails the end of the log may be as fast as all the others.
        let isOwn = !replica.isUpToDate || replica.fault?.isOfDisk == false
        if log.lastIndex.map({ backend.appliedIndex < $0 }) ?? isOwn {
            let end = (log.lastIndex ?? replica.catchingUpTo).map { ", but the log ends at \($0)" } ?? ""
            let message = "The replica has applied index \(backend.appliedIndex)\(end). It is catching up."
            obstacles.append(ReadinessFailure(reason: "behind", message: message, isShared: !isOwn))
        }
        return obstacles
    }
}

/// The result of asking the log for its last index, and whether it accepts writes.
private struct LogCheck {
    var lastIndex: UInt64?
    var failure: String?
}

extension ReplicaBackend {
    /// Asks the log, and then waits half as long for the replica to apply its last index.
    fileprivate func checkLog(within milliseconds: Int64) async -> LogCheck {
        async let writeFailure = writeFailure(within: milliseconds)
        guard let last = await withTimeout(milliseconds: milliseconds, { try? await cluster.lastIndex() }) else {
            return LogCheck(failure: logFailure)
        }
        if appliedIndex < last {
            _ = await withTimeout(milliseconds: milliseconds / 2) { try? await replica.wait(for: .index(last)) }
        }
        return LogCheck(lastIndex: last, failure: await writeFailure.map { "etcd takes no writes: \($0)" })
    }
}
