package import HoldfastCore
internal import HoldfastTextFormats
package import RaftApply

/// Produces the metrics of a plug with the code that produces those of a node.
package enum PlugMetrics {
    /// The store must have been opened with `collectMetricsSeparately()`.
    package static func source(_ controller: ReplicatedController, _ deliveries: Deliveries) -> MetricsSource {
        let backend = ReplicaBackend(controller, PlugCluster(replica: controller.replica))
        let api = NodeAPI(backend, deliveries) { ServerState(address: "", version: programVersion) }
        return { () async throws(HoldfastError) in
            do {
                return try await api.metrics(namesRows: false)
            } catch let error as HoldfastError {
                throw error
            } catch {
                let code: HoldfastError.Code = Task.isCancelled ? .cancelled : .ioFailed
                throw HoldfastError(code: code, message: "The metrics could not be read: \(error)")
            }
        }
    }
}

/// What a plug knows about its cluster from the members' reports; a scrape adds no entry to the log.
private struct PlugCluster: Cluster {
    let replica: Replica

    private static let noAccess = HoldfastError(
        code: .notFound,
        message: "A plug has no access to the other members: its Raft engine connects them, and transfers snapshots."
    )

    var place: (endpoints: [String], prefix: String) { ([], "") }
    var outage: (milliseconds: Int64, advice: String)? { nil }
    var logServers: [LogServer] { [] }

    func checkWrites() throws(HoldfastError) { if let outage = replica.logOutage { throw outage } }

    func lastIndex() throws(HoldfastError) -> UInt64 {
        try checkWrites()
        return replica.stateMachine.applied.index
    }

    func leader() async throws(HoldfastError) -> String? {
        if replica.isLeading { return replica.options.name }
        let table = try await replica.readMembers()
        return table.members.first { table.isReporting($0) && $0.report.health?.isLeading == true }?.report.member
    }

    func registration(of member: String) -> Registration? { nil }

    // Only the routes and the background tasks of a node use the rest.

    func monitorLog() {}
    func get(_ url: String, within milliseconds: Int64) throws -> JSON { throw Self.noAccess }
    func publishSnapshot(of replica: Replica) throws(HoldfastError) { throw Self.noAccess }
    func path(ofSnapshot name: String) -> String { "" }
}
