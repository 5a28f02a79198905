import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@Suite("Leases in a store", .timeout(minutes: 20), .throttled) struct LeaseTests {
    /// A deployment with leases of a second, on a clock that only the test moves.
    private func leased(automatic: Bool = false) async throws -> Deployment {
        let deployment = try await Deployment(
            ["us", "eu", "ap"],
            suspectAfterMilliseconds: automatic ? 2000 : 3_600_000,
            options: .small
        )
        var configuration = deployment.controller.configuration
        (configuration.leaseMilliseconds, configuration.automaticFailover) = (1000, automatic)
        try await deployment.controller.configure(configuration)
        return deployment
    }

    private func ask(_ deployment: Deployment, _ region: RegionID, process: UInt64 = 1, drained: UInt64? = nil)
        async throws -> Lease
    {
        try await deployment.controller.lease(LeaseRequest(region: region, process: process, drained: drained))
    }

    /// Begins a handover to eu, and returns once its driver waits for the leases.
    private func handOver(_ deployment: Deployment) async throws -> (
        task: Task<Promotion, any Error>, stages: Lock<[LeadProgress.Stage]>
    ) {
        let (controller, stages) = (deployment.controller, Lock<[LeadProgress.Stage]>([]))
        let task = Task<Promotion, any Error> {
            try await controller.switchover(to: "eu", withinMilliseconds: 3_000_000) { progress in
                stages.withLock { if $0.last != progress.stage { $0.append(progress.stage) } }
            }
        }
        try await until { stages.withLock { $0 == [.leases] } }
        return (task, stages)
    }

    @Test("a handover waits for the leases, for each process of the old primary, and for the target") func handover()
        async throws
    {
        let deployment = try await leased()
        let controller = deployment.controller
        var leads = controller.leads.makeAsyncIterator()
        #expect(await leads.next() == Lead(region: "us", epoch: 1))
        #expect(try await ask(deployment, "us").validMilliseconds == 1000)
        #expect(try await ask(deployment, "eu").validMilliseconds == 0)
        let (task, stages) = try await handOver(deployment)
        // The last writes of the old primary must reach the queues.
        try await controller.append(key: "k", value: "v", to: "eu")
        deployment.time.advance(milliseconds: 1250)
        for process in 1...2 as ClosedRange<UInt64> {
            let early = try await ask(deployment, "us", process: process, drained: 1)
            #expect(early.validMilliseconds == 0 && early.closing == 1 && !early.asksDrained)
            _ = try await ask(deployment, "us", process: process)
        }
        deployment.time.advance(milliseconds: 1)
        try await until { stages.withLock { $0.last == .oldPrimary } }
        #expect(try await ask(deployment, "us", process: 1, drained: 1).asksDrained)
        #expect(
            try await !ask(deployment, "eu", process: 2, drained: 1).asksDrained && controller.closing?.stage == .asking
        )
        #expect(try await !ask(deployment, "us", process: 2, drained: 1).asksDrained)
        try await until { stages.withLock { $0.last == .target } }
        #expect(controller.actingPrimary == "us")
        try await controller.acknowledge("eu", through: 1)
        #expect(try await task.value.closedMilliseconds == 1251)
        #expect(try await ask(deployment, "eu").validMilliseconds == 1000)
        #expect(await leads.next() == Lead(region: "eu", epoch: 2))
        await controller.close()
        #expect(await leads.next() == nil)
    }

    @Test(
        "a handover that is cancelled, late, or left by a crash is withdrawn",
        arguments: ["cancelled", "late", "crash"]
    )
    func withdrawn(cause: String) async throws {
        let deployment = try await leased()
        let task = try await handOver(deployment).task
        let copy = deployment.directory.appending("copy")
        try copyCrashed(deployment.path, to: copy)
        if cause == "late" {
            deployment.time.advance(milliseconds: 3_001_251)
            #expect(try await ask(deployment, "us").validMilliseconds == 1000)
        } else {
            task.cancel()
        }
        #expect(await code { try await task.value } == (cause == "late" ? .illegalTransition : .cancelled))
        let controller =
            cause == "crash"
            ? try await RegionFailoverController.open(at: copy, options: .small) : deployment.controller
        #expect(try await controller.lease(LeaseRequest(region: "us", process: 1)).validMilliseconds == 1000)
        #expect(controller.closing == nil && controller.epoch == 1)
        await controller.close()
        await deployment.controller.close()
    }

    @Test("a failover outlives its process, and the next one waits the full time again") func takenOver() async throws {
        let deployment = try await leased()
        let first = deployment.controller
        let task = Task { try await first.demoteAndPromote("us") }
        try await until { first.closing != nil }
        task.cancel()
        #expect(await code { try await task.value } == .outcomeUnknown)
        deployment.time.advance(milliseconds: 60_000)
        let controller = try await deployment.reopened()
        for step in [0, 2250] as [Int64] {
            deployment.time.advance(milliseconds: step)
            #expect(try await controller.tick().isEmpty && controller.closing?.number == 1)
        }
        deployment.time.advance(milliseconds: 1)
        #expect(try await controller.tick().map(\.name) == ["demoted", "promoted"])
        await controller.close()
    }

    @Test("a primary that is called off needs the number of its failover") func off() async throws {
        let deployment = try await leased()
        let controller = deployment.controller
        let handover = try await handOver(deployment).task
        #expect(await code { try await controller.demoteAndPromote("us", primaryIsOff: 1) } == .illegalTransition)
        let failover = Task { try await controller.demoteAndPromote("us", to: "ap") }
        #expect(await code { try await handover.value } == .illegalTransition)
        #expect(await code { try await controller.demoteAndPromote("us", primaryIsOff: 1) } == .illegalTransition)
        #expect(try await controller.demoteAndPromote("us", primaryIsOff: 2).promoted == "ap")
        #expect(try await failover.value.promoted == "ap")
        await controller.close()
    }

    @Test("an automatic failover waits a lease and a quarter, and ends if the primary returns") func automatic()
        async throws
    {
        let deployment = try await leased(automatic: true)
        let controller = deployment.controller
        for returns in [true, false] {
            deployment.time.advance(milliseconds: 2000)
            _ = try await ask(deployment, "eu")
            try await controller.tick()
            deployment.time.advance(milliseconds: 1250)
            #expect(try await ask(deployment, "eu").closing != nil)
            deployment.time.advance(milliseconds: 1)
            let lease = try await ask(deployment, returns ? "us" : "eu")
            #expect(lease.validMilliseconds == 1000 && lease.lead.epoch == (returns ? 1 : 2))
        }
        await controller.close()
    }

    @Test("a write begins only in the first half of a lease, counted from before the request") func half() async throws
    {
        let deployment = try await leased()
        let (controller, time, isCut) = (deployment.controller, deployment.time, Lock(false))
        let keeper = LeadKeeper(region: "us", time: time, logger: .silent) { request in
            guard !isCut.withLock({ $0 }) else { throw RegionUnavailable("cut") }
            isCut.withLock { $0 = true }
            time.advance(milliseconds: 300)
            return try await controller.lease(request)
        }
        #expect(await code { try await keeper.write { $0 } } == .notLeader)
        let running = Task { try await keeper.run() }
        #expect(try await keeper.write(waitMilliseconds: 3_600_000) { $0 } == 1)
        time.advance(milliseconds: 199)
        #expect(try await keeper.write { $0 } == 1)
        time.advance(milliseconds: 1)
        #expect(await code { try await keeper.write { $0 } } == .notLeader)
        running.cancel()
        try await running.value
        await controller.close()
    }

    @Test("a keeper can hold back a promoted region until its queue is delivered", arguments: [true, false])
    func backlog(waits: Bool) async throws {
        let deployment = try await Deployment(["us", "eu"], suspectAfterMilliseconds: 400, options: .small)
        let controller = deployment.controller
        try await controller.append(key: "k", value: "old", to: "eu")
        try await controller.demoteAndPromote("us", to: "eu")
        let keeper = LeadKeeper(controller, region: "eu", waitsForBacklog: waits)
        let running = Task { try await keeper.run() }
        if waits {
            try await until { keeper.lead != nil }
            #expect(await code { try await keeper.write { $0 } } == .notLeader)
            try await controller.acknowledge("eu", through: 1)
        }
        #expect(try await keeper.write(waitMilliseconds: 3_600_000) { $0 } == 2)
        running.cancel()
        try await running.value
        await controller.close()
    }

    @Test("a region that needs more than a second for each request gets a lease") func slow() async throws {
        let deployment = try await leased()
        let (controller, requests) = (deployment.controller, Lock(0))
        var configuration = controller.configuration
        configuration.leaseMilliseconds = 10_000
        try await controller.configure(configuration)
        let clock = ManualTime()
        let keeper = LeadKeeper(region: "us", time: clock, logger: .silent) { request in
            requests.withLock { $0 += 1 }
            try await clock.sleep(milliseconds: 1200)
            return try await controller.lease(request)
        }
        let running = Task { try await keeper.run() }
        try await until {
            keeper.lead != nil || requests.withLock { $0 > 5 }
        } step: {
            // One sleeper is the request, and the other one is its timeout.
            if clock.sleepers == 2 { clock.advanceToNextSleeper() }
        }
        #expect(try await keeper.write { $0 } == 1)
        running.cancel()
        try await running.value
        await controller.close()
    }

    @Test("a keeper confirms only while no write runs and its outbox is empty") func drained() async throws {
        let deployment = try await leased()
        let (controller, time, isEmpty, asked) = (deployment.controller, deployment.time, Lock(true), Lock(0))
        let keeper = LeadKeeper(region: "us", time: time, logger: .silent) { request in
            let answer = try await controller.lease(request)
            if answer.asksDrained { asked.withLock { $0 += 1 } }
            return answer
        } isDrained: {
            isEmpty.withLock { $0 }
        }
        /// Lets the keeper be asked three more times.
        func letAsk() async throws {
            let before = asked.withLock { $0 }
            try await until {
                asked.withLock { $0 > before + 2 } || controller.epoch > 1
            } step: {
                if time.sleepers > 0 { time.advance(milliseconds: 1) }
            }
        }
        let running = Task { try await keeper.run() }
        let task = try await keeper.write(waitMilliseconds: 3_600_000) { _ in
            let (task, stages) = try await handOver(deployment)
            time.advance(milliseconds: 1251)
            try await until { stages.withLock { $0.last == .oldPrimary } }
            try await letAsk()
            isEmpty.withLock { $0 = false }
            return task
        }
        try await letAsk()
        #expect(controller.closing?.stage == .asking)
        isEmpty.withLock { $0 = true }
        try await until {
            controller.epoch == 2
        } step: {
            if controller.closing?.stage == .asking { time.advance(milliseconds: 1) }
        }
        #expect(try await task.value.promoted == "eu")
        running.cancel()
        await controller.close()
    }

    @Test("the feature bit is set only while leases count, and copies keep the leases") func stored() async throws {
        let deployment = try await Deployment(["us", "eu"], options: .small)
        let (controller, path) = (deployment.controller, deployment.path)
        func hasLeases(_ path: String) throws -> [Bool] {
            #expect(try StoreCheck.run(path, level: .quick).isClean)
            return try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
                [view.superblock.hasLeases, try view.machineRows()[MachineRows.leasesKey] != nil]
            }
        }
        _ = try await ask(deployment, "eu")
        #expect(try hasLeases(path) == [false, false])
        _ = try await ask(deployment, "us")
        #expect(try hasLeases(path) == [true, true])
        var configuration = controller.configuration
        configuration.leaseMilliseconds = 50
        try await controller.configure(configuration)
        #expect(try hasLeases(path) == [true, true])
        let (copy, recovered) = (deployment.directory.appending("copy"), deployment.directory.appending("recovered"))
        try copyCrashed(path, to: copy)
        _ = try StoreRecover.run(copy, to: recovered, now: controller.now)
        #expect(try hasLeases(recovered) == [true, true] && StoreCheck.run(recovered, level: .full).isClean)
        configuration.leaseMilliseconds = nil
        try await controller.configure(configuration)
        let failover = Task { try await controller.demoteAndPromote("us") }
        try await until { controller.closing != nil }
        #expect(try hasLeases(path) == [true, true])
        try await controller.demoteAndPromote("us", primaryIsOff: 1)
        _ = try await failover.value
        #expect(try hasLeases(path) == [false, true])
        await controller.close()
    }
}
