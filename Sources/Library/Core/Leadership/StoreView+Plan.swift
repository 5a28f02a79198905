package import RegionFailover
internal import ReplayFormat
package import ReplayStore

extension StoreView {
    /// Previews a failover at the time `now`.
    ///
    /// `current`: The failover machine of the process that has the store open, which knows the heartbeats since the
    /// last commit; nil for the stored one.
    ///
    /// - Throws: `notConfigured` or `damaged`.
    package func failoverPlan(at now: Timestamp, current: FailoverMachine? = nil) throws(HoldfastError) -> FailoverPlan
    {
        let machine = if let current { current } else { try restoredMachine() }
        var plan = machine.plan(pending: try summaries(at: now))
        for index in plan.regions.indices {
            guard let counters = try regionRow(plan.regions[index].status.region)?.counters else { continue }
            plan.regions[index].lost = counters.dropped &+ counters.lost
        }
        return plan
    }

    /// The summaries of all queues, from which the failover machine chooses a successor.
    func summaries(at now: Timestamp) throws(HoldfastError) -> [RegionID: QueueSummary] {
        let (hasWAL, outvoted) = (superblock.hasWAL, try superblock.comparisonReport().outvoted)
        var summaries: [RegionID: QueueSummary] = [:]
        for (region, row) in try regionRows() {
            var summary = QueueSummary(QueueStatistics(region, row), now: now)
            summary.isStuck = hasWAL && row.attempts >= WALState.stuckAttempts
            summaries[region] = summary.inDeployment(withWAL: hasWAL, isOutvoted: outvoted.contains(region))
        }
        return summaries
    }

    /// How many of the writes that were queued for the primary at its promotion have not arrived; nil if all have.
    ///
    /// Later writes do not count: a former primary can relay one at any time. Under write-ahead replication, the store
    /// itself refuses the entries of a primary that is behind.
    package func backlog(of machine: FailoverMachine.Snapshot) throws(HoldfastError) -> UInt64? {
        guard machine.epoch > 1, !superblock.hasWAL, let primary = machine.regions.first(where: \.role.isActingPrimary),
            let row = try regionRow(primary.region), row.entries > 0
        else { return nil }
        guard let positions = machine.leases.backlogPositions else {
            // An earlier release has promoted this primary, and recorded at most the time.
            let promoted = retainedChanges().changes.last { $0.event.lead != nil }?.event.at
            return promoted.map { row.oldestEnqueuedAt <= $0 } ?? true ? row.entries : nil
        }
        let passed = row.headPosition - row.startPosition
        return passed < positions ? min(row.entries, positions - passed) : nil
    }

    /// The stored state of the failover machine.
    package func machine() throws(HoldfastError) -> FailoverMachine.Snapshot {
        guard try !hasNoDeployment() else {
            throw HoldfastError(
                code: .notConfigured,
                message: "The replica's log has no deployment yet: nothing has been configured through it."
            )
        }
        let regions = try regionRows().map(\.0)
        return try MachineRows.load(regions, rows: try machineRows())
    }

    private func restoredMachine() throws(HoldfastError) -> FailoverMachine {
        let snapshot = try machine()
        do throws(FailoverError) {
            return try FailoverMachine(restoring: snapshot)
        } catch {
            throw HoldfastError(code: .damaged, message: error.message)
        }
    }

    /// The command version in use; a replica keeps an older one until the upgrade of its cluster is complete.
    package func commandVersion() throws(HoldfastError) -> UInt32 {
        guard superblock.mode != .local else { return FailoverCommand.versionMax }
        guard let fields = try row(RaftRows.appliedKey, in: .raft) else { return RaftRows.Applied().version }
        return try format("The applied index") { () throws(FormatError) in
            try RaftRows.Applied(decoding: fields.span).version
        }
    }
}

extension FailoverMachine {
    /// Tells an operator why a failover has not promoted a region yet.
    package static let pendingFailoverText =
        "A failover has begun, and waits for the last lease to expire, or for the successor to receive its queue."

    /// Tells an operator how to end the wait of a pending failover; `store` is quoted for the shell.
    package static func pendingFailoverAdvice(_ number: UInt64, of primary: String, store: String) -> String {
        "Let it finish. To promote the successor at once, power \(primary) off, and then run: holdfast region fail "
            + "\(store) --region \(primary) --primary-is-off \(number)"
    }

    /// Tells an operator why a new primary cannot write yet.
    package static func backlogText(_ count: UInt64) -> String {
        "The primary has not received \(count) \(count == 1 ? "write" : "writes") from before its promotion, which "
            + "would overwrite newer ones. By default, it gets no lease meanwhile."
    }

    /// Tells an operator how to end the wait for a backlog; `store` is quoted for the shell.
    package static func backlogAdvice(of primary: String, store: String) -> String {
        "Repair its receiver, or fail over to a region that has those writes: holdfast region plan \(store). As a last "
            + "resort, set them aside, which the replay never does: holdfast park \(store) --region \(primary) --all"
    }
}

extension ControlTarget {
    /// Previews a failover, based on what this process has applied.
    package func failoverPlan() async throws(HoldfastError) -> FailoverPlan {
        let (now, current) = (now, isReplica ? nil : machine)
        return try await read { (view) throws(HoldfastError) in try view.failoverPlan(at: now, current: current) }
    }
}
