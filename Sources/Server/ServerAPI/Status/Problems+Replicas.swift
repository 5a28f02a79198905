internal import HoldfastCore
internal import HoldfastTextFormats
private import RaftApply

/// The problems of etcd and of the replicas.
extension ClusterStatus {
    /// A member of etcd is reported if a sync of its disk takes this long on average.
    private static let syncMillisecondsMax: Int64 = 200
    /// A wall clock is reported from this error on.
    ///
    /// The estimate can be off by the interval between two reports.
    private static let clockErrorMilliseconds: UInt64 = 5000
    /// The fraction of etcd's quota from which the size of its database is reported.
    private static let quotaUseMax = 0.7
    /// The number of consecutive failed requests after which a running replica is reported as unreachable.
    private static let contactFailuresMax = 3

    /// The `etcdctl` command with its `--endpoints` option, to which a subcommand is appended.
    private var etcdctl: String { "etcdctl --endpoints=\(log?.endpoints.joined(separator: ",") ?? "...")" }
    private var prefix: String { log?.prefix ?? "holdfast/" }

    // MARK: etcd

    var logUnreachable: Problem {
        Problem(
            .logUnreachable,
            text: """
                \(member) cannot use the log. \(log?.failure ?? LogServer.silence) Meanwhile, \(member) \
                rejects changes and delivers no queue, and this status is the last that it saw.
                """,
            next: "\(etcdctl) endpoint status -w table"
        )
    }

    var logProblems: [Problem] {
        let members = log?.members ?? []
        let failing = members.filter { $0.failingMs >= MemberTable.silentMillisecondsMax }.map { server in
            Problem(
                .etcdMember,
                text: """
                    The etcd member \(server.endpoint) has not served \(member) for \(duration(server.failingMs)): \
                    \(server.failure ?? "no response"). The replica uses the other members.
                    """,
                next: "\(etcdctl) endpoint status -w table"
            )
        }
        return [log?.writeFailure.map(logWriteProblem) ?? quotaProblem(members)].compactMap(\.self) + failing
            + members.compactMap(slowDiskProblem)
    }

    private func slowDiskProblem(_ server: LogServer) -> Problem? {
        guard let sync = server.syncMs, sync >= Self.syncMillisecondsMax else { return nil }
        return Problem(
            .etcdMember,
            text: """
                The disk of the etcd member \(server.endpoint) needs \(duration(sync)) for each sync. The replicas use a \
                faster member if there is one. All changes are slow if that member leads etcd, or a majority needs it.
                """,
            advice: "check that disk; if the member is etcd's leader, run 'etcdctl move-leader'"
        )
    }

    private func logWriteProblem(_ failure: String) -> Problem {
        let text =
            "etcd is rejecting writes, so all changes fail, no queue shrinks, and no failover is possible. \(failure)"
        guard failure.contains("NOSPACE") else {
            return Problem(.logRejectsWrites, text: text, next: "\(etcdctl) endpoint status -w table")
        }
        let revision = #"get \#(prefix)head -w json | grep -o '"revision":[0-9]*' | grep -o '[0-9]*'"#
        return Problem(
            .logRejectsWrites,
            text: text,
            next: "\(etcdctl) compact $(\(etcdctl) \(revision)); \(etcdctl) defrag; \(etcdctl) alarm disarm"
        )
    }

    private func quotaProblem(_ members: [LogServer]) -> Problem? {
        let fullest = members.max { $0.space?.quotaUse ?? 0 < $1.space?.quotaUse ?? 0 }
        guard let fullest, let space = fullest.space, space.quotaUse >= Self.quotaUseMax else { return nil }
        let text = """
            The database of the etcd member \(fullest.endpoint) takes \(Int(min(space.quotaUse, 10) * 100)) % of its \
            quota of \(size(space.quotaBytes)), and \(size(space.usedBytes)) are in use. At the quota, all changes fail.
            """
        guard space.usedBytes > space.quotaBytes / 2 else {
            return Problem(.etcdQuota, text: text, next: "\(etcdctl) defrag")
        }
        return Problem(
            .etcdQuota,
            text: text,
            advice: "start or remove absent replicas, lower --retain-bytes, or raise etcd's --quota-backend-bytes"
        )
    }

    // MARK: Replicas

    /// The problems of the leadership and of each replica; `address` is the URL that was queried.
    func replicaProblems(_ address: String) -> [Problem] {
        let noLeader = Problem(
            .noLeader,
            text: """
                There is no leader, so no queue is delivered. If any replica is working, it becomes the leader within \
                10 s.
                """,
            next: "holdfast-node status --node \(shellQuoted(address))"
        )
        return (leader == nil ? [noLeader] : []) + replicas.flatMap { problems(of: $0, address) }
    }

    private func problems(of replica: Replica, _ address: String) -> [Problem] {
        // The rest of a silent replica's report is out of date.
        guard replica.silentMs <= MemberTable.silentMillisecondsMax else {
            // No replica can report while etcd rejects writes, so only a failed request shows that one is down.
            return log?.writeFailure == nil || replica.contact?.failure != nil ? [silenceProblem(replica)] : []
        }
        let name = "replica \(replica.member)"
        // The queried node reports its own disk from a newer measurement.
        let delay = replica.member == member ? nil : replica.diskDelay
        let problems = [
            replica.disk?.problem(of: name), delay?.problem(of: name), snapshotProblem(replica, address),
            clockProblem(replica),
            unreachableProblem(replica), otherURLs(replica),
        ]
        return problems.compactMap(\.self)
    }

    private func silenceProblem(_ replica: Replica) -> Problem {
        let silence =
            !replica.isObserved
            ? "The state of replica \(replica.member) is unknown: it has not reported since \(member) started, and its "
                + "last report is dated \(duration(replica.silentMs)) ago."
            : "Replica \(replica.member) has not reported for \(duration(replica.silentMs))."
        let effect = "The log grows until it is back or removed."
        if let obstacle = replica.contact?.obstacle {
            return Problem(
                .replicaSilent,
                text: "\(silence) It is running, and says: \(obstacle) \(effect)",
                advice: "repair that on \(replica.member), which then continues by itself"
            )
        }
        let cause = replica.contact?.failure.map { " Its HTTP API cannot be reached either: \($0)." } ?? ""
        return Problem(
            .replicaSilent,
            text: "\(silence)\(cause) \(effect)",
            advice: "start it; if it is gone for good: \(etcdctl) del \(prefix)member/\(replica.member)"
        )
    }

    private func snapshotProblem(_ replica: Replica, _ address: String) -> Problem? {
        guard replica.missingSnapshot != nil || replica.snapshotFailure != nil else { return nil }
        let cause = replica.snapshotFailure ?? "The leader will publish one."
        return Problem(
            .needsSnapshot,
            text: "Replica \(replica.member) is waiting for a snapshot. \(cause) To publish a new one now:",
            next: "curl -d '' \(shellQuoted(address + "/snapshot"))"
        )
    }

    private func clockProblem(_ replica: Replica) -> Problem? {
        guard let error = replica.clockErrorMs, error.magnitude >= Self.clockErrorMilliseconds else { return nil }
        return Problem(
            .clock,
            text: """
                The clock of replica \(replica.member) is \(duration(Int64(clamping: error.magnitude))) \
                \(error > 0 ? "ahead of" : "behind") the others. The log's time follows the majority, so a second \
                wrong clock could make writes expire early.
                """,
            advice: "synchronise the clock of that machine; the replica needs no restart"
        )
    }

    private func otherURLs(_ replica: Replica) -> Problem? {
        let names = regions.map(\.region).filter { replica.otherUrls?.contains($0) ?? false }
        guard !names.isEmpty else { return nil }
        return Problem(
            .urlsDiffer,
            text: """
                The replicas \(member) and \(replica.member) differ in the URL of \(names.joined(separator: ", ")), or \
                only one of them has a URL. A change of leader would send the writes elsewhere, or stop their delivery.
                """,
            advice: "give all replicas the same --region options or --config file; if \(replica.member) belongs to "
                + "another environment, stop it, and give it another --prefix and an empty directory"
        )
    }

    private func unreachableProblem(_ replica: Replica) -> Problem? {
        guard let url = replica.address else { return nil }
        let effect = "A replica that has lost its disk could not fetch a snapshot from there."
        let advertise = "restart \(replica.member) with --advertise and an address that the other replicas can reach"
        if isWildcard(url: url) {
            let text = "Replica \(replica.member) advertises \(url), which leads every machine to itself. \(effect)"
            return Problem(.replicaUnreachable, text: text, advice: advertise)
        }
        guard let contact = replica.contact, let failure = contact.failure, contact.failures >= Self.contactFailuresMax
        else { return nil }
        return Problem(
            .replicaUnreachable,
            text:
                "Replica \(replica.member) is running, but \(member) cannot reach it at \(url): \(failure). \(effect)",
            advice: "check DNS, firewalls and certificates, or \(advertise)"
        )
    }
}
