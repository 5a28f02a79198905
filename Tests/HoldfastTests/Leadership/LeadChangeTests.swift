import Holdfast
import HoldfastTesting
import Logging
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("A change of the acting primary", .throttled) struct LeadChangeTests {
    private let region: RegionID = "eu-west-1"

    @Test("a forced failover reports the dead letters of the new acting primary") func deadLetters() async throws {
        let log = LogLines()
        let deployment = try await Deployment(options: log.options)
        let controller = deployment.controller
        try await controller.append([write(1)], to: region)
        try await controller.store.appendParked(write(2), to: "ap-northeast-1")
        try await controller.acknowledge(region, through: 1)
        #expect(
            try await controller.demoteAndPromote(controller.actingPrimary, to: "ap-northeast-1", force: true).pending
                .dead == 1
        )
        #expect(try await controller.switchover(to: region).pending == .empty)
        let lines = log.all.filter { $0.message.contains(" is now the primary") }
        #expect(lines.map(\.level) == [.warning, .notice])
        #expect(lines.map { $0.metadata["holdfast.deadLetters"] } == ["1", "0"])
        await controller.close()
    }

    @Test("the log has each change of the acting primary in one line, with the caller") func line() async throws {
        let log = LogLines()
        let deployment = try await Deployment(options: log.options)
        let controller = deployment.controller
        let old = controller.actingPrimary
        try await controller.append([write(1)], to: ["eu-west-1", "ap-northeast-1"])
        let new = try await controller.demoteAndPromote(old).promoted
        #expect(
            log.all.map(\.message).filter { $0.contains(" is now the primary") } == [
                "Region '\(new)' is now the primary, replacing '\(old)': epoch 2; missing writes: 1 queued, 0 dead letters; "
                    + "decided by a call. If '\(old)' has an outbox, that may hold more writes; its last known size is "
                    + "in that region's metric holdfast_queue_entries"
            ]
        )
        await controller.close()
    }
}
