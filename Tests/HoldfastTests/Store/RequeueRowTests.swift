import Holdfast
import HoldfastTesting
import RegionFailover
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("The record of requeued entries", .throttled) struct RequeueRowTests {
    private func rowCount(_ controller: RegionFailoverController) async throws -> Int {
        try await controller.store.read { (view) throws(HoldfastError) in
            try view.requeueLog().rows.count { $0.key.starts(with: RequeueRow.keyPrefix) }
        }
    }

    @Test("every retried entry keeps its first position, and the rows leave with the last entry or dead letter")
    func growsAndShrinks() async throws {
        let directory = try TemporaryDirectory()
        let controller = try await RegionFailoverController.create(
            at: directory.appending("store"),
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: .testing()
        )
        let writes = (1...5000 as ClosedRange<UInt64>).map {
            OutstandingWrite(origin: "us", incarnation: 1, sequence: $0, key: "\($0)", value: "")
        }
        try await controller.append(writes, to: "eu")
        let queue = try await controller.store.statistics(of: "eu").queue
        let parked = Array(stride(from: 2, through: 5000 as UInt64, by: 2))
        for start in stride(from: 0, to: parked.count, by: RemovalStep.rangesMax) {
            let part = Array(parked[start...].prefix(RemovalStep.rangesMax))
            _ = try await controller.commit(.remove(.park, part, of: "eu", queue: queue))
        }
        _ = try await controller.retryDeadLetters("eu", .all, force: true)
        var places: [UInt64?] = []
        try await controller.store.forEachQueuedWrite(for: "eu") { places.append($0.age.place?.position) }
        #expect(Array(places.suffix(parked.count)) == parked)
        #expect(try await rowCount(controller) > 1)

        _ = try await controller.commit(.remove(.park, [6000], of: "eu", queue: queue))
        try await controller.acknowledge("eu", through: 7500)
        #expect(try await rowCount(controller) == 1)
        _ = try await controller.retryDeadLetters("eu", .all, force: true)
        places = []
        try await controller.store.forEachQueuedWrite(for: "eu") { places.append($0.age.place?.position) }
        #expect(places == [2000])
        try await controller.acknowledge("eu", through: 7501)
        #expect(try await rowCount(controller) == 0)
        await controller.close()
    }

    @Test("the single row of release 1.1.0 gives the same positions before and after the first change")
    func singleRow() async throws {
        let directory = try TemporaryDirectory()
        try Fixture(name: "requeued").copy(to: directory.appending("store"))
        let controller = try await RegionFailoverController.open(at: directory.appending("store"), options: .testing())
        for count in 0...1 {
            var places: [UInt64?] = []
            for region in ["us", "eu"] as [RegionID] {
                try await controller.store.forEachQueuedWrite(for: region) { places.append($0.age.place?.position) }
            }
            #expect(places == [2, 3, 4, 1])
            let write = OutstandingWrite(origin: "ap", incarnation: 1, sequence: UInt64(count), key: "k", value: "")
            try await controller.append([write], to: "ap")
        }
        #expect(try await rowCount(controller) == 2)
        await controller.close()
    }
}
