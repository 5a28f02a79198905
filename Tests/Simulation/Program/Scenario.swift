import CScheduler
import Holdfast
import RaftApply

/// One run: rounds of faults, each followed by their repair, and the checks of liveness and of the final state.
final class Scenario: @unchecked Sendable {
    /// The time within which service must be back: under one fault, and after all faults have healed.
    private static let (faultMilliseconds, healedMilliseconds): (Int64, Int64) = (30_000, 60_000)
    /// A healthy deployment takes no longer than this for a write or a delivery.
    private static let promptMilliseconds: Int64 = 5000
    /// Service counts as restored once it has lasted this long.
    private static let steadyMilliseconds: Int64 = 10_000

    private let plan: Plan
    private let cluster: Cluster
    private let workload: any Workload
    private let nemesis: Nemesis
    private let monitor: Monitor

    init(_ plan: Plan) throws {
        let regions: [RegionID] = ["us", "eu", "ap"]
        // These queues belong to clients that send no heartbeats, so they are never promoted.
        var passive = plan.workload != .database ? [PullConsumer.region, ExpiryCheck.region, Nemesis.bulkRegion] : []
        if plan.hasApplication { passive += KeyValueStore.regions }
        var configuration = FailoverConfiguration(local: "us", regions: regions + passive, automaticFailover: true)
        configuration.leaseMilliseconds = plan.leaseMilliseconds
        self.plan = plan
        cluster = try Cluster(plan, configuration)
        workload =
            switch plan.workload {
            case .queues: QueueWorkload(regions, cluster, plan)
            case .numbered: NumberedWorkload(regions, cluster)
            case .database: try DatabaseWorkload(regions, cluster)
            }
        cluster.regions = workload.regions
        if plan.hasApplication { cluster.application = KeyValueStore(cluster) }
        nemesis = Nemesis(cluster, victim: plan.victim)
        monitor = Monitor(cluster)
    }

    func run() async throws {
        report.note("\(plan)")
        for member in cluster.members { cluster.start(member) }
        let administrator = Client("administrator", of: cluster)
        _ = await administrator.retrying { [configuration = cluster.configuration] in
            try await $0.deployment.configure(configuration, limits: nil, force: false, ifEpoch: nil)
        }
        try await workload.start()
        if plan.hasTwin { cluster.application?.twin = try await TwinCluster(cluster.configuration) }
        if plan.hasLimits { try await cluster.application?.setLimits() }
        Task { await monitor.run() }
        await pause(cluster.configuration.suspectAfterMilliseconds)
        await expectRecovery()
        for _ in 0..<plan.rounds { try await playRound() }
        try await finish()
    }

    private func playRound() async throws {
        let chosen = (0..<(plan.overlap ?? choose([1, 1, 2, 3, 4]))).map { _ in choose(plan.faults) }
        let faults = chosen[0].replacesCluster ? [chosen[0]] : chosen.filter { !$0.replacesCluster }
        let (count, epoch) = (faults.count, monitor.epoch)
        var injections: [Injection] = []
        nemesis.beginRound()
        cluster.application?.start()
        for fault in faults {
            await pause(0...(injections.isEmpty ? 1000 : 15_000))
            injections.append(try nemesis.inject(fault))
        }
        if count == 1, let only = injections.first, !only.stopsService {
            if faults == [.cutRegion] { Task { await expectNoEarlyFailover(from: epoch) } }
            await expect("under one fault", within: Self.faultMilliseconds, watchesToEnd: true) {
                only.refusesWrites ? missingDelivery(except: nil) : missingService(except: only.unreachableRegion)
            }
        } else if faults == [.allDisksSlow] {
            let leader = cluster.members.first(where: \.isLeading)
            for _ in 0..<90 where await pause(500) && leader?.isLeading != true {
                report.fail("The leader has given way, although all disks are equally slow.")
            }
        } else {
            await pause(0...45_000)
        }
        await withDiscardingTaskGroup { group in
            for injection in injections {
                group.addTask {
                    await pause(0...(count == 1 ? 0 : 15_000))
                    await injection.heal()
                }
            }
        }
        report.note("All faults have healed.")
        await expectRecovery()
        cluster.excuses.endRound(lead: cluster.lead)
        if count == 1, !injections[0].mayChangePrimary, monitor.epoch != epoch {
            report.fail("A healthy primary has lost its role.")
        }
        await cluster.application?.stopAndCompare(afterRestore: faults.contains(where: \.undoesWrites))
    }

    /// A primary that has just been cut off has sent its last heartbeat at most one renewal of its lease ago.
    private func expectNoEarlyFailover(from epoch: UInt64) async {
        await pause(cluster.configuration.suspectAfterMilliseconds + plan.leaseMilliseconds / 2)
        if monitor.epoch != epoch {
            report.fail("The primary was replaced before it was suspect and its lease was over.")
        }
    }

    // MARK: Liveness

    /// Fails unless `trouble` returns nil from the deadline on.
    ///
    /// Without `watchesToEnd`, earlier service is enough.
    private func expect(_ when: String, within limit: Int64, watchesToEnd: Bool, _ trouble: () -> String?) async {
        let deadline = now + limit
        var goodSince = now
        while now - (watchesToEnd ? max(goodSince, deadline) : goodSince) < Self.steadyMilliseconds {
            await pause(500)
            guard let trouble = trouble() else { continue }
            if now > deadline { report.fail("No service \(when), after \(limit / 1000) s: \(trouble).") }
            goodSince = now
        }
    }

    private func expectRecovery() async {
        await expect("without faults", within: Self.healedMilliseconds, watchesToEnd: false) {
            missingService(except: nil) ?? monitor.unsettled ?? excessiveGrowth
        }
    }

    private func missingService(except unreachable: RegionID?) -> String? {
        // A full queue refuses the writes for all regions.
        let mayBeFull = unreachable != nil && plan.hasLimits
        if now - workload.lastWriteAt > Self.promptMilliseconds, !mayBeFull {
            return "the last write was acknowledged \((now - workload.lastWriteAt) / 1000) s ago"
        }
        return missingDelivery(except: unreachable)
    }

    private func missingDelivery(except unreachable: RegionID?) -> String? {
        for region in workload.regions where region.id != unreachable {
            guard let since = region.waitingSince, now - since > Self.promptMilliseconds else { continue }
            return "\(region.id) has been waiting for a write for \((now - since) / 1000) s"
        }
        return nil
    }

    /// The bounds do not depend on the length of the run, and the queues are short whenever this is checked.
    private var excessiveGrowth: String? {
        if cluster.logEntries > 4 * plan.logEntries { return "the log has \(cluster.logEntries) entries" }
        for member in cluster.members {
            let mebibytes = disk_used_bytes(member.directory) >> 20
            if mebibytes > 32 { return "the files of \(member.host.name) have \(mebibytes) MiB" }
        }
        return nil
    }

    // MARK: The final state

    private func finish() async throws {
        let timeout = Task {
            if await pause(Self.healedMilliseconds) { report.fail("No service without faults: a client still waits.") }
        }
        await workload.stop()
        await pause(2 * Self.promptMilliseconds)
        if let missing = missingDelivery(except: nil) { report.fail("Lost: \(missing).") }
        nemesis.restorer.checkEnd()
        try await compareReplicas()
        timeout.cancel()
        var stores: [String] = []
        for member in cluster.members {
            guard let path = member.controller?.target.store.path else { continue }
            _ = try await member.controller?.replica?.stateMachine.sync()
            let place = path.dropFirst(member.directory.count)
            try member.kill()
            stores.append(member.directory + place)
        }
        try workload.checkEnd(stores: stores)
    }

    private func compareReplicas() async throws {
        guard case .replicated(let controller) = cluster.members[0].controller else { return }
        let index = try await controller.checkDigest()
        var digests: Set<String?> = []
        for replica in cluster.members.compactMap(\.controller?.replica) {
            try await replica.wait(for: .index(index))
            digests.insert(try await replica.stateMachine.storedDigests()[index])
        }
        if digests.count > 1 || digests.contains(nil) { report.fail("The replicas differ at index \(index).") }
    }
}
