import Foundation
import Glibc
import Holdfast
import HoldfastPages
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import ReplayFormat
import ReplayStore
import TestSupport
import Testing

/// Tests facts that the operator may know and the rows of a damaged store have lost.
@Suite("Recovery with the operator's knowledge", .throttled) struct RecoverKnowledgeTests {
    private let eu: RegionID = "eu-west-1"
    private let ap: RegionID = "ap-northeast-1"

    /// Creates a closed store with three writes for `eu` and five for `ap`, in which some pages are zeros.
    ///
    /// These are the pages of any commit with a row for which `isGone` is true.
    private func damaged(parkingFirstWrite: Bool = false, _ isGone: (SalvagedPair) -> Bool) async throws -> Deployment {
        let deployment = try await Deployment()
        try await deployment.controller.append((1...3).map { Noise.write($0, 20) }, to: eu)
        try await deployment.controller.append((4...8).map { Noise.write($0, 20) }, to: ap)
        await deployment.controller.close()
        if parkingFirstWrite {
            let outcome = try Tool.run(["park", deployment.path, "--region", eu.rawValue, "--position", "1", "--yes"])
            try #require(outcome.status == 0, "\(outcome.errorOutput)")
        }
        let path = deployment.path + "/data.mdb"
        let file = try PageFile(File(regular: path, O_RDONLY))
        let handle = try FileHandle(forUpdating: URL(fileURLWithPath: path))
        for page in 2..<(try file.pages()) {
            var pairs: [SalvagedPair] = []
            try file.forEachPair(ofLeaf: page, valueMax: 1 << 20) { pairs.append($0) }
            guard pairs.contains(where: isGone) else { continue }
            try handle.seek(toOffset: page * UInt64(file.pageSize))
            try handle.write(contentsOf: Data(count: file.pageSize))
        }
        try handle.close()
        return deployment
    }

    private func recover(
        _ deployment: Deployment,
        _ name: String,
        _ knowledge: StoreRecover.Overrides
    ) throws(HoldfastError) -> StoreRecover.Report {
        let now = Timestamp(milliseconds: 5_000_000)
        return try StoreRecover.run(deployment.path, to: deployment.path + name, knowing: knowledge, now: now)
    }

    @Test(
        "recover names a queue without a region by its number, until the operator says which region it belongs to"
    )
    func queues() async throws {
        let deployment = try await damaged { (try? RegionRow.read($0.key, $0.value.span)) != nil }
        let report = try recover(deployment, "-nameless", StoreRecover.Overrides())
        let found = report.regions.filter { $0.recovered > 0 }
        #expect(found.map(\.recovered).sorted() == [3, 5] && found.allSatisfy(\.isNameUnknown), "\(report)")
        var owners: [UInt32: RegionID?] = [:]
        for region in found {
            let number = try #require(UInt32(region.region.rawValue.dropFirst("queue-".count)), "\(region)")
            owners[number] = region.recovered == 3 ? eu : ap
        }
        let named = try recover(deployment, "-named", StoreRecover.Overrides(queues: owners))
        #expect(named.regions.filter { $0.recovered > 0 }.allSatisfy { $0.recovered == ($0.region == eu ? 3 : 5) })
        #expect(
            named.regions.allSatisfy { !$0.isNameUnknown && [eu, ap, "us-east-1"].contains($0.region) },
            "\(named)"
        )
        let nobody = try recover(deployment, "-nobody", StoreRecover.Overrides(queues: owners.mapValues { _ in nil }))
        #expect(nobody.regions.allSatisfy { $0.recovered == 0 }, "\(nobody)")
        #expect(nobody.unusedQueues.map(\.writes).sorted() == [3, 5] && named.unusedQueues.isEmpty)
        let wrong = StoreRecover.Overrides(queues: owners.mapValues { _ in "mars" })
        #expect(throws: HoldfastError.self) { try recover(deployment, "-wrong", wrong) }
        #expect(!FileManager.default.fileExists(atPath: deployment.path + "-wrong"))
    }

    @Test("a dead letter is recovered even if no other row gives the number of its queue")
    func deadLetterAlone() async throws {
        let deployment = try await damaged(parkingFirstWrite: true) { pair in
            (1...3).allSatisfy { (try? DeadRow.read(pair.key, pair.value.span, in: .dead($0))) == nil }
        }
        let report = try recover(deployment, "-letter", StoreRecover.Overrides(local: "us-east-1", epoch: 1))
        #expect(report.regions.filter(\.isNameUnknown).map(\.dead) == [1], "\(report)")
    }

    @Test("recover never begins with an epoch that was used before, and asks for the epoch if no row has it")
    func epoch() async throws {
        let deployment = try await damaged { pair in
            (try? Row.open(pair.value.span, key: pair.key, in: .controller)) != nil
                || (try? EventRow.read(pair.key, pair.value.span)) != nil
        }
        let error = #expect(throws: HoldfastError.self) {
            try recover(deployment, "-unasked", StoreRecover.Overrides(local: "us-east-1"))
        }
        #expect(error?.code == .damaged && error?.message.contains("--epoch") == true, "\(error?.message ?? "")")
        #expect(!FileManager.default.fileExists(atPath: deployment.path + "-unasked"))
        let report = try recover(deployment, "-asked", StoreRecover.Overrides(local: "us-east-1", epoch: 7))
        #expect(report.epoch == 8 && report.isControllerNew && !report.isComplete, "\(report)")
        let controller = try await RegionFailoverController.open(
            at: deployment.path + "-asked",
            options: Deployment.options
        )
        #expect(controller.epoch == 8)
        await controller.close()
    }
}
