#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
internal import SwiftProtobuf

// An endpoint can come back as a cluster of its own, for example after its machine was reinstalled. It then counts as a
// failed member, and gets no requests. Only if all endpoints belong to other clusters do their responses reach the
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
        var failure = CallFailure.retry("\(connection.endpoint) belongs to another etcd cluster")
        failure.remedy =
            "Add that member to this replica's cluster again, or remove it from the endpoints. If the cluster is gone, "
            + "remove the endpoints that do not respond, and follow 'etcd has lost data' in the runbook."
        failure.summary = "An endpoint of etcd is wrong."
        throw failure
    }

    /// Chooses the cluster that has the log, so that a new replica does not create a second log in an empty cluster.
    func findLog() async throws(RequestFailure) {
        guard id == nil, configured.count > 1, try await call(.range, logIDRequest).kvs.isEmpty else { return }
        await withDiscardingTaskGroup { group in
            for connection in configured {
                group.addTask { [self] in
                    let reply = try? await attempt(connection, configuration.attemptTimeout) {
                        try await $0.call(.range, logIDRequest, $1)
                    }
                    if let reply, !reply.kvs.isEmpty { id = reply.header.clusterID }
                }
            }
        }
    }

    private var logIDRequest: WireRangeRequest {
        .with { $0.key = Data(LogKeys(prefix: configuration.prefix).logID.bytes) }
    }
}
#endif
