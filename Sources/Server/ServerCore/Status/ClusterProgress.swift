internal import HoldfastCore
internal import RaftApply

/// The leader and the progress of each replica, as stored in the log.
struct ClusterProgress: Sendable {
    /// The index of the log's last entry.
    var lastIndex: UInt64
    /// The name of the leader; nil while there is none.
    var leader: String?
    /// Every replica, sorted by name.
    var replicas: [ClusterStatus.Replica]
    /// The replicas whose reports arrive on time.
    var reporting: Set<String>

    /// Reads the progress from the log, in two round trips, so that a busy etcd does not seem to be down.
    init(_ replica: Replica, _ cluster: any Cluster) async throws {
        async let (name, last) = (cluster.leader(), cluster.lastIndex())
        let table = try await replica.readMembers()
        let registered = try await withThrowingTaskGroup(of: (String, Registration?).self) { group in
            for member in table.members.map(\.report.member) {
                group.addTask { (member, try await cluster.registration(of: member)) }
            }
            return try await group.reduce(into: [String: Registration]()) { $0[$1.0] = $1.1 }
        }
        (leader, lastIndex) = try await (name, last)
        reporting = Set(table.members.filter(table.isReporting).map(\.report.member))
        // Compare with the most advanced replica, and not with the log's end: reports are up to a second old, so every
        // replica would seem to be behind.
        let furthest = table.members.map(\.report.syncedIndex).max() ?? 0
        let own = registered[replica.options.name]?.receivers
        replicas = table.members.map { member in
            let report = member.report
            return ClusterStatus.Replica(
                member: report.member,
                address: registered[report.member]?.address,
                syncedIndex: report.syncedIndex,
                lag: furthest - report.syncedIndex,
                silentMs: member.silentMilliseconds,
                isObserved: member.isObserved,
                missingSnapshot: report.missingSnapshot,
                disk: report.space.map {
                    .init(
                        freeBytes: $0.freeBytes,
                        totalBytes: $0.totalBytes,
                        reserveBytes: $0.reserveBytes,
                        isWaiting: $0.isWaiting
                    )
                },
                diskDelay: report.health?.disk,
                pendingMs: report.health?.pendingMs,
                clockErrorMs: replica.clockError(of: member, in: table),
                snapshotFailure: report.health?.snapshotFailure,
                otherUrls: registered[report.member]?.receivers.flatMap { theirs in
                    own.map { own in Set(own.keys).union(theirs.keys).filter { own[$0] != theirs[$0] }.sorted() }
                }
            )
        }
    }
}
