import Holdfast

/// One run in which the primary and some secondaries lose their way to the controller, which can still probe them.
///
/// Only a region that requests leases may be promoted. If there is none, the primary stays, and the health says why.
final class SuccessorScenario: @unchecked Sendable {
    private static let regions: [RegionID] = ["us", "eu", "ap"]

    private let plan: Plan
    private let cluster: Cluster
    private var cutOff: Set<RegionID> = []

    init(_ plan: Plan) throws {
        var configuration = FailoverConfiguration(local: "us", regions: Self.regions, automaticFailover: true)
        configuration.leaseMilliseconds = choose([1000, 3000, 12_000])
        configuration.suspectAfterMilliseconds = choose([5000, 15_000])
        self.plan = plan
        cluster = try Cluster(plan, configuration)
        for region in Self.regions { cluster.otherTargets[region] = FlakyBalancer() }
    }

    func run() async throws {
        report.note("\(plan.setup), \(plan.members) members, the choice of a successor")
        for member in cluster.members { cluster.start(member) }
        _ = await Client("administrator", of: cluster).retrying { [configuration = cluster.configuration] in
            try await $0.deployment.configure(configuration, limits: nil, force: false, ifEpoch: nil)
        }
        for region in Self.regions {
            // Each client stays with one member, which need not be the leader.
            let client = Client(region.rawValue, of: cluster)
            let keeper = LeadKeeper(region: region, logger: report.logger(for: client.endpoint)) { [self] request in
                guard !cutOff.contains(region) else { throw Network.noResponse }
                if Int.random(in: 0..<200) == 0 { client.moveOn() }
                return try await client.call { try await $0.deployment.lease(request) }
            }
            Task { try await keeper.run() }
        }
        for _ in 0..<2 * plan.rounds { try await playRound() }
    }

    private func playRound() async throws {
        let (suspectAfter, lease) = (
            cluster.configuration.suspectAfterMilliseconds, cluster.configuration.leaseMilliseconds
        )
        await pause(20_000...25_000)
        guard let before = target?.machine else { report.fail("There is no leader.") }
        cutOff = Set(Self.regions.filter { $0 == before.actingPrimary || .random() })
        report.note("\(cutOff.sorted()) cannot reach the controller; \(before.actingPrimary) is the primary.")
        // This is long enough for a second wait for the leases, and for a second failover.
        await pause(3 * suspectAfter + 5 * (lease ?? 0))
        guard let health = try await target?.health() else { report.fail("There is no leader.") }
        if cutOff.count == Self.regions.count {
            if health.epoch != before.epoch { report.fail("A region was promoted that requests no lease.") }
            if !health.description.contains("no heartbeats or lease requests") {
                report.fail("The health hides the cause: \(health)")
            }
            report.count(.noSuccessor)
        } else if health.epoch != before.epoch + 1 || cutOff.contains(health.actingPrimary) {
            report.fail("One failover to a region that requests leases was due after epoch \(before.epoch): \(health)")
        }
        cutOff = []
    }

    private var target: (any ControlTarget)? { cluster.members.first(where: \.isLeading)?.controller?.target }
}
