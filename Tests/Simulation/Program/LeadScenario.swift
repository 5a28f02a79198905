import Holdfast

/// One run without a configured lease duration, in which regions are added, marked and given dead letters.
///
/// ``LeadWorkload`` checks that only a complete region becomes the primary, and that it writes only after its
/// predecessor has stopped and its backlog has arrived. This scenario causes the changes of primary, never with
/// `force`, and checks that some region writes again whenever a complete one can reach the controller.
final class LeadScenario: @unchecked Sendable {
    private typealias Service = LeadWorkload.Service

    /// The time within which a region must write again, in milliseconds.
    private static let recoveryMilliseconds: Int64 = 60_000

    private let plan: Plan
    private let cluster: Cluster
    private let workload: LeadWorkload
    private let nemesis: Nemesis
    private let monitor: Monitor
    private let administrator: Client
    private var unusedNames: [RegionID] = ["sa", "af"]
    /// The regions that may lack writes until the end of this round.
    private var incomplete: Set<RegionID> = []

    init(_ plan: Plan) throws {
        let regions: [RegionID] = choose([["us", "eu"], ["us", "eu", "ap"]])
        self.plan = plan
        cluster = try Cluster(plan, FailoverConfiguration(local: "us", regions: regions, automaticFailover: .random()))
        workload = LeadWorkload(cluster)
        nemesis = Nemesis(cluster, victim: plan.victim)
        monitor = Monitor(cluster)
        administrator = Client("administrator", of: cluster)
    }

    func run() async throws {
        let failover = cluster.configuration.automaticFailover ? "automatic" : "manual"
        report.note("\(plan.setup), \(plan.members) members, incomplete regions, \(failover) failover")
        for member in cluster.members { cluster.start(member) }
        _ = await administrator.retrying { [configuration = cluster.configuration] in
            try await $0.deployment.configure(configuration, limits: nil, force: false, ifEpoch: nil)
        }
        for region in cluster.configuration.regions { workload.start(region) }
        Task { await monitor.run() }
        await expectWrite("at the start")
        for _ in 0..<plan.rounds {
            try await changePrimaryUnderFaults()
            await expectWrite("after all faults have healed")
            await losePrimary()
            await expectWrite("after the primary has returned")
            await repairRegions()
            cluster.excuses.endRound(lead: cluster.lead)
        }
    }

    // MARK: Changes of primary

    private func changePrimaryUnderFaults() async throws {
        for service in workload.services { service.delayMilliseconds = choose([0, 0, 500, 4000]) }
        let damage = (0..<choose([1, 1, 2])).map { _ in Task { await makeRegionIncomplete() } }
        // A restore loses confirmed writes on purpose, and leases need clocks with similar rates.
        let possible = plan.faults.filter { !$0.restores && !$0.breaksLeases }
        let others = possible.shuffled().prefix(plan.overlap ?? choose([0, 0, 1, 2]))
        let faults = (others + [choose([.manualFailover, .manualFailover, .switchover])]).shuffled()
        var injections: [Injection] = []
        nemesis.beginRound()
        for fault in faults {
            await pause(0...4000)
            injections.append(try nemesis.inject(fault))
        }
        await pause(0...8000)
        requestPromotion(of: choose(workload.services).id)
        await pause(0...20_000)
        for injection in injections { await injection.heal() }
        for service in workload.services { service.delayMilliseconds = 0 }
        await expect("the administrator still waits") { for task in damage { await task.value } }
        for service in workload.services { service.acceptAllWrites() }
        // A late copy of a request could mark a region again after its repair. It passes two links, of 20 s each.
        if faults.contains(.unreliableNetwork) { await pause(40_000) }
        report.note("All faults have healed.")
    }

    /// Cuts the primary off, and expects another region to write if any is complete.
    private func losePrimary() async {
        guard let primary = workload.lastWrite?.service else { return }
        report.note("\(primary.id) is cut off, and \(incomplete.sorted()) may be incomplete.")
        let host = primary.client.endpoint.host
        let repairs = cluster.members.flatMap { [$0.host.cutLink(to: host), host.cutLink(to: $0.host)] }
        let requests = Task {
            while !cluster.configuration.automaticFailover, await pause(1000) {
                _ = try? await administrator.call(timeoutMilliseconds: 10_000) {
                    try await $0.deployment.demoteAndPromote(primary.id, ifEpoch: nil)
                }
            }
        }
        if workload.services.contains(where: { $0 !== primary && !incomplete.contains($0.id) }) {
            await expectWrite("although a complete one can reach the controller")
        } else {
            report.count(.noCompleteSuccessor)
            await pause(2 * cluster.configuration.suspectAfterMilliseconds)
        }
        requests.cancel()
        for repair in repairs { repair() }
    }

    /// Requests a switchover or a failover to a region, which the controller may refuse.
    private func requestPromotion(of region: RegionID) {
        let isPlanned = Bool.random()
        report.note("An operator requests a \(isPlanned ? "switchover" : "failover") to \(region).")
        Task {
            try await Client("operator", of: cluster).call(timeoutMilliseconds: 60_000) { controller in
                if isPlanned { return try await controller.deployment.switchover(to: region, ifEpoch: nil) }
                let primary = try await controller.target.linearizableMachine().actingPrimary
                return try await controller.deployment.demoteAndPromote(primary, to: region, ifEpoch: nil)
            }
        }
    }

    // MARK: Incomplete regions

    private func makeRegionIncomplete() async {
        await pause(0...4000)
        switch Int.random(in: 0..<5) {
        case 0 where !unusedNames.isEmpty: await add(unusedNames.removeLast())
        case 0, 1: await mark(choose(workload.services))
        default: await causeDeadLetters(in: choose(workload.services))
        }
    }

    /// Adds an empty region as the first in the order of preference.
    private func add(_ region: RegionID) async {
        report.note("\(region) is added.")
        incomplete.insert(region)
        await administrator.retrying { controller in
            var new = try await controller.target.linearizableMachine().configuration
            guard !new.regions.contains(region) else { return }
            let context = FailoverCommand.Context(ifRegions: new.regions)
            new.regions.insert(region, at: 0)
            try await controller.target.perform(.configure(new, limits: nil, force: false, ifEpoch: nil), if: context)
        }
        workload.start(region)
        report.count(.addedRegion)
    }

    /// Marks a region, and then erases its database unless it is the primary.
    ///
    /// In the other order, the controller could promote the region before anybody has told it of the loss.
    private func mark(_ service: Service) async {
        report.note("\(service.id) is marked.")
        incomplete.insert(service.id)
        _ = await administrator.retrying { try await $0.deployment.markResync(service.id) }
        let primary = await administrator.retrying { try await $0.target.linearizableMachine().actingPrimary }
        guard primary != service.id else { return }
        service.erase()
        report.count(.markedRegion)
    }

    private func causeDeadLetters(in service: Service) async {
        report.note("\(service.id) rejects a write.")
        incomplete.insert(service.id)
        let settings = ReplaySettings(attemptsMax: choose([1, 3, 5]), exhaustion: choose([.park, .parkKey]))
        _ = await administrator.retrying {
            try await $0.target.perform(.setReplaySettings(service.id, settings), adding: [])
        }
        service.rejectOneWrite()
    }

    /// Follows the advice of the refusals, and tries to promote a region before its retried writes have arrived.
    private func repairRegions() async {
        report.note("\(incomplete.sorted()) are repaired.")
        await expect("the regions do not recover") {
            while true {
                await pause(1000)
                let rows = await administrator.retrying { controller in
                    _ = try await controller.target.linearizableMachine()
                    return try await controller.target.health().regions
                }
                let damaged = rows.filter { $0.needsResync || $0.deadLetters > 0 }
                for row in damaged { await repair(row) }
                guard let repaired = damaged.randomElement() else { break }
                if Bool.random() { requestPromotion(of: repaired.region) }
            }
            for service in workload.services { service.delayMilliseconds = 0 }
            let start = now
            while monitor.unsettled != nil || workload.services.contains(where: { $0.waitingSince ?? .max <= start }) {
                await pause(500)
            }
        }
        incomplete = []
        await expectWrite("after the repair")
    }

    private func repair(_ row: Health.Region) async {
        guard let service = workload.services.first(where: { $0.id == row.region }) else { return }
        if row.deadLetters > 0 {
            report.count(.retriedDeadLetters)
            service.delayMilliseconds = choose([0, 4000])
            _ = await administrator.retrying {
                try await $0.target.perform(.retryDead(row.region, .all, below: .max), adding: [])
            }
        }
        if row.needsResync {
            service.data.formUnion(workload.lastWrite?.service.data ?? [])
            _ = await administrator.retrying { try await $0.deployment.clearResync(row.region) }
        }
    }

    // MARK: Liveness

    /// Waits until a write that begins after this call has been confirmed.
    private func expectWrite(_ when: String) async {
        let start = now
        await expect("no region writes \(when)") { while workload.lastWrite?.began ?? -1 <= start { await pause(200) } }
    }

    /// Fails with `trouble` unless `wait` returns in time.
    private func expect(_ trouble: String, _ wait: () async -> Void) async {
        let timeout = Task {
            guard await pause(Self.recoveryMilliseconds) else { return }
            let health = try? await cluster.members.first(where: \.isLeading)?.controller?.target.health()
            report.fail("No service: \(trouble). The health is: \(health?.description ?? "unknown")")
        }
        await wait()
        timeout.cancel()
    }
}
