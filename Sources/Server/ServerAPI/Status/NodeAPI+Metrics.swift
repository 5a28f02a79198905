internal import HoldfastCore
internal import HoldfastPlatform
internal import HoldfastTextFormats
internal import RaftApply

/// The metrics of a node, in the text format of Prometheus.
extension NodeAPI {
    /// The timeout for reading from etcd, after which the cluster's metrics are omitted.
    private static let logMilliseconds: Int64 = 1000

    /// Returns all metrics; only with `namesRows` do labels contain the application's table names and primary keys.
    func metrics(namesRows: Bool) async throws -> String {
        var exposition = Exposition()
        if let replicated = backend.replicated, replicated.failure != nil {
            // The store of a stopped replica is out of date, and may be unreadable.
            replicated.addState(to: &exposition)
            return exposition.text
        }
        async let queues = observer.metrics()
        let facts = try await observer.facts()
        let (view, stored, server) = (facts.view, try await queues, facts.server)
        let progress = await backend.replicated?.progress(within: Self.logMilliseconds)
        let failure = progress == nil ? nil : await backend.replicated?.writeFailure(within: Self.logMilliseconds)
        backend.replicated?.add(to: &exposition, progress, takesWrites: progress != nil && failure == nil)
        let status = try ClusterStatus(try await status(facts, progress, writeFailure: failure, asksLeader: false))
        exposition.add(problems: status.problems("").map(\.kind))
        let library = backend.target?.store.options.metrics.backend as? LibraryMetrics ?? .shared
        library.add(to: &exposition, regions: view.queues.map(\.region), isSending: backend.isSending)
        stored?.add(to: &exposition, view.machine?.statuses ?? [], now: backend.time, namesRows: namesRows)
        addDeployment(view, to: &exposition)
        try await addPrimary(view, to: &exposition)
        addProblems(view, stored?.comparison, to: &exposition)
        if let disk = facts.space {
            exposition.add("holdfast_disk_free_bytes", "The free space on the disk of this node.", disk.free)
            exposition.add("holdfast_disk_size_bytes", "The total size of this node's disk.", disk.total)
        }
        exposition.add(
            "holdfast_disk_pending_seconds",
            .gauge,
            help: "The age of the oldest unfinished disk operation of this node.",
            [([], .real(Double(observer.delay.pendingMs) / 1000))]
        )
        exposition.add(
            "holdfast_dropped_log_lines_total",
            .counter,
            help: "Lines of this node's log that were lost, because standard error did not take them.",
            [([], .whole(server.droppedLogLines))]
        )
        deliveries.add(to: &exposition, backend.isSending ? view.queues : [])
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
        requests.add(to: &exposition)
        return exposition.text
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

    private func addProblems(_ view: ReplicaView, _ comparison: ComparisonReport?, to exposition: inout Exposition) {
        let sends = deliveries.failuresByRegion(view.queues)
        var samples: [([(String, String)], Exposition.Value)] = []
        for queue in view.queues {
            guard let status = try? view.machine?.status(of: queue.region) else { continue }
            var health = Health.Region(status, queue, now: backend.time)
            health.rowDifference = comparison?.diagnosis(of: queue.region)
            if backend.isSending {
                health.blockedMilliseconds = backend.target?.consumers.blockedMilliseconds(of: queue.region)
                let delivery = sends.first { $0.region == queue.region }
                (health.lacksAddress, health.isFailing) = (
                    delivery == nil, health.isFailing || delivery?.failure != nil
                )
            }
            let problems = health.problems
            samples += RegionProblem.allCases.map {
                ([("region", queue.region.rawValue), ("problem", $0.rawValue)], .whole(problems.contains($0) ? 1 : 0))
            }
        }
        exposition.add("holdfast_region_problem", .gauge, help: "1 while the region has this problem.", samples)
    }
}

extension Exposition {
    mutating func add(problems: [ProblemKind]) {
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

    fileprivate func add(to exposition: inout Exposition, _ progress: ClusterProgress?, takesWrites: Bool) {
        addState(to: &exposition)
        exposition.add(
            "holdfast_replica_trim_failing",
            "1 while this replica cannot trim the log or compact etcd, which therefore grows.",
            replica.trimFailure == nil ? 0 : 1
        )
        exposition.add(.logReachable, takesWrites)
        exposition.add(
            "holdfast_etcd_quota_ratio",
            .gauge,
            help: "The size of the etcd member's database divided by its quota; etcd rejects all writes at 1.",
            cluster.logServers.compactMap { server in
                server.space.map { ([("endpoint", server.endpoint)], .real($0.quotaUse)) }
            }
        )
        progress?.add(to: &exposition)
    }
}

extension ClusterProgress {
    fileprivate func add(to exposition: inout Exposition) {
        exposition.add(
            "holdfast_leader",
            .gauge,
            help: "1 for the leader, 0 for every other replica.",
            members.map { ([("member", $0.report.member)], .whole($0.report.member == leader ? 1 : 0)) }
        )
        exposition.add(
            "holdfast_replica_lag",
            .gauge,
            help: "Log entries by which the replica's synced state lags behind the most advanced replica.",
            members.map { ([("member", $0.report.member)], .whole($0.lag)) }
        )
        exposition.add(
            "holdfast_replica_disk_reserve_ratio",
            .gauge,
            help: "The replica's reserve divided by its free disk space; appends are refused at 1.",
            members.compactMap { member in
                member.report.space.map {
                    ([("member", member.report.member)], .real(Double($0.reserveBytes) / Double(max(1, $0.freeBytes))))
                }
            }
        )
        exposition.add(
            "holdfast_replica_silent_seconds",
            .gauge,
            help: "For how long this node has seen no new report of the replica.",
            members.map { ([("member", $0.report.member)], .real(Double($0.silentMilliseconds) / 1000)) }
        )
        exposition.add(
            "holdfast_replica_clock_error_seconds",
            .gauge,
            help: "By how much the replica's wall clock is ahead of the median of all replicas; negative if behind.",
            members.compactMap { member in
                member.clockErrorMilliseconds.map { ([("member", member.report.member)], .real(Double($0) / 1000)) }
            }
        )
    }
}

extension Deliveries {
    /// Adds the metrics of failed sends; `queues` are the queues that this process delivers.
    fileprivate func add(to exposition: inout Exposition, _ queues: [QueueStatistics]) {
        let all = failuresByRegion(queues)
        exposition.add(
            MetricName.failedSends.rawValue,
            .counter,
            help: "Failed sends of this process, by reason.",
            all.flatMap { region, _, failed in
                Reason.allCases.map { reason in
                    ([("region", region.rawValue), ("reason", reason.rawValue)], .whole(failed[reason, default: 0]))
                }
            }
        )
        exposition.add(
            "holdfast_replay_refused_position",
            .gauge,
            help: "The first position of the append that the region refuses; 0 if there is none.",
            all.map { region, failure, _ in
                ([("region", region.rawValue)], .whole(failure?.refusedPosition ?? 0))
            }
        )
    }
}
