#if Etcd
import Holdfast
import Platform
import TextFormats
import RaftApply

/// The metrics of a replica, in the text format of Prometheus.
extension NodeAPI {
    /// How long etcd may take to answer; otherwise, the metrics of the cluster are left out.
    private static let logMilliseconds: Int64 = 1000

    func metrics() async throws -> String {
        let look = await ClusterLook.take(log, atMost: Self.logMilliseconds)
        var exposition = Exposition()
        let view = try await controller.view(.local)
        view.add(to: &exposition, replica)
        let takesWrites = look == nil ? false : await writeFailure() == nil
        exposition.add(
            "holdfast_log_reachable",
            .gauge,
            help: "1 while etcd takes the writes of this replica.",
            [([], .whole(takesWrites ? 1 : 0))]
        )
        look?.add(to: &exposition)
        deliveries.add(to: &exposition, replica.isLeading ? view.queues : [])
        exposition.add(
            "holdfast_failovers_total",
            .counter,
            help: "Failovers through this replica, by reason.",
            Failovers.Reason.allCases.map { ([("reason", $0.rawValue)], .whole(failovers.count($0, of: replica))) }
        )
        return exposition.text
    }
}

extension ClusterLook {
    fileprivate func add(to exposition: inout Exposition) {
        exposition.add(
            "holdfast_leader",
            .gauge,
            help: "1 for the leading replica, 0 for the others.",
            members.map { ([("member", $0.report.member)], .whole($0.report.member == leader ? 1 : 0)) }
        )
        exposition.add(
            "holdfast_replica_lag",
            .gauge,
            help: "Log entries on disk behind the furthest replica.",
            members.map { ([("member", $0.report.member)], .whole($0.lag)) }
        )
        exposition.add(
            "holdfast_replica_silent_seconds",
            .gauge,
            help: "The age of the replica's report, compared with the newest one.",
            members.map { ([("member", $0.report.member)], .real(Double($0.silentMilliseconds) / 1000)) }
        )
    }
}

extension Deliveries {
    /// `queues`: The queues that this process sends.
    fileprivate func add(to exposition: inout Exposition, _ queues: [QueueStatistics]) {
        let all = all(queues)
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
            help: "The position of the write that the region refuses; 0 if there is none.",
            all.map { region, failure, _ in
                ([("region", region.rawValue)], .whole(failure?.refusedPosition ?? 0))
            }
        )
    }
}

extension ReplicaView {
    private static let growth = Lock(QueueGrowth())

    /// Adds the metrics that the replica knows without etcd.
    fileprivate func add(to exposition: inout Exposition, _ replica: Replica) {
        let now = replica.stateMachine.time
        let own: [(String, String, UInt64)] = [
            ("holdfast_replica_applied_index", "The index of the last applied log entry.", index),
            (
                "holdfast_replica_stopped", "1 if the replica has stopped; its log has the reason.",
                replica.stateMachine.failure == nil ? 0 : 1
            ),
            ("holdfast_replica_leading", "1 while the replica leads.", replica.isLeading ? 1 : 0),
            (
                "holdfast_replica_trim_failing", "1 while the leading replica cannot trim the log, so that it grows.",
                replica.trimFailure == nil ? 0 : 1
            ),
            (
                "holdfast_epoch", "The epoch, which grows by one with every change of the acting primary.",
                machine?.epoch ?? 0
            ),
            (
                "holdfast_automatic_failover", "1 if automatic failover is on.",
                machine?.configuration.automaticFailover == true ? 1 : 0
            ),
        ]
        for (name, help, value) in own { exposition.add(name, .gauge, help: help, [([], .whole(value))]) }
        // The metrics that do not need the table `lost`.
        let names: [MetricName] = [
            .acceptedWrites, .acknowledgedWrites, .drainedWrites, .queueEntries, .queueRawBytes, .queueStoredBytes,
            .queueOldestSeconds, .queueLimitRatio, .deadLetters, .needsResync, .paused,
        ]
        let statuses = machine?.statuses ?? []
        for name in [MetricName.regionState, .awaitsReadmission] {
            guard let (kind, help) = name.known else { continue }
            exposition.add(name.rawValue, kind, help: help, statuses.flatMap { $0.samples(name) })
        }
        exposition.add(
            "holdfast_acting_primary",
            .gauge,
            help: "1 for the acting primary, 0 for every other region.",
            statuses.map { ([("region", $0.region.rawValue)], .whole($0.role.isActingPrimary ? 1 : 0)) }
        )
        exposition.add(
            MetricName.queueGrowth.rawValue,
            .gauge,
            help: "How many entries the queue has more than a minute ago.",
            queues.map { queue in
                ([("region", queue.region.rawValue)], .whole(Self.growth.withLock { $0.note(queue, now: now) }))
            }
        )
        for name in names {
            guard let (kind, help) = name.known else { continue }
            let samples = queues.compactMap { queue in
                name.value(queue, discarded: 0, now: now).map { ([("region", queue.region.rawValue)], $0) }
            }
            exposition.add(name.rawValue, kind, help: help, samples)
        }
    }
}
#endif
