internal import HoldfastCore
package import HoldfastTextFormats

/// A problem, and what the operator should do next.
package struct Problem {
    var kind: ProblemKind
    var text: String
    var next: String
    /// Whether `next` is a shell command that can be run unchanged, rather than advice in prose.
    var isCommand: Bool

    init(_ kind: ProblemKind, text: String, next: String) {
        (self.kind, self.text, self.next, isCommand) = (kind, text, next, true)
    }

    init(_ kind: ProblemKind, text: String, advice: String) {
        (self.kind, self.text, next, isCommand) = (kind, text, advice, false)
    }

    package var json: JSON {
        (["problem": text, "next": next, "isCommand": isCommand, "kind": kind.rawValue] as JSONFields).json
    }
}

extension ClusterStatus {
    /// A certificate is reported as a problem once it expires within this time, which is two weeks.
    private static let renewalMilliseconds: Int64 = 14 * 86_400_000

    /// Returns all problems, starting with those of the cluster; `address` is the URL that was queried.
    package func problems(_ address: String) -> [Problem] {
        (clusterProblems(address) + nodeProblems + regions.flatMap { problems(of: $0, address) }).map { problem in
            var problem = problem
            // The suggested commands lack the token or certificate that this node requires, so they cannot be run
            // unchanged.
            if needsCredentials, !problem.next.hasPrefix("etcdctl") { problem.isCommand = false }
            return problem
        }
    }

    private func clusterProblems(_ address: String) -> [Problem] {
        guard lastIndex != nil else { return [logUnreachable] }
        var problems = logProblems + replicaProblems(address)
        // With write-ahead replication, the reset of the log finds the primary without an operator.
        if awaitsPrimary == true, regions.allSatisfy({ $0.database == nil }) {
            let command = "curl -d '' \(shellQuoted(address + "/clear-resync?region=REGION"))"
            problems.append(Problem(.awaitsPrimary, text: FailoverMachine.namingAdvice, advice: command))
        }
        if let backlog, let actingPrimary {
            let advice = FailoverMachine.backlogAdvice(of: actingPrimary, store: shellQuoted(address))
            problems.append(Problem(.backlog, text: FailoverMachine.backlogText(backlog), advice: advice))
        }
        if let use = totalLimitUse, use >= ProblemKind.limitUseMax {
            let text = "A queue is at \(Int(min(use, 10) * 100)) % of what the total limit leaves it."
            problems.append(
                Problem(
                    .totalLimit,
                    text: text + " Beyond that, writes are refused or dropped.",
                    next: "holdfast region limits \(shellQuoted(address))"
                )
            )
        }
        if epoch == nil {
            problems.append(
                Problem(
                    .noDeployment,
                    text:
                        "There is no deployment yet. If there was one, restore its store instead of creating another.",
                    next: #"curl -d '{"local":"us","regions":["us","eu"]}' \#(shellQuoted(address + "/configure"))"#
                )
            )
        }
        return problems
    }

    private var nodeProblems: [Problem] {
        var problems: [Problem] = []
        if let refusal {
            let isFull = refusal.code == "full"
            problems.append(
                Problem(
                    isFull ? .diskFull : .storeUnusable,
                    text: "The store of \(member) rejects appends. \(refusal.message)",
                    advice: isFull
                        ? "free up space, or enlarge the disk" : "check the directory and the disk of \(member)"
                )
            )
        }
        for concern in concerns ?? [] {
            problems.append(
                Problem(.store, text: "The store of \(member) reports: \(concern).", advice: "see the log of \(member)")
            )
        }
        if let exposure {
            problems.append(
                Problem(
                    .exposed,
                    text: "Other machines reach the HTTP API of \(member). \(exposure)",
                    advice: """
                        restart \(nodes) with --http-certificate, --http-key and --http-tokens; see \
                        Documentation/Server.md
                        """
                )
            )
        }
        if isLocal, let problem = disk?.problem(of: member) { problems.append(problem) }
        if let problem = diskDelay.problem(of: isLocal ? member : "replica \(member)") { problems.append(problem) }
        let reload = "the file on \(member); it is reloaded without a restart"
        let files: [(ProblemKind, String?)] = [
            (.credentials, credentialsProblem), (.configuration, configurationProblem),
        ]
        for case (let kind, let problem?) in files {
            problems.append(
                Problem(
                    kind,
                    text: "\(isLocal ? "Node" : "Replica") \(member): \(problem)",
                    advice: "correct \(reload)"
                )
            )
        }
        if let declarationProblem {
            problems.append(
                Problem(
                    .declaration,
                    text: "The deployment differs from the one that \(member) declares. It has \(declarationProblem).",
                    advice: "apply the declared settings with POST /configure, or correct the declaration"
                )
            )
        }
        for certificate in certificates where certificate.validMs < Self.renewalMilliseconds {
            let when = certificate.validMs > 0 ? "expires in \(durationText(certificate.validMs))" : "has expired"
            problems.append(
                Problem(
                    .certificate,
                    text: "The certificate '\(certificate.path)' of \(member) \(when).",
                    advice: "renew \(reload)"
                )
            )
        }
        return problems
    }

    private var nodes: String { isLocal ? "the node" : "all replicas" }

    // MARK: Regions

    private func problems(of region: Region, _ address: String) -> [Problem] {
        let found = region.problems
        func ifFound(_ problem: RegionProblem, _ text: (Region, String) -> Problem?) -> Problem? {
            found.contains(problem) ? text(region, address) : nil
        }
        let delivery =
            ifFound(.paused, pauseProblem) ?? ifFound(.noAddress, noReceiverProblem)
            ?? ifFound(.sendsFail, deliveryProblem)
        // Do not report a secondary as silent if its delivery failure is reported, which already explains the silence.
        // Likewise, the diagnosis of a region's database replaces the general advice to resynchronise.
        let silence =
            region.region == actingPrimary || !found.contains(.sendsFail) ? ifFound(.silent, silenceProblem) : nil
        let resync =
            databaseProblem(region, address) ?? (awaitsPrimary == true ? nil : ifFound(.needsResync, resyncProblem))
        let space = region.deadLetterSpace.map {
            Problem(
                .deadLetterSpace,
                text: $0,
                next: "holdfast dlq list \(shellQuoted(address)) --region \(region.region)"
            )
        }
        return [
            silence, ifFound(.primaryBlocked, blockedProblem), ifFound(.awaitsReadmission, readmissionProblem),
            delivery,
            ifFound(.nearLimit, limitProblem), ifFound(.deadLetters, deadLetterProblem), space, resync,
            rowProblem(region, address),
        ]
        .compactMap(\.self)
    }

    private func silenceProblem(_ region: Region, _ address: String) -> Problem {
        let query = "?region=\(region.region)"
        if region.region == actingPrimary {
            let silence = "The acting primary \(region.region) is \(region.state): no heartbeats arrive"
            if let pendingFailover {
                let store = shellQuoted(address)
                return Problem(
                    .silent,
                    text: "\(silence). \(FailoverMachine.pendingFailoverText)",
                    advice: FailoverMachine.pendingFailoverAdvice(pendingFailover, of: region.region, store: store)
                )
            }
            if let names = skippedSuccessors?.joined(separator: ", ") {
                return Problem(
                    .silent,
                    text: "\(silence). It stays the primary, because none arrive from \(names) either.",
                    advice: "check the regions' way to the controller: its load balancer, certificate and tokens. "
                        + "If it works, and \(region.region) is down: POST /fail\(query)"
                )
            }
            guard !isFailoverAutomatic else {
                return Problem(
                    .silent,
                    text: "\(silence), and no other region can be promoted. See what each region lacks:",
                    next: "holdfast region plan \(shellQuoted(address))"
                )
            }
            return Problem(
                .silent,
                text: """
                    \(silence), and automatic failover is off. If it is running, make it send POST \
                    /heartbeat\(query). If it is down, fail over to another region:
                    """,
                next: "curl -d '' \(shellQuoted(address + "/fail" + query + "&epoch=\(epoch ?? 0)"))"
            )
        }
        return Problem(
            .silent,
            text:
                """
                \(region.region) is \(region.state): it sends no heartbeats and does not respond to deliveries, so \
                it cannot be promoted.
                """,
            advice: "check the region; when it is back: POST /heartbeat\(query)"
        )
    }

    private func blockedProblem(_ region: Region, _ address: String) -> Problem? {
        guard let age = region.delivery?.blockedMs else { return nil }
        return Problem(
            .primaryBlocked,
            text: "The primary \(region.region) has been unable to confirm writes for \(durationText(age)).",
            advice: "unless a migration is running, end the session that holds a lock in its database; see "
                + "Documentation/Runbook.md#the-primary-is-blocked"
        )
    }

    private func readmissionProblem(_ region: Region, _ address: String) -> Problem? {
        let query = "?region=\(region.region)"
        // Do not suggest readmission for a region that must be resynchronised first.
        guard !region.needsResync else { return nil }
        // Under load the queue is never empty, so the suggested command tolerates some queued writes.
        let most = FailoverMachine.advisedMaximumPending(region.entries)
        let pending = region.entries > 0 ? "&maximumPending=\(most)" : ""
        let received =
            region.entries > 0
            ? "\(region.queued("is", "are")) still queued for it, the oldest for \(durationText(region.oldestMs))"
            : "it has received everything"
        return Problem(
            .awaitsReadmission,
            text:
                """
                \(region.region) is responding again after a failover, and \(received). It cannot be promoted \
                until you readmit it:
                """,
            next: "curl -d '' \(shellQuoted(address + "/readmit" + query + pending))"
        )
    }

    private func pauseProblem(_ region: Region, _ address: String) -> Problem {
        let reason = region.pauseReason.isEmpty ? "no reason was given" : region.pauseReason
        let text = "The replay to \(region.region) is paused, and \(region.queued("waits", "wait")): \(reason)"
        let command = "curl -d '' \(shellQuoted(address + "/resume?region=\(region.region)"))"
        guard region.needsResync else { return Problem(.paused, text: text, next: command) }
        return Problem(.paused, text: text, advice: "\(ResyncAdvice.keepPause) To resume: \(command)")
    }

    private func noReceiverProblem(_ region: Region, _ address: String) -> Problem {
        Problem(
            .noAddress,
            text:
                """
                \(region.queued("for \(region.region) waits", "for \(region.region) wait")), because the \(isLocal ? "node" : "leader") has \
                no address for this region.
                """,
            advice: "start \(nodes) with --region \(region.region)=URL, or add the region to the file of --config"
        )
    }

    private func limitProblem(_ region: Region, _ address: String) -> Problem {
        let percent = Int(min(region.limitUse ?? 0, 10) * 100)
        return Problem(
            .nearLimit,
            text:
                """
                The queue of \(region.region) is at \(percent) % of its limit. Beyond that, writes are refused or \
                dropped.
                """,
            next: "curl \(shellQuoted(address + "/limits?region=\(region.region)"))"
        )
    }

    private func deliveryProblem(_ region: Region, _ address: String) -> Problem? {
        let query = "?region=\(region.region)"
        let queued = region.queued("queued", "queued")
        guard let failure = region.delivery?.failure else {
            // Only the number of attempts is stored, so this is all that another replica or a new process knows.
            let text = "\(region.region) has refused position \(region.head), with \(queued)."
            return Problem(.sendsFail, text: text, next: "holdfast doctor \(shellQuoted(address))")
        }
        guard failure.reason == .refused else {
            return Problem(
                .sendsFail,
                text:
                    """
                    Delivery to \(region.region) is failing, with \(queued): \
                    \(failure.message). It is retried until it succeeds.
                    """,
                advice: "check the receiver of \(region.region)"
                    + (isLocal
                        ? ""
                        : "; if only the leader cannot reach it, restart the leader, so that another replica delivers")
            )
        }
        let write = [failure.origin, failure.incarnation.map(String.init), failure.sequence.map(String.init)]
        let identity = failure.first == failure.last ? " (\(write.compactMap(\.self).joined(separator: "/")))" : ""
        guard region.database == nil else {
            return Problem(
                .sendsFail,
                text:
                    """
                    \(region.region) cannot apply \(failure.positionsText), with \(queued): \
                    \(failure.message). Delivery is retried until it succeeds.
                    """,
                advice: "check the program and the database of \(region.region)"
            )
        }
        let refusal =
            "\(region.region) refuses \(failure.positionsText)\(identity), with \(queued): \(failure.message)."
        guard region.region != actingPrimary || backlog == nil else {
            let advice = FailoverMachine.backlogAdvice(of: region.region, store: shellQuoted(address))
            return Problem(.sendsFail, text: refusal, advice: advice)
        }
        let settings = #"'{"attemptsMax":5,"exhausted":"parkKey"}'"#
        return Problem(
            .sendsFail,
            text: "\(refusal) Repair the receiver, or set the write aside as a dead letter:",
            next: "curl -d \(settings) \(shellQuoted(address + "/replay" + query))"
        )
    }

    private func deadLetterProblem(_ region: Region, _ address: String) -> Problem {
        Problem(
            .deadLetters,
            text: region.dead == 1
                ? "\(region.region) has 1 dead letter, which is not sent. Read its reason before you retry it."
                : "\(region.region) has \(region.dead) dead letters, which are not sent. Read their reasons before you retry them.",
            next: "curl \(shellQuoted(address + "/dlq?region=\(region.region)"))"
        )
    }

    private func rowProblem(_ region: Region, _ address: String) -> Problem? {
        guard let difference = region.database?.rowDifference else { return nil }
        return Problem(
            .rowsDiffer,
            text: "The rows of \(region.region) \(printable(difference)). Replication continues.",
            next: "holdfast replication status \(shellQuoted(address))"
        )
    }

    private func databaseProblem(_ region: Region, _ address: String) -> Problem? {
        if let database = region.database, let finding = database.finding {
            let effect =
                database.isAwaited
                ? "The write-ahead log is being reset, and nobody can write until \(region.region) has responded."
                : "\(region.region) needs a resync, and cannot become the primary."
            return Problem(
                .database,
                text: "\(effect) Its database \(finding).",
                next: "holdfast replication status \(shellQuoted(address))"
            )
        }
        return nil
    }

    private func resyncProblem(_ region: Region, _ address: String) -> Problem {
        Problem(
            .needsResync,
            text: "Writes for \(region.region) are missing, so replay alone cannot bring it up to date.",
            advice: ResyncAdvice.steps(store: shellQuoted(address), region: "\(region.region)")
        )
    }
}

extension ClusterStatus.Disk {
    func problem(of node: String) -> Problem? {
        let reserve = reserveBytes ?? 0
        let effect: String
        if isWaiting == true {
            effect = "It has stopped applying log entries, and resumes automatically when there is space."
        } else if reserve > 0, freeBytes <= reserve + reserve / 4 {
            effect =
                """
                It reserves \(bytesText(reserve)) for a snapshot and for acknowledgements, and all replicas reject \
                appends that would use this reserve.
                """
        } else if freeBytes < totalBytes / 10 {
            effect = "Appends are refused when it fills up."
        } else {
            return nil
        }
        return Problem(
            .diskLow,
            text: "The disk of \(node) has \(bytesText(freeBytes)) of \(bytesText(totalBytes)) free. \(effect)",
            advice: """
                free up space on that disk, or enlarge it. The store compacts itself once its queues and dead letters \
                take less than \(bytesText(CompactionTrigger.liveBytesMax)), if the disk has room for a copy of them. \
                With more data, stop the node and run 'holdfast compact' on its directory
                """
        )
    }
}

extension DiskDelay {
    func problem(of node: String) -> Problem? {
        diagnosis.map {
            Problem(
                .diskStalled,
                text: "The disk of \(node) \($0). No acknowledged write is lost.",
                advice: "check that disk and the kernel's log; the process continues by itself once the disk responds"
            )
        }
    }
}

extension ClusterStatus.Region {
    /// The region's problems by the rules of ``Health``; none if a newer node has sent an unknown role or state.
    var problems: [RegionProblem] {
        guard let name = RegionID(utf8: region.utf8), let role = RegionRole(rawValue: role),
            let state = RegionState(rawValue: state)
        else { return [] }
        var health = Health.Region(name, role, state, entries: entries)
        (health.deadLetters, health.needsResync, health.isPaused) = (dead, needsResync, isPaused)
        (health.isFailing, health.lacksAddress) = (attempts != nil || delivery?.failure != nil, hasAddress == false)
        (health.limitUse, health.rowDifference) = (limitUse, database?.rowDifference)
        health.blockedMilliseconds = delivery?.blockedMs
        return health.problems
    }

    /// The number of queued writes, followed by the words that agree with it.
    fileprivate func queued(_ singular: String, _ plural: String) -> String {
        entries == 1 ? "1 write \(singular)" : "\(entries) writes \(plural)"
    }
}
