import Foundation
import Holdfast
import TestSupport
import Testing

@Suite("Writes whose identity a queue has had", .throttled) struct RepeatedWriteTests {
    private let region: RegionID = "eu-west-1"

    @Test("a repeated write is a duplicate while it is queued, even with more gaps than are remembered")
    func gaps() async throws {
        let deployment = try await Deployment()
        let controller = deployment.controller
        let writes = (1...70_000 as ClosedRange<UInt64>).map { write(2 * $0) }
        try await controller.append(Array(writes[..<65_000]), to: region)
        try await controller.append(Array(writes[65_000...]), to: region)
        let again = try await deployment.reopened()
        for start in stride(from: 0, to: writes.count, by: 10_000) {
            let part = Array(writes[start..<(start + 10_000)])
            #expect(try await again.append(part, to: region).duplicates.count == 10_000)
        }
        #expect(try await again.append([writes[0]], to: region).duplicates == [0])
        #expect(await code { try await again.append([write(2, "other")], to: region) } == .identityConflict)
        // The queue cannot know whether a write below the floor has left or never came.
        try await again.acknowledge(region, through: 1)
        #expect(await code { try await again.append([writes[0]], to: region) } == .identityBelowFloor)
        #expect(await code { try await again.append([write(3)], to: region) } == .identityBelowFloor)
        #expect(try await again.append([writes[1]], to: region).duplicates == [0])
        #expect(try await again.pendingCount(for: region) == 69_999)
        await again.close()
    }

    @Test("a write in a damaged block still counts as a duplicate, and others are still compared")
    func damage() async throws {
        let deployment = try await Deployment()
        for start in stride(from: 1 as UInt64, through: 1025, by: 256) {
            try await deployment.controller.append((start..<(start + 256)).map { write($0, "key") }, to: region)
        }
        await deployment.controller.close()
        let file = URL(fileURLWithPath: deployment.path + "/data.mdb")
        try Data(contentsOf: file).flipped(16, at: 90, ofBlock: 257).write(to: file)
        let controller = try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: deployment.time
        )
        let all = (1...1280 as ClosedRange<UInt64>).map { write($0, "key") }
        #expect(try await controller.append(all, to: region).duplicates.count == 1280)
        #expect(try await controller.append([write(300, "key")], to: region).duplicates == [0])
        let other = write(600, "other")
        #expect(
            await code { try await controller.append([write(1281, "key"), other], to: region) } == .identityConflict
        )
        #expect(try await controller.append([write(1281, "key")], to: region).accepted == 1)
        await controller.close()
    }
}
