import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore

@Suite("A store that is restored or copied", .throttled) struct RestoreTests {
    private let directory: TemporaryDirectory
    private let original: String

    /// Leaves a closed store with two queued writes of an outbox.
    init() async throws {
        directory = try TemporaryDirectory()
        original = directory.appending("original")
        let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu"])
        let controller = try await RegionFailoverController.create(
            at: original,
            configuration: configuration,
            options: .small
        )
        try await Self.relay(1...2, madeAt: 1000, to: controller)
        await controller.close()
    }

    private static func relay(
        _ sequences: ClosedRange<UInt64>,
        incarnation: UInt64 = 1,
        madeAt time: Int64,
        to controller: RegionFailoverController
    ) async throws {
        let writes = sequences.map { sequence in
            var write = OutstandingWrite(
                origin: "us",
                incarnation: incarnation,
                sequence: sequence,
                key: "k",
                value: "v"
            )
            write.timestamp = Timestamp(milliseconds: time)
            return write
        }
        try await LocalQueues(controller).append(fromOutbox: writes, to: ["eu"], commutes: false)
    }

    private func restore(epochSeen: UInt64? = nil, mayLackWrites: Bool = true) async throws -> RegionFailoverController
    {
        let (identity, path) = (StoreID.random(), directory.appending(UUID().uuidString))
        _ = try StoreBackup.restore(
            original,
            to: path,
            as: identity,
            epochSeen: epochSeen,
            mayLackWrites: mayLackWrites
        )
        #expect(try StoreCheck.run(path, level: .deep).isClean)
        return try await RegionFailoverController.open(at: path, options: .small)
    }

    @Test("only the backup's own epoch, or a move, keeps the primary", arguments: [nil, 1, 2] as [UInt64?])
    func primary(epochSeen: UInt64?) async throws {
        let controller = try await restore(epochSeen: epochSeen)
        let lease = try await controller.lease(LeaseRequest(region: "us", process: 1))
        #expect((lease.validMilliseconds > 0) == (epochSeen == 1))
        #expect((epochSeen ?? 1 << 40) + 1..<1 << 53 ~= controller.epoch)
        #expect(try await controller.statistics().filter(\.needsResync).count == (epochSeen == 1 ? 1 : 2))
        await controller.close()
    }

    @Test("a move keeps the epoch and the positions, and marks nothing") func move() async throws {
        let controller = try await restore(mayLackWrites: false)
        try await Self.relay(3...3, madeAt: .max, to: controller)
        #expect(controller.epoch == 1)
        #expect(try await controller.statistics().allSatisfy { !$0.needsResync && $0.headPosition == 1 })
        await controller.close()
    }

    @Test("a late acknowledgement removes nothing, and the mark stays until the restored entries have left")
    func positions() async throws {
        let controller = try await restore(epochSeen: 1)
        #expect(try await controller.acknowledge("eu", through: 1_000_000).acknowledged == 0)
        #expect(await code { try await controller.clearResync("eu") } == .replayPending)
        #expect(try await controller.drain("eu", max: 10).entries.count == 2)
        #expect(try await controller.clearResync("eu").count == 1)
        await controller.close()
    }

    @Test("an outbox must renumber the writes that it makes after the restore, but no earlier ones") func outbox()
        async throws
    {
        let controller = try await restore(epochSeen: 1)
        let later = SystemTime().wallMilliseconds + 3_600_000
        try await Self.relay(3...3, madeAt: 2000, to: controller)
        for incarnation in [1, 7] as [UInt64] {
            let error = await #expect(throws: HoldfastError.self) {
                try await Self.relay(4...4, incarnation: incarnation, madeAt: later, to: controller)
            }
            #expect(error?.field == HoldfastError.outboxField)
        }
        try await Self.relay(1...1, incarnation: UInt64(later), madeAt: later, to: controller)
        await controller.close()
    }

    @Test("copies of a store assign other origins, and each keeps its own") func origins() async throws {
        let copy = directory.appending("copy")
        try FileManager.default.copyItem(atPath: original, toPath: copy)
        var origins: [RegionID?] = []
        for path in [original, copy, original] {
            let controller = try await RegionFailoverController.open(at: path, options: .small)
            try await controller.append(key: "k", value: "v", to: "eu")
            origins.append(try await controller.drain("eu", max: 10).entries.last?.write.origin)
            await controller.close()
        }
        #expect(origins[0] != origins[1] && origins[0] == origins[2])
    }

    @Test("the fingerprints of delivered writes outlast a restart and a restore") func fingerprints() async throws {
        let controller = try await restore(epochSeen: 1)
        _ = try await controller.drain("eu", max: 10)
        let other = OutstandingWrite(origin: "us", incarnation: 1, sequence: 2, key: "k", value: "other")
        #expect(await code { try await controller.append([other], to: "eu") } == .identityConflict)
        await controller.close()
    }
}
