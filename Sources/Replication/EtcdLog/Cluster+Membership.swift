#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
internal import SwiftProtobuf

// An endpoint can come back as a cluster of its own, for example after its machine was reinstalled. It then counts as a
// failed member, and gets no writes. Only if all endpoints belong to other clusters do their responses reach the
// replica, which then stops, because its log is gone.

extension Cluster {
    /// Whether a member has yet to show that it belongs to this cluster, and another endpoint could replace it.
    func isUnverified(_ connection: Connection) -> Bool {
        guard configured.count > 1, let id else { return false }
        return connection.clusterID != id
    }

    /// Asks a member for its cluster ID unless that is known to be right, before a request is sent to it.
    ///
    /// - Throws: ``CallFailure``, with the effect `unsent`.
    func verifyMembership(of connection: Connection, _ call: Call) async throws {
        guard isUnverified(connection) else { return }
        var call = call
        call.timeout = min(call.timeout ?? configuration.attemptTimeout, configuration.attemptTimeout)
        do {
            _ = try await connection.call(.range, logIDRequest, call)
            try checkMembership(of: connection)
        } catch var failure as CallFailure {
            failure.effect = .unsent
            throw failure
        }
    }

    /// Throws ``CallFailure`` if a member's last response came from another cluster, unless that is true of all.
    func checkMembership(of connection: Connection) throws {
        guard let id else { return }
        func isForeign(_ connection: Connection) -> Bool { connection.clusterID ?? id != id }
        guard isForeign(connection), !configured.allSatisfy(isForeign) else { return }
        throw CallFailure(
            effect: .unknown,
            reason: .foreign,
            isRetryable: true,
            message: "\(connection.endpoint) belongs to another etcd cluster",
            remedy: "Check that this replica's own cluster is running. If it is gone, remove the endpoints that do not "
                + "respond, and follow 'etcd has lost data' in the runbook. Otherwise add that member to it again.",
            summary: "An endpoint of etcd is wrong."
        )
    }

    /// Chooses the cluster that has the log, so that a new replica does not create a second log in an empty cluster.
    func findLog() async throws(RequestFailure) {
        guard id == nil, configured.count > 1 else { return }
        do throws(RequestFailure) {
            guard try await call(.range, logIDRequest).kvs.isEmpty else { return }
        } catch {
            // Another cluster may refuse this user. Any other failure has occurred on all endpoints.
            guard error.last.effect != .unknown, !error.last.isRetryable, !Task.isCancelled else { throw error }
        }
        // One at a time, because concurrent requests would share the failure of an authentication.
        for connection in configured where id == nil {
            let reply = try? await attempt(connection, configuration.attemptTimeout) {
                try await $0.call(.range, logIDRequest, $1)
            }
            guard let reply, !reply.kvs.isEmpty else { continue }
            id = reply.header.clusterID
            switchMember(from: current, to: connection, .retry("Only that member's cluster has the log."))
        }
    }

    private var logIDRequest: WireRangeRequest {
        .with { $0.key = Data(LogKeys(prefix: configuration.prefix).logID.bytes) }
    }
}
#endif
