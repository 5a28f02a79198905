import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

extension Diagnostics {
    /// How long to observe the queues of a store that is in use, to see whether entries leave them.
    private static let watchMilliseconds: Int64 = 1000

    mutating func examineRegions(_ state: StoreState, _ health: Health, _ reader: StoreReader) {
        let standing = stalledRegions(state, reader)
        let stored = state.failures.mapValues { "\($0.text) (at \($0.at.text))" }
        let errors = StoreLocation(store).sendErrors().merging(stored) { live, _ in live }
        let blockage = BlockedPrimary(state, in: store)
        let longest = isDiskFull ? state.queues.max { $0.storedBytes < $1.storedBytes } : nil
        if health.needsPrimaryNamed {
            let action = advice("region clear-resync", "--region REGION", state)
            addFinding(
                state.superblock.backedUp == nil ? .fail : .warn,
                check: "primary",
                message: FailoverMachine.namingAdvice,
                action: action
            )
        }
        checkBacklog(health)
        for (status, queue) in state.regions {
            let before = results.count
            guard var health = health.regions.first(where: { $0.region == queue.region }) else { continue }
            if errors[queue.region] != nil && !queue.isPaused || standing.contains(queue.region) {
                health.isFailing = true
            }
            let problems = health.problems
            if state.wal == nil { checkLosses(queue, problems, state) } else { checkDatabase(queue, state) }
            if let problem = blockage?.problem(of: queue.region) { warn(queue, problem.finding, problem.action) }
            checkLateWrites(status, queue, state)
            if problems.contains(.paused) { explainPause(queue, state, errors[queue.region]) }
            if problems.contains(.sendsFail), state.superblock.backedUp == nil {
                explainStall(queue, state, errors[queue.region])
            }
            if problems.contains(.nearLimit) { explainLimit(queue, state) }
            if queue.region == longest?.region, queue.storedBytes > 0 { adviseFreeingSpace(queue, state) }
            if problems.contains(.silent) || problems.contains(.awaitsReadmission) {
                explainRole(status, queue: queue, state: state, sendError: errors[queue.region])
            }
            guard results.count == before, !state.hasUnqueuedWrites(for: queue.region) else { continue }
            let queued = counted(queue.entries, "entry", "entries")
            addFinding(
                .ok,
                check: "region \(queue.region)",
                message: "\(status.role.rawValue), \(status.state.rawValue), \(queued) queued."
            )
        }
    }

    private mutating func warn(_ queue: QueueStatistics, _ message: String, _ action: String) {
        addFinding(.warn, check: "region \(queue.region)", message: message, action: action)
    }

    /// Whether a running service accepts the tool's commands for the store.
    var isServed: Bool {
        let place = StoreLocation(store)
        return place.isRemote || holder != nil && FileSystem.isSocket(place.socket + "/" + DataFile.socketName)
    }

    /// Returns advice on how to run a command, which depends on which process has the store open.
    ///
    /// `subcommand`: The words that precede the store's path.
    /// `rest`: The arguments that follow the path.
    private func advice(_ subcommand: String, _ rest: String, _ state: StoreState) -> String {
        let command = "holdfast \(subcommand) \(shellQuoted(store)) \(rest)"
        if isServed { return "Run: \(command)" }
        guard state.superblock.mode == .local else {
            return "This store belongs to a replica, so ask its node: holdfast-node status --node URL"
        }
        guard holder != nil else { return "Run: \(command)" }
        return "Run this command, and while it waits, restart the process that has the store open: \(command) --wait 1h"
    }

    /// Reports a region whose database has diverged from the write-ahead log or from the others, or holds up a reset.
    ///
    /// Under write-ahead replication this replaces the check of the queue's loss counters.
    private mutating func checkDatabase(_ queue: QueueStatistics, _ state: StoreState) {
        guard let problem = state.walProblem(of: queue, in: store) ?? state.rowProblem(of: queue.region, in: store)
        else { return }
        addFinding(
            state.superblock.backedUp == nil ? .fail : .warn,
            check: "region \(queue.region)",
            message: problem.finding,
            action: problem.action
        )
    }

    private mutating func checkBacklog(_ health: Health) {
        guard let backlog = health.backlog else { return }
        addFinding(
            .warn,
            check: "primary",
            message: FailoverMachine.backlogText(backlog),
            action: FailoverMachine.backlogAdvice(of: "\(health.actingPrimary)", store: shellQuoted(store))
        )
    }

    private mutating func checkLateWrites(_ status: RegionStatus, _ queue: QueueStatistics, _ state: StoreState) {
        guard state.wal == nil, let late = state.superblock.outbox?.late[queue.region] else { return }
        warn(
            queue,
            "\(counted(late.count, "write")) from this region's outbox arrived while another region was the "
                + "primary, the last at \(timeText(late.last)). Late writes that can be ordered were delivered, and "
                + "any others became this region's dead letters.",
            queue.dead > 0 && !status.role.isActingPrimary
                ? "Repeat the dead letters that you still want through the primary, drop them all, and then replace "
                    + "this region's data with a copy, with \(ResyncAdvice.reference)."
                : "Compare the regions' data, unless all your writes can be applied in any order."
        )
    }

    private mutating func checkLosses(_ queue: QueueStatistics, _ problems: [RegionProblem], _ state: StoreState) {
        let rest = "\(shellQuoted(store)) --region \(queue.region)"
        // `checkUnqueued` has already given the same remedy, together with the cause.
        let isExplained = state.hasUnqueuedWrites(for: queue.region)
        if problems.contains(.needsResync), !state.machine.leases.awaitsPrimary, !isExplained {
            let message =
                "Writes for this region are missing, so replay alone cannot bring it up to date. "
                + "No failover chooses it."
            // Only its node can change a replica's store.
            let place = isServed || state.superblock.mode == .local ? shellQuoted(store) : "URL"
            warn(queue, message, ResyncAdvice.steps(store: place, region: queue.region.rawValue))
        }
        let gone = [
            ("dropped (by a limit or an operator)", queue.dropped), ("lost to damage", queue.lost),
        ].filter { $0.1 > 0 }.map { "\($0.1) \($0.0)" }
        if !gone.isEmpty {
            warn(queue, "Entries that this region never received: \(gone.text).", "Run: holdfast lost \(rest)")
        }
        if problems.contains(.deadLetters) {
            let message =
                "This region has \(counted(queue.dead, "dead letter")): writes that were rejected or parked. "
                + "No failover chooses it."
            warn(queue, message, "Run: holdfast dlq list \(rest)")
        }
    }

    private mutating func explainLimit(_ queue: QueueStatistics, _ state: StoreState) {
        let limits = queue.limits
        let uses = [
            limits.entriesMax.map { "\(queue.entries) of at most \($0) entries" },
            limits.bytesMax.map { "\(bytesText(queue.bytesAgainstLimit)) of at most \(bytesText($0))" },
            limits.ageMaxMilliseconds.map {
                """
                an oldest entry aged \(durationText(queue.oldestMilliseconds(at: state.now))), with a limit of \
                \(durationText(Int64(clamping: $0)))
                """
            },
        ]
        warn(
            queue,
            "Its queue has \(uses.compactMap(\.self).joined(separator: ", and ")).",
            "Deliver the queued writes, or raise the limit with 'holdfast region limits'."
        )
    }

    /// Advises how to free space on a full disk by dropping half of the largest queue.
    private mutating func adviseFreeingSpace(_ queue: QueueStatistics, _ state: StoreState) {
        let change = "--region \(queue.region) --bytes \(queue.bytesAgainstLimit / 2) --overflow dropOldest"
        warn(
            queue,
            "Its queue takes \(bytesText(queue.storedBytes)) of the full disk.",
            "If the region can get its data by other means, drop the oldest writes. "
                + advice("region limits", change, state)
        )
    }

    // MARK: Delivery

    /// The regions whose queues are stalled: they have entries, but their head does not advance.
    private func stalledRegions(_ state: StoreState, _ reader: StoreReader) -> Set<RegionID> {
        // Report no stall for a backup, which is never replayed, or for a stopped replica, whose files do not show what
        // the other replicas have delivered since.
        guard state.superblock.mode == .local || holder != nil, state.superblock.backedUp == nil else { return [] }
        let waiting = state.queues.filter { $0.entries > 0 && !$0.isPaused }
        guard holder != nil, !waiting.isEmpty else { return Set(waiting.map(\.region)) }
        System.sleep(milliseconds: Self.watchMilliseconds)
        _ = StoreLocation(store).updateFiles(within: 5000)
        guard let later = try? reader.state().queues else { return [] }
        let same = waiting.filter { queue in
            later.contains { $0.queue == queue.queue && $0.headPosition == queue.headPosition }
        }
        return Set(same.map(\.region))
    }

    private mutating func explainPause(_ queue: QueueStatistics, _ state: StoreState, _ error: String?) {
        let why = queue.pauseReason.isEmpty ? "" : " (\(queue.pauseReason))"
        let until = queue.pausedUntil.map { " until \($0.text)" } ?? ""
        let caution = queue.needsResync ? "\(ResyncAdvice.keepPause) " : ""
        warn(
            queue,
            "Replay to this region is paused\(until)\(why)." + (error.map { " The last error: \($0)." } ?? ""),
            caution + advice("region resume", "--region \(queue.region)", state)
        )
    }

    /// Warns that a region's queue is not being delivered, and names the most likely cause.
    ///
    /// `error`: The error of the last send, if the store's service knows it.
    private mutating func explainStall(_ queue: QueueStatistics, _ state: StoreState, _ error: String?) {
        // Under write-ahead replication, nothing is delivered to a region that needs a resync, and `checkDatabase` has
        // already reported that region.
        guard state.wal == nil || !queue.needsResync else { return }
        let waiting = counted(queue.entries, "entry waits", "entries wait")
        let times = counted(UInt64(queue.attempts), "time")
        if queue.attempts > 0, let head = state.wal?.head {
            addFinding(
                queue.attempts >= WALState.stuckAttempts ? .fail : .warn,
                check: "region \(queue.region)",
                message:
                    "The region is stuck after log index \(queue.acknowledgedIndex(head: head)): its next batch has failed "
                    + "\(times), and \(waiting). "
                    + (error.map { "The last error: \($0)." } ?? "The store's log has the error."),
                action:
                    "Fix the cause, such as a failed database or an older version of your program; the entry is retried until "
                    + "it applies. If its rows differ, replace the database with a copy of a healthy one."
            )
        } else if queue.attempts > 0 {
            let remedy =
                "Fix the receiver, or turn rejected writes into dead letters. "
                + advice("region replay", "--region \(queue.region) --attempts-max 5 --exhausted parkKey", state)
            warn(
                queue,
                "The region has rejected the batch at position \(queue.headPosition) \(times), and \(waiting)."
                    + (error.map { " The last error: \($0)." } ?? ""),
                remedy
            )
        } else if let error {
            let isSent = holder != nil || (try? FileLock.isHeld(TransientStore.lockPath(store, queue.region))) == true
            warn(
                queue,
                "\(waiting), and the last send has failed: \(error).",
                "Check the region's receiver. "
                    + (isSent ? "Failed sends are retried." : "Then start the service, or run 'holdfast replay'.")
            )
        } else if holder == nil, (try? FileLock.isHeld(TransientStore.lockPath(store, queue.region))) == true {
            warn(
                queue,
                "\(waiting). 'holdfast replay' is running for this region, but cannot deliver them.",
                "The output of that command has the reason."
            )
        } else if holder == nil {
            warn(
                queue,
                "\(waiting), and no process has the store open to send them.",
                "Start the service that sends them, or send them with 'holdfast replay'."
            )
        } else {
            let age = durationText(queue.oldestMilliseconds(at: state.now))
            warn(
                queue,
                "\(waiting), the oldest for \(age), and none has left the queue within a second.",
                "Either the region is unreachable, or the process that has the store open does not replay this queue. "
                    + "Its log shows which. Run: holdfast queues \(shellQuoted(store)) --watch"
            )
        }
    }

    // MARK: Roles

    private mutating func explainRole(
        _ status: RegionStatus,
        queue: QueueStatistics,
        state: StoreState,
        sendError error: String?
    ) {
        if status.awaitsReadmission, state.wal != nil, queue.needsResync { return }
        let message = "This region is \(status.role.rawValue) and \(status.state.rawValue)"
        if status.role.isActingPrimary, let closing = state.machine.leases.closing, !closing.isHandover {
            return warn(
                queue,
                "\(message). \(FailoverMachine.pendingFailoverText)",
                FailoverMachine.pendingFailoverAdvice(closing.number, of: "\(status.region)", store: shellQuoted(store))
            )
        }
        guard status.awaitsReadmission else {
            if state.wal != nil, let error {
                return warn(
                    queue,
                    "\(message). The last error: \(error).",
                    "Check the region's service and its database."
                )
            }
            let action = advice("region heartbeat", "--region \(status.region)", state)
            return warn(queue, "\(message).", "Wait until the region is reachable. \(action)")
        }
        let most = FailoverMachine.advisedMaximumPending(queue.entries)
        let pending = queue.entries > 0 ? " --maximum-pending \(most)" : ""
        warn(
            queue,
            "\(message): it cannot become the primary until it is readmitted. "
                + "\(counted(queue.entries, "write is", "writes are")) still queued for it.",
            advice("region readmit", "--region \(status.region)\(pending)", state)
        )
    }
}
