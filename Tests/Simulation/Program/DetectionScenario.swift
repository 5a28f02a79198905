import Holdfast

/// One run in which a ``FlakyBalancer`` alternates between responses and failures, and the members have no faults.
///
/// It checks two properties of the failure detector. A region that has stopped responding is suspect by its deadline,
/// and one that responds again a tenth of `suspectAfter` before that deadline never is.
final class DetectionScenario: @unchecked Sendable {
    private static let region: RegionID = "eu"

    private let plan: Plan
    private let suspectAfter: Int64 = choose([3000, 6000, 15_000, 15_000, 40_000])
    private let cluster: Cluster
    private let balancer = FlakyBalancer()
    /// The number of writes that are appended in each second.
    private var writes = 0

    init(_ plan: Plan) throws {
        var configuration = FailoverConfiguration(local: "us", regions: ["us", Self.region])
        configuration.suspectAfterMilliseconds = suspectAfter
        self.plan = plan
        cluster = try Cluster(plan, configuration)
        cluster.otherTargets[Self.region] = balancer
    }

    func run() async throws {
        report.note("\(plan.setup), \(plan.members) members, failure detection after \(suspectAfter) ms")
        for member in cluster.members { cluster.start(member) }
        let client = Client("writer", of: cluster)
        _ = await client.retrying { [configuration = cluster.configuration] in
            try await $0.deployment.configure(configuration, limits: nil, force: false, ifEpoch: nil)
        }
        Task {
            while await pause(1000) {
                let new = Array(repeating: NewWrite.put("key", "value"), count: writes)
                if !new.isEmpty { await client.retrying { try await $0.append(new: new, to: [Self.region]) } }
            }
        }
        // Silence counts only from the failure detector's first round on, which follows the configuration within a second.
        await pause(1000 + suspectAfter / 8)
        await awaitRecovery(within: 60_000)
        for _ in 0..<4 * plan.rounds { await playRound() }
    }

    private func playRound() async {
        writes = choose([0, 1, 1, 100])
        balancer.limitedPercent = choose([0, 0, 50, 95, 100])
        balancer.delay = choose([0, 0, 1000, 20_000, 60_000])
        await expectNoSuspicion(until: now + .random(in: 0...suspectAfter))
        balancer.failures = Array(FlakyBalancer.Failure.allCases.shuffled().prefix(choose([1, 1, 2, 5])))
        let deadline = balancer.respondedAt + suspectAfter
        report.note("\(writes) writes a second, Retry-After of \(balancer.delay) ms, failing with \(balancer.failures)")
        if choose([true, false, false]) {
            await expectSuspicion(by: deadline)
            let asked = balancer.failures.contains(.unavailableWithDelay) ? balancer.delay : 0
            balancer.failures = []
            // A suspect region is not probed during its Retry-After. Two responses then make it healthy.
            await awaitRecovery(within: asked + suspectAfter + 1000)
        } else {
            await expectNoSuspicion(
                until: deadline - choose([suspectAfter / 10, .random(in: suspectAfter / 10...suspectAfter)])
            )
            balancer.failures = []
            report.count(.returnBeforeDeadline)
            // Between two of its rounds, the detector could miss a late response.
            await expectNoSuspicion(until: deadline)
            if balancer.respondedAt + suspectAfter <= deadline { report.fail("The region was not asked in time.") }
        }
    }

    private func expectNoSuspicion(until end: Int64) async {
        while now < end {
            await pause(min(50, end - now))
            if state != .healthy { report.fail("A region that has responded in time is suspect.") }
        }
    }

    private func expectSuspicion(by deadline: Int64) async {
        // A replica decides in rounds, and its decision passes through the log.
        await pause(deadline - now + (plan.setup == .local ? 50 : suspectAfter / 8))
        for _ in 0..<20 {
            if state != .suspect { report.fail("A region is not suspect \(now - deadline) ms after its deadline.") }
            await pause(suspectAfter / 20)
        }
        report.count(.silentRegion)
    }

    private func awaitRecovery(within milliseconds: Int64) async {
        let began = now
        while state != .healthy || balancer.respondedAt <= began {
            if now - began > milliseconds { report.fail("A region that responds has not become healthy.") }
            await pause(50)
        }
    }

    private var state: RegionState? {
        let machine = cluster.members.first(where: \.isLeading)?.controller?.target.machine
        return try? machine?.status(of: Self.region).state
    }
}
