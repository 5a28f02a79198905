import Holdfast
import HoldfastTesting
import ReplayStore
import TestSupport
import Testing

@Suite("An epoch", .throttled) struct EpochTests {
    @Test("an append of the old epoch is never accepted after a concurrent promotion") func fencing() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        for epoch in 1...40 as ClosedRange<UInt64> {
            let target: RegionID = epoch % 2 == 1 ? "eu-west-1" : "us-east-1"
            async let promotion = controller.switchover(to: target, ifEpoch: epoch)
            async let refused = code { try await controller.append([write(epoch)], to: target, ifEpoch: epoch) }
            let outcome = (try? await promotion, await refused)
            if outcome.0 == nil {
                // The append came first, so the target had not received everything.
                #expect(outcome.1 == nil)
                _ = try await controller.drain(target)
                try await controller.switchover(to: target, ifEpoch: epoch)
            } else if outcome.1 == nil {
                Issue.record("epoch \(epoch): an append of the old epoch was accepted behind the promotion")
            }
        }
    }
}
