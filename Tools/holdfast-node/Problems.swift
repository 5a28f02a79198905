#if Etcd
import RegionFailover
import TextFormats

/// A problem, and the next command.
struct Problem {
    var text: String
    var next: String

    var json: JSON { .object([("problem", .string(text)), ("next", .string(next))]) }
}

extension ClusterStatus {
    /// A replica counts as away if it has sent no report for this time.
    private static let silentMilliseconds: Int64 = 10_000

    /// The problems, those of the cluster first; `address` is the HTTP API that was asked.
    func problems(_ address: String) -> [Problem] {
        guard lastIndex != nil else {
            return [
                Problem(
                    text:
                        "etcd does not answer \(member). Changes are refused, no queue is sent, and this status is the last that "
                        + "\(member) knew. It continues by itself when etcd is back.",
                    next: "\(etcdctl) endpoint status -w table"
                )
            ] + regionProblems(address)
        }
        var problems = log?.writeFailure.map { [writes($0)] } ?? []
        if leader == nil {
            problems.append(
                Problem(
                    text: "No replica leads, so no queue is sent. If a replica works, it takes the lead within 10 s.",
                    next: "holdfast-node status --node \(quoted(address))"
                )
            )
        }
        problems += replicas.compactMap { problem($0, address) }
        if epoch == nil {
            problems.append(
                Problem(
                    text: "There is no deployment yet.",
                    next: #"curl -d '{"local":"us","regions":["us","eu"]}' \#(quoted(address + "/configure"))"#
                )
            )
        }
        if let exposure {
            problems.append(
                Problem(
                    text: "Other machines reach the HTTP API of \(member). \(exposure)",
                    next: "restart all replicas with --http-certificate, --http-key and --http-tokens: see the guide "
                        + "'Run on etcd'"
                )
            )
        }
        if let credentialsProblem {
            let next = "correct the file on \(member); it is read again without a restart"
            problems.append(Problem(text: "Replica \(member): \(credentialsProblem)", next: next))
        }
        return problems + regionProblems(address)
    }

    /// The beginning of a command for etcd.
    private var etcdctl: String { "etcdctl --endpoints=\(log?.endpoints.joined(separator: ",") ?? "...")" }
    private var prefix: String { log?.prefix ?? "holdfast/" }

    private func writes(_ failure: String) -> Problem {
        let text =
            "etcd takes no writes: each change is refused, no queue gets shorter, and no region fails over. \(failure)"
        guard failure.contains("NOSPACE") else {
            return Problem(text: text, next: "\(etcdctl) endpoint status -w table")
        }
        let revision = #"get \#(prefix)head -w json | grep -o '"revision":[0-9]*' | grep -o '[0-9]*'"#
        return Problem(
            text: text,
            next: "\(etcdctl) compact $(\(etcdctl) \(revision)); \(etcdctl) defrag; \(etcdctl) alarm disarm"
        )
    }

    private func problem(_ replica: Replica, _ address: String) -> Problem? {
        if replica.silentMs > Self.silentMilliseconds {
            return Problem(
                text:
                    "Replica \(replica.member) has not reported for \(duration(replica.silentMs)). The log grows "
                    + "until it is back or removed.",
                next: "start it; if it is gone for good: \(etcdctl) del \(prefix)member/\(replica.member)"
            )
        }
        guard replica.missingSnapshot != nil else { return nil }
        return Problem(
            text: "Replica \(replica.member) waits for a snapshot. The leader will publish one; to do it now:",
            next: "curl -d '' \(quoted(address + "/snapshot"))"
        )
    }

    // MARK: Regions

    private func regionProblems(_ address: String) -> [Problem] {
        regions.flatMap { region in
            [lead(region, address), delivery(region, address), dead(region, address), resync(region, address)]
                .compactMap(\.self)
        }
    }

    private func lead(_ region: Region, _ address: String) -> Problem? {
        let query = "?region=\(region.region)"
        if region.region == actingPrimary, region.state != "healthy" {
            let silence = "The acting primary \(region.region) is \(region.state): no heartbeats arrive"
            guard configuration?.automaticFailover != true else {
                return Problem(
                    text: "\(silence), and no other region can take the lead.",
                    next: "repair a region, and report it alive: POST /heartbeat?region=NAME"
                )
            }
            return Problem(
                text: "\(silence), and automatic failover is off. If it is gone, let another region lead:",
                next: "curl -d '' \(quoted(address + "/fail" + query + "&epoch=\(epoch ?? 0)"))"
            )
        }
        // A region that needs a resynchronisation cannot be readmitted before that.
        guard region.role == "demotedPrimary", region.state == "recovering", !region.needsResync else { return nil }
        // Under load the queue is never empty, so allow for the writes that are on their way.
        let most = FailoverMachine.advisedMaximumPending(region.entries)
        let pending = region.entries > 0 ? "&maximumPending=\(most)" : ""
        let received =
            region.entries > 0
            ? "\(region.entries) writes are still on their way to it, the oldest for \(duration(region.oldestMs))"
            : "it has received everything"
        return Problem(
            text:
                "\(region.region) answers again after a failover, and \(received). It cannot take the lead until you readmit it:",
            next: "curl -d '' \(quoted(address + "/readmit" + query + pending))"
        )
    }

    private func delivery(_ region: Region, _ address: String) -> Problem? {
        let query = "?region=\(region.region)"
        if region.isPaused {
            let reason = region.pauseReason.isEmpty ? "no reason was given" : region.pauseReason
            return Problem(
                text: "The replay to \(region.region) is paused, and \(region.entries) writes wait: \(reason)",
                next: "curl -d '' \(quoted(address + "/resume" + query))"
            )
        }
        if region.hasAddress == false, region.entries > 0 {
            return Problem(
                text:
                    "\(region.entries) writes for \(region.region) wait, because the leader has no address for this region.",
                next: "start all replicas with --region \(region.region)=URL"
            )
        }
        guard let failure = region.delivery?.failure else { return nil }
        guard failure.reason == "refused" else {
            return Problem(
                text:
                    "\(region.region) does not accept writes, and \(region.entries) wait: \(failure.message). They are sent again "
                    + "until it does.",
                next: "check the receiver of \(region.region)"
            )
        }
        let write = [failure.origin, failure.incarnation.map(String.init), failure.sequence.map(String.init)]
        let identity = failure.first == failure.last ? " (\(write.compactMap(\.self).joined(separator: "/")))" : ""
        guard region.database == nil else {
            return Problem(
                text:
                    "\(region.region) cannot apply \(positionsText(failure)), and \(region.entries) writes wait: "
                    + "\(failure.message). They are sent again until it can.",
                next: "check the program and the database of \(region.region)"
            )
        }
        let settings = #"'{"attemptsMax":5,"exhausted":"park"}'"#
        return Problem(
            text:
                "\(region.region) refuses \(positionsText(failure))\(identity), and \(region.entries) writes wait: "
                + "\(failure.message). Repair the receiver, or set the write aside as a dead letter:",
            next: "curl -d \(settings) \(quoted(address + "/replay" + query))"
        )
    }

    private func dead(_ region: Region, _ address: String) -> Problem? {
        guard region.dead > 0 else { return nil }
        return Problem(
            text: region.dead == 1
                ? "\(region.region) has 1 dead letter. It is not sent until you retry it."
                : "\(region.region) has \(region.dead) dead letters. They are not sent until you retry them.",
            next: "curl \(quoted(address + "/dlq?region=\(region.region)"))"
        )
    }

    private func resync(_ region: Region, _ address: String) -> Problem? {
        if let database = region.database, let finding = database.finding {
            let effect =
                database.isAwaited
                ? "The write-ahead log is being reset, and nobody can write until \(region.region) has responded."
                : "\(region.region) needs a resync, and cannot become the primary."
            return Problem(
                text: "\(effect) Its database \(finding).",
                next: "on a replica's machine: holdfast replication status DIRECTORY/replica"
            )
        }
        guard region.needsResync else { return nil }
        return Problem(
            text:
                "Writes for \(region.region) are missing, so replay alone cannot bring it up to date. Copy the data "
                + "by other means, then:",
            next: "curl -d '' \(quoted(address + "/clear-resync?region=\(region.region)"))"
        )
    }
}

/// Quotes `text` as one word for a shell.
private func quoted(_ text: String) -> String { "'" + text.replacing("'", with: #"'\''"#) + "'" }
#endif
