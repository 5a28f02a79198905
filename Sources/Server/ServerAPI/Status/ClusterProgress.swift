internal import HoldfastCore
internal import HoldfastTextFormats
internal import RaftApply

/// The leader and the progress of each replica, as stored in etcd.
struct ClusterProgress: Sendable {
    struct Member: Sendable {
        var report: MemberReport
        /// The address of its HTTP API; nil if the replica has not registered one.
        var address: String?
        /// The digests of its regions' URLs; nil if they are not known.
        var receivers: [String: UInt32]?
        /// The number of log entries by which this replica's synced state is behind the most advanced replica's.
        var lag: UInt64
        /// For how long the replica has not reported.
        var silentMilliseconds: Int64
        /// Whether this node has seen a report of the replica arrive since it started.
        var isObserved: Bool
        /// Whether its reports arrive on time.
        var isReporting: Bool
        /// By how much its wall clock is ahead of the other replicas'; nil if that is not known.
        var clockErrorMilliseconds: Int64?
    }

    /// The index of the log's last entry.
    var lastIndex: UInt64
    /// The name of the leader; nil while there is none.
    var leader: String?
    /// Every replica, sorted by name.
    var members: [Member] = []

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
        // Compare with the most advanced replica, and not with the log's end: reports are up to a second old, so every
        // replica would seem to be behind.
        let furthest = table.members.map(\.report.syncedIndex).max() ?? 0
        for member in table.members {
            members.append(
                Member(
                    report: member.report,
                    address: registered[member.report.member]?.address,
                    receivers: registered[member.report.member]?.receivers,
                    lag: furthest - member.report.syncedIndex,
                    silentMilliseconds: member.silentMilliseconds,
                    isObserved: member.isObserved,
                    isReporting: table.isReporting(member),
                    clockErrorMilliseconds: replica.clockError(of: member, in: table)
                )
            )
        }
    }
}

extension ClusterProgress.Member {
    /// The replica's row in the status.
    ///
    /// `contact` is the result of this node's last request to it, and `own` has the digests of this node's URLs.
    func json(_ contact: ReplicaContacts.Contact?, receivers own: [String: UInt32]?) -> JSON {
        let otherURLs = receivers.flatMap { theirs in
            own.map { own in Set(own.keys).union(theirs.keys).filter { own[$0] != theirs[$0] }.sorted() }
        }
        let contact = contact.map { contact -> JSONFields in
            ["failure": contact.failure, "failures": contact.failuresWhileRunning, "obstacle": contact.obstacle]
        }
        let members: JSONFields = [
            "member": report.member, "address": address.json, "syncedIndex": report.syncedIndex, "lag": lag,
            "silentMs": silentMilliseconds, "missingSnapshot": report.missingSnapshot.json,
            "disk": (report.space?.members.json).json, "diskDelay": report.health?.disk.members,
            "clockErrorMs": clockErrorMilliseconds, "snapshotFailure": report.health?.snapshotFailure,
            "contact": contact, "isObserved": isObserved, "pendingMs": report.health?.pendingMs,
            "otherUrls": otherURLs,
        ]
        return members.json
    }
}

extension ReplicaSpace {
    fileprivate var members: JSONFields {
        ["freeBytes": freeBytes, "totalBytes": totalBytes, "reserveBytes": reserveBytes, "isWaiting": isWaiting]
    }
}

extension DiskDelay {
    var members: JSONFields {
        ["pendingMs": pendingMs, "slowOperations": slowOperations, "slowMs": slowMs, "calmMs": calmMs]
    }
}
