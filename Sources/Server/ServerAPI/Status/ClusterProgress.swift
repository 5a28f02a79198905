package import RaftApply
internal import TextFormats

/// The leader and the progress of each replica, as stored in etcd.
package struct ClusterProgress: Sendable {
    struct Member: Sendable {
        var report: MemberReport
        /// The address of its HTTP API; nil if the replica has not registered one.
        var address: String?
        /// The number of log entries by which this replica's synced state is behind the most advanced replica's.
        var lag: UInt64
        /// How much older this replica's last progress report is than the newest report of any replica.
        var silentMilliseconds: Int64
    }

    /// The index of the log's last entry.
    var lastIndex: UInt64
    /// The name of the leader; nil while there is none.
    var leader: String?
    /// Every replica, sorted by name.
    var members: [Member]

    /// Computes each replica's lag from the `reports`; `addresses` maps replica names to the URLs of their HTTP APIs.
    package init(lastIndex: UInt64, leader: String?, _ reports: [MemberReport], addresses: [String: String]) {
        (self.lastIndex, self.leader) = (lastIndex, leader)
        // Compare with the most advanced replica, and not with the log's end: reports are up to a second old, so every
        // replica would seem to be behind.
        let furthest = reports.map(\.syncedIndex).max() ?? 0
        let newest = reports.map(\.at).max() ?? 0
        members = []
        for report in reports.sorted(by: { $0.member < $1.member }) {
            members.append(
                Member(
                    report: report,
                    address: addresses[report.member],
                    lag: furthest - report.syncedIndex,
                    silentMilliseconds: max(0, newest - report.at)
                )
            )
        }
    }
}

extension ClusterProgress.Member {
    var json: JSON {
        .object([
            ("member", report.member.json), ("address", address.json), ("syncedIndex", report.syncedIndex.json),
            ("lag", lag.json), ("silentMs", silentMilliseconds.json), ("missingSnapshot", report.missingSnapshot.json),
            ("disk", (report.space?.members.json).json),
        ])
    }
}

extension ReplicaSpace {
    fileprivate var members: JSONFields {
        ["freeBytes": freeBytes, "totalBytes": totalBytes, "reserveBytes": reserveBytes, "isWaiting": isWaiting]
    }
}
