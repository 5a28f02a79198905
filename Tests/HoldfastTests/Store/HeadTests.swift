import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

@Suite("The head of a queue", .throttled) struct HeadTests {
    private let region: RegionID = "eu-west-1"
    private let start = Timestamp(milliseconds: 0)

    /// The ways in which an entry leaves the queue after failed sends.
    enum Leaving: CaseIterable {
        case acknowledged, dropped, expired, drained, parked
    }

    @Test(
        "the number of attempts belongs to the entry at the head, and does not pass to the next one",
        arguments: Leaving.allCases
    )
    func attempts(leaving: Leaving) async throws {
        let directory = try TemporaryDirectory()
        let store = try await bareStore(directory.appending("store"))
        let (region, start) = (region, start)
        _ = try await store.append(.known((1...5).map { write($0) }), to: [region], ifEpoch: nil, at: start)
        let later = Timestamp(milliseconds: 10_000)
        _ = try await store.append(.known((6...9).map { write($0) }), to: [region], ifEpoch: nil, at: later)
        let row = try await store.transact { (transaction) throws(HoldfastError) in
            let queue = try transaction.queue(region).row.number
            try transaction.setAttempts(3, at: 1, of: region, queue: queue)
            switch leaving {
            case .acknowledged: _ = try transaction.acknowledge(region, through: 2, now: later)
            case .drained: _ = try transaction.drain(region, max: 2, now: later)
            case .parked:
                _ = try transaction.park(
                    ParkedEntries(
                        queue: queue,
                        positions: 1...1,
                        cause: .attempts,
                        attempts: 3,
                        reason: ""
                    ),
                    of: region,
                    now: later
                )
            case .dropped: try transaction.setLimits([region: QueueLimits(entriesMax: 8, overflow: .dropOldest)])
            case .expired:
                try transaction.setLimits([region: QueueLimits(ageMaxMilliseconds: 100, overflow: .dropOldest)])
                _ = try transaction.expire(now: later)
            }
            return try transaction.queue(region).row
        }
        if leaving == .dropped {
            _ = try await store.append(.known([write(10), write(11)]), to: [region], ifEpoch: nil, at: later)
            let dropped = try #require(try await store.statistics().first { $0.region == region })
            #expect((dropped.headPosition, dropped.attempts) == (4, 0))
        } else {
            #expect(row.headPosition > 1)
            #expect(row.attempts == 0)
        }
        await store.close()
    }

    @Test("a replay skips two adjacent damaged blocks, and the record of each contains its bytes")
    func neighbours() async throws {
        let deployment = try await Deployment()
        for start in stride(from: 1 as UInt64, through: 1025, by: 256) {
            let value = start == 257 ? "four" : "v"
            let writes = (start..<(start + 256)).map { write($0, "key", value) }
            try await deployment.controller.append(writes, to: region)
        }
        await deployment.controller.close()
        let file = URL(fileURLWithPath: deployment.path + "/data.mdb")
        let whole = try Data(contentsOf: file)
        let damaged = try whole.flipped(4, at: 90, ofBlock: 257).flipped(4, at: 90, ofBlock: 513)
        try damaged.write(to: file)
        let controller = try await RegionFailoverController.open(
            at: deployment.path,
            options: Deployment.options,
            time: deployment.time
        )
        #expect(try await controller.drain(region, max: 300).entries.count == 300)
        let left = try #require(try await controller.statistics().first { $0.region == region })
        #expect((left.lost, left.rawBytes) == (512, 4 * 468))
        await controller.close()
        var rows: [LostRow] = []
        try StoreReader.open(deployment.path).ledger { item in
            rows.append(try item.row.get().row)
            return true
        }
        let bytes: [UInt64] = [1792, 1024]
        #expect(rows.map(\.rawBytes) == bytes)
        #expect(try StoreCheck.run(deployment.path, level: .full).isClean)
    }

    @Test("removing a region by force also records its dead letters as lost") func removed() async throws {
        let directory = try TemporaryDirectory()
        let path = directory.appending("store")
        let store = try await bareStore(path)
        let (region, start) = (region, start)
        _ = try await store.append(.known((1...9).map { write($0, "k", "vv") }), to: [region], ifEpoch: nil, at: start)
        try await store.transact { (transaction) throws(HoldfastError) in
            let queue = try transaction.queue(region).row.number
            func park(_ positions: ClosedRange<UInt64>) throws(HoldfastError) {
                _ = try transaction.park(
                    ParkedEntries(
                        queue: queue,
                        positions: positions,
                        cause: .key,
                        attempts: 0,
                        reason: ""
                    ),
                    of: region,
                    now: start
                )
            }
            try park(1...2)
            _ = try transaction.acknowledge(region, through: 3, now: start)
            try park(4...6)
            _ = try transaction.acknowledge(region, through: 7, now: start)
            try transaction.removeRegion(region, now: start)
        }
        await store.close()
        var rows: [(ClosedRange<UInt64>, LostRow)] = []
        try StoreReader.open(path).ledger { item in
            let (place, row) = try item.row.get()
            rows.append((place.first...place.last, row))
            return true
        }
        #expect(rows.map(\.0) == [1...2, 4...6, 8...9])
        #expect(rows.map(\.1.reason) == [.removed, .removed, .removed])
        #expect(rows.map(\.1.entries) == [2, 3, 2])
        #expect(rows.map(\.1.rawBytes) == [6, 9, 6])
    }
}
