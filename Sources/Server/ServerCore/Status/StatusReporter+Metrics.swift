package import HoldfastCore
internal import HoldfastPlatform
package import HoldfastTextFormats
internal import RaftApply

extension StatusReporter {
    /// Returns the metrics; only with `namesRows` do labels contain the application's table names and primary keys.
    package func metrics(namesRows: Bool) async throws -> Exposition {
        var exposition = Exposition()
        backend.replicated?.addState(to: &exposition)
        // The store of a stopped replica is out of date, and may be unreadable.
        if backend.replicated?.failure != nil { return exposition }
        async let queues = observer.metrics()
        let (status, facts) = try await status(isScrape: true)
        let (view, server) = (facts.view, facts.server)
        backend.replicated?.addLog(to: &exposition, status)
        status.addProblems(to: &exposition)
        let library = backend.target?.store.options.metrics.backend as? LibraryMetrics ?? .shared
        library.add(to: &exposition, regions: view.queues.map(\.region), isSending: backend.isSending)
        try await queues?.add(to: &exposition, view.machine?.statuses ?? [], now: backend.time, namesRows: namesRows)
        addDeployment(view, to: &exposition)
        try await addPrimary(view, to: &exposition)
        addDeliveries(backend.isSending ? view.queues : [], to: &exposition)
        if let disk = status.disk {
            exposition.add("holdfast_disk_free_bytes", "The free space on the disk of this node.", disk.freeBytes)
            exposition.add("holdfast_disk_size_bytes", "The total size of this node's disk.", disk.totalBytes)
        }
        exposition.add(
            "holdfast_disk_pending_seconds",
            .gauge,
            help: "The age of the oldest unfinished disk operation of this node.",
            [([], .real(Double(status.diskDelay.pendingMs) / 1000))]
        )
        exposition.add(
            "holdfast_dropped_log_lines_total",
            .counter,
            help: "Lines of this node's log that were lost, because standard error did not take them.",
            [([], .whole(server.droppedLogLines))]
        )
        exposition.add(
            "holdfast_failovers_total",
            .counter,
            help: "Failovers that this node carried out, by reason.",
            FailoverReason.allCases.map {
                ([("reason", $0.rawValue)], .whole(backend.target?.primaryChanges.count($0) ?? 0))
            }
        )
        exposition.add(
            "holdfast_certificate_expiry_timestamp_seconds",
            .gauge,
            help: "When a certificate that this node presents or trusts expires, in seconds since 1970.",
            server.certificates.sorted { $0.key < $1.key }.map {
                ([("path", $0.key)], .whole(UInt64(clamping: $0.value)))
            }
        )
        return exposition
    }

    private func addDeployment(_ view: ReplicaView, to exposition: inout Exposition) {
        exposition.add(
            "holdfast_epoch",
            "The epoch, which grows by one with every change of the acting primary.",
            view.machine?.epoch ?? 0
        )
        exposition.add(
            "holdfast_automatic_failover",
            "1 if automatic failover is on.",
            view.machine?.configuration.automaticFailover == true ? 1 : 0
        )
        let now = backend.time
        exposition.add(
            MetricName.queueGrowth.rawValue,
            .gauge,
            help: "The increase in the number of queued entries over the last minute.",
            view.queues.map { queue in
                ([("region", queue.region.rawValue)], .whole(growth.withLock { $0.record(queue, now: now) }))
            }
        )
    }

    /// Adds which region may write, and which could follow it; an outbox knows only its own lease.
    private func addPrimary(_ view: ReplicaView, to exposition: inout Exposition) async throws {
        if let outbox = backend.target?.outbox {
            for gauge in outbox.gauges { exposition.add(gauge.name, gauge.value) }
            return
        }
        exposition.add(
            "holdfast_acting_primary",
            .gauge,
            help: "1 for the acting primary, 0 for every other region.",
            (view.machine?.statuses ?? []).map {
                ([("region", $0.region.rawValue)], .whole($0.role.isActingPrimary ? 1 : 0))
            }
        )
        guard let target = backend.target, let machine = target.machine else { return }
        let successors = try await target.automaticChoice(machine).successors
        exposition.add(
            "holdfast_successors",
            "The number of regions that an automatic failover could promote now.",
            UInt64(successors.count)
        )
        // Without a configured duration, a keeper that was removed looks like one that is cut off.
        guard machine.configuration.leaseMilliseconds != nil else { return }
        exposition.add(
            "holdfast_lease_granted",
            "1 while the primary can write under a lease that this process has granted.",
            target.leases.isGranted ? 1 : 0
        )
    }

    private func addDeliveries(_ queues: [QueueStatistics], to exposition: inout Exposition) {
        let all = deliveries(queues)
        exposition.add(
            MetricName.failedSends.rawValue,
            .counter,
            help: "Failed sends of this process, by reason.",
            all.flatMap { delivery in
                FailedSend.Reason.allCases.map(\.rawValue).map {
                    ([("region", delivery.region), ("reason", $0)], .whole(delivery.failed[$0] ?? 0))
                }
            }
        )
        exposition.add(
            "holdfast_replay_refused_position",
            .gauge,
            help: "The first position of the append that the region refuses; 0 if there is none.",
            all.compactMap { RegionID(utf8: $0.region.utf8) }.map {
                ([("region", $0.rawValue)], .whole(lastFailure(of: $0, queues)?.refusedPosition ?? 0))
            }
        )
    }
}

extension ClusterStatus {
    fileprivate func addProblems(to exposition: inout Exposition) {
        exposition.add(problems: problems("").map(\.kind))
        exposition.add(
            "holdfast_region_problem",
            .gauge,
            help: "1 while the region has this problem.",
            regions.flatMap { region in
                let found = region.problems
                return RegionProblem.allCases.map { problem -> ([(String, String)], Exposition.Value) in
                    (
                        [("region", region.region), ("problem", problem.rawValue)],
                        .whole(found.contains(problem) ? 1 : 0)
                    )
                }
            }
        )
    }
}

extension Exposition {
    package mutating func add(problems: [ProblemKind]) {
        add(
            "holdfast_problems",
            .gauge,
            help: "The number of problems of this kind in the node's status.",
            ProblemKind.allCases.map { kind in
                ([("kind", kind.rawValue)], .whole(UInt64(problems.count { $0 == kind })))
            }
        )
    }

    /// Adds a gauge without labels.
    fileprivate mutating func add(_ name: String, _ help: String, _ value: UInt64) {
        add(name, .gauge, help: help, [([], .whole(value))])
    }
}

extension ReplicaBackend {
    fileprivate func addState(to exposition: inout Exposition) {
        exposition.add("holdfast_replica_applied_index", "The index of the last applied log entry.", appliedIndex)
        exposition.add(.stopped, failure != nil)
        if replica.isPlug { exposition.add(.restoreIgnored, replica.hasIgnoredRestore) }
        exposition.add("holdfast_replica_leading", "1 while this replica is the leader.", replica.isLeading ? 1 : 0)
    }

    fileprivate func addLog(to exposition: inout Exposition, _ status: ClusterStatus) {
        exposition.add(
            "holdfast_replica_trim_failing",
            "1 while this replica cannot trim the log or compact etcd, which therefore grows.",
            replica.trimFailure == nil ? 0 : 1
        )
        exposition.add(.logReachable, status.lastIndex != nil && status.log?.writeFailure == nil)
        exposition.add(
            "holdfast_etcd_quota_ratio",
            .gauge,
            help: "The size of the etcd member's database divided by its quota; etcd rejects all writes at 1.",
            cluster.logServers.compactMap { server in
                server.space.map { ([("endpoint", server.endpoint)], .real($0.quotaUse)) }
            }
        )
        guard status.lastIndex != nil else { return }
        func add(_ name: String, _ help: String, _ value: (ClusterStatus.Replica) -> Exposition.Value?) {
            let samples = status.replicas.compactMap { replica in
                value(replica).map { ([("member", replica.member)], $0) }
            }
            exposition.add(name, .gauge, help: help, samples)
        }
        add("holdfast_leader", "1 for the leader, 0 for every other replica.") {
            .whole($0.member == status.leader ? 1 : 0)
        }
        add(
            "holdfast_replica_lag",
            "Log entries by which the replica's synced state lags behind the most advanced replica."
        ) {
            .whole($0.lag)
        }
        add(
            "holdfast_replica_disk_reserve_ratio",
            "The replica's reserve divided by its free disk space; appends are refused at 1."
        ) { $0.disk.map { .real(Double($0.reserveBytes ?? 0) / Double(max(1, $0.freeBytes))) } }
        add("holdfast_replica_silent_seconds", "For how long this node has seen no new report of the replica.") {
            .real(Double($0.silentMs) / 1000)
        }
        add(
            "holdfast_replica_clock_error_seconds",
            "By how much the replica's wall clock is ahead of the median of all replicas; negative if behind."
        ) { $0.clockErrorMs.map { .real(Double($0) / 1000) } }
    }
}
