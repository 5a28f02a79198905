import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

@Suite("A test whose clock stands still", .throttled) struct StoppedClockTests {
    private let eu: RegionID = "eu-west-1"

    @Test("a polling loop is a sleeper only for a test that keeps waiting for one") func sleepers() async throws {
        let time = ManualTime()
        async let polling: Void = time.polling.sleep(milliseconds: 3_600_000)
        try await until {
            time.sleepers == 1
        } step: {
            try await Task.sleep(for: .milliseconds(10))
        }
        // A task that really depends on the clock hides the loop again, even though the loop's sleep ends first.
        let call = Task.immediate { try await time.sleep(milliseconds: 7_200_000) }
        #expect(time.sleepers == 1)
        #expect(time.advanceToNextSleeper() == 7_200_000)
        call.cancel()
        try await polling
    }

    @Test("advancing to the next sleeper drives a polling loop if nothing else sleeps") func drivesPolling()
        async throws
    {
        let time = ManualTime()
        for _ in 0..<100 {
            let loop = PollingTime.$isPolling.withValue(true) {
                Task.immediate { try await time.sleep(milliseconds: 500) }
            }
            #expect(time.advanceToNextSleeper() == 500)
            loop.cancel()
        }
        #expect(time.advanceToNextSleeper() == nil)
    }

    @Test("a switchover gives up, but no lease expires", arguments: [true, false])
    func switchover(isLagging: Bool) async throws {
        let deployment = try await Deployment()
        let (controller, time) = (deployment.controller, deployment.time)
        var configuration = controller.configuration
        configuration.leaseMilliseconds = 1000
        try await controller.configure(configuration)
        if isLagging { try await controller.append([write(1)], to: eu) }
        time.advance(milliseconds: 3000)
        let reports = Lock<[Int64]>([])
        let failure = await code {
            try await controller.switchover(to: eu, withinMilliseconds: 20) { progress in
                guard progress.stage == .leases else { return }
                reports.withLock { $0.append(progress.leaseMilliseconds) }
                // The second report comes after a second of real time. The old primary then never confirms.
                if reports.withLock({ $0.count }) == 2 { time.advance(milliseconds: 1251) }
            }
        }
        #expect(failure == (isLagging ? .replayPending : .illegalTransition))
        #expect(reports.withLock { $0 } == (isLagging ? [] : [1250, 1250]))
        #expect(controller.epoch == 1 && controller.closing == nil)
        await controller.close()
    }

    @Test("a long poll and a wait for a lease time out") func timeouts() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        #expect(try await LocalQueues(controller).lead(after: 1, within: 20).epoch == 1)
        let service = RegionService(controller, sinks: [:], outbox: nil)
        #expect(await code { try await service.write(waitMilliseconds: 20) { _ in } } == .notLeader)
        await controller.close()
    }
}
