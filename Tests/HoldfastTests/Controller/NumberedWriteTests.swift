import Foundation
import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import Logging
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastReceiver
@testable import ReplayStore

/// The regions' receivers, which outlive every store, and drop each write whose identity they know.
private struct Receivers {
    private var sets: [RegionID: AppliedSet] = [:]
    private var applied: [RegionID: Set<String>] = [:]
    private(set) var lastIdentity: WriteIdentity?

    /// Takes a batch; each value is of one write only, so it shows whether the write is new.
    mutating func take(_ entries: QueueEntries, of region: RegionID, _ comment: Comment) throws {
        for write in entries.map(\.write) {
            let isNew = try sets[region, default: AppliedSet()].insert(write.identity)
            let wasApplied = applied[region, default: []].contains(write.valueText)
            #expect(isNew != wasApplied, "\(comment): \(region), \(write.valueText), \(write.identity)")
            applied[region, default: []].insert(write.valueText)
            lastIdentity = write.identity
        }
    }

    func has(_ value: String, _ region: RegionID) -> Bool { applied[region]?.contains(value) ?? false }
}

@Suite("Writes that the store numbers", .throttled) struct NumberedWriteTests {
    private static let regions: [RegionID] = ["eu", "ap"]
    private static let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu", "ap"])

    /// A store that is closed, crashed, copied and set back, while its receivers remember everything.
    private struct History {
        let directory: TemporaryDirectory
        let time = ManualTime(wallMilliseconds: 1_700_000_000_000)
        var controller: RegionFailoverController
        var path: String
        var random: SplitMix64
        private var paths = 0
        private var values = 0

        init(seed: UInt64) async throws {
            directory = try TemporaryDirectory()
            random = SplitMix64(seed: seed)
            path = directory.appending("store")
            controller = try await RegionFailoverController.create(
                at: path,
                configuration: NumberedWriteTests.configuration,
                options: Deployment.options,
                time: time
            )
        }

        mutating func newPath() -> String {
            paths += 1
            return directory.appending("store\(paths)")
        }

        mutating func newWrites() -> [NewWrite] {
            (0..<([1, 1, 3, 300].randomElement(using: &random) ?? 1)).map { _ in
                values += 1
                return .put("k\(values % 5)", "v\(values)")
            }
        }

        mutating func open(_ path: String) async throws {
            self.path = path
            time.advance(milliseconds: Int64.random(in: 1000...900_000, using: &random))
            controller = try await RegionFailoverController.open(at: path, options: Deployment.options, time: time)
        }

        /// Continues with another state of the store's files.
        mutating func change(_ snapshot: String?) async throws {
            let new = newPath()
            switch Int.random(in: 0..<8, using: &random) {
            case 0:
                // As after SIGKILL.
                try copyCrashed(path, to: new)
                await controller.close()
            case 1:
                await controller.close()
                _ = try StoreCompact.inPlace(path)
                return try await open(path)
            case 2:
                await controller.close()
                _ = try StoreBackup.restore(path, to: new, as: .random())
            case 3:
                await controller.close()
                _ = try StoreRecover.run(path, to: new, now: Timestamp(milliseconds: time.wallMilliseconds))
            case 4:
                await controller.close()
                let dump = try Tool.run(["dump", path])
                try #require(try Tool.run(["load", new + "-loaded"], input: dump.output).status == 0)
                _ = try StoreBackup.restore(new + "-loaded", to: new, as: .random(), mayLackWrites: false)
            case 5:
                // The receivers do not forget the writes of the removed queue.
                var fewer = NumberedWriteTests.configuration
                fewer.regions.removeAll { $0 == "eu" }
                try await controller.configure(fewer, force: true)
                try await controller.configure(NumberedWriteTests.configuration)
                return
            case 6:
                guard let snapshot else { return }
                // As after a disk was set back to a snapshot of some time ago.
                await controller.close()
                time.advance(milliseconds: 660_000)
                try FileManager.default.copyItem(atPath: snapshot, toPath: new)
            default:
                await controller.close()
                return try await open(path)
            }
            try await open(new)
        }
    }

    @Test(
        "a receiver never takes a new write for an old one, whatever happens to the store",
        arguments: Rounds.quarter(1...8 as ClosedRange<UInt64>)
    )
    func neverTwice(seed: UInt64) async throws {
        var history = try await History(seed: seed)
        var receivers = Receivers()
        var snapshot: String?
        for step in 0..<30 {
            let comment: Comment = "seed \(seed), step \(step)"
            let regions =
                [["eu"], ["ap"], ["eu", "ap"], ["ap", "eu"]].randomElement(using: &history.random) ?? Self.regions
            let controller = history.controller
            switch Int.random(in: 0..<10, using: &history.random) {
            case 0..<3:
                let writes = history.newWrites()
                for receipt in try await controller.append(new: writes, to: regions) {
                    #expect(receipt.accepted == writes.count && receipt.duplicates == [], comment)
                }
            case 3:
                // Calls at the same moment share a transaction.
                let calls = (0..<20).map { _ in history.newWrites() }
                let accepted = try await withThrowingTaskGroup(of: Int.self) { group in
                    for call in calls {
                        group.addTask { try await controller.append(new: call, to: regions[0]).accepted }
                    }
                    return try await group.reduce(0, +)
                }
                #expect(accepted == calls.reduce(0) { $0 + $1.count }, comment)
            case 4..<7:
                for try await batch in controller.batches(for: regions[0], entriesMax: 100) {
                    try receivers.take(batch.entries, of: regions[0], comment)
                    // Without an acknowledgement the batch comes again.
                    if Int.random(in: 0..<4, using: &history.random) == 0 { break }
                    try await batch.acknowledge()
                }
            case 7:
                // Somebody uses the store's own origin.
                guard var identity = receivers.lastIdentity else { continue }
                identity.sequence += UInt64.random(in: 400...100_000, using: &history.random)
                let write = OutstandingWrite(
                    origin: identity.origin,
                    incarnation: identity.incarnation,
                    sequence: identity.sequence,
                    key: "own",
                    value: "own \(seed) \(step)"
                )
                _ = await code { try await controller.append([write], to: regions[0]) }
            default:
                if snapshot == nil || Bool.random(using: &history.random) {
                    let path = history.newPath()
                    try copyCrashed(history.path, to: path)
                    snapshot = path
                }
                try await history.change(snapshot)
            }
        }
        for region in Self.regions {
            for try await batch in history.controller.batches(for: region) {
                try receivers.take(batch.entries, of: region, "seed \(seed), end")
                try await batch.acknowledge()
            }
        }
        await history.controller.close()
        #expect(try StoreCheck.run(history.path, level: .full).isClean, "seed \(seed)")
    }

    @Test("a region's numbers have no gaps, so that they take one row, and all regions of a call get the same")
    func ranges() async throws {
        let deployment = try await Deployment(["us", "eu", "ap"])
        var controller = deployment.controller
        for _ in 0..<3 {
            for number in 0..<20 {
                try await controller.append(key: "k", value: "\(number)", to: ["eu", "ap"])
                try await controller.append(new: [.put("a", "b"), .delete("c")], to: "eu")
            }
            await controller.close()
            controller = try await RegionFailoverController.open(
                at: deployment.path,
                options: Deployment.options,
                time: deployment.time
            )
        }
        let queued = try await controller.drain("eu").entries.map(\.write)
        let first = try #require(queued.first?.sequence)
        #expect(queued.map(\.sequence) == Array(first..<(first + 180)))
        #expect(queued.map(\.incarnation).allSatisfy { $0 == 0 })
        #expect(Set(queued.map(\.origin)).count == 1)
        let both = try await controller.drain("ap").entries.map(\.write)
        #expect(both == queued.filter { $0.keyText == "k" })
        let ranges = try await controller.store.read { (view) throws(HoldfastError) in try view.count(.seen(2)) }
        #expect(ranges == 1)
        await controller.close()
    }

    @Test("text, bytes, deletions, times and clocks arrive as they were given") func contents() async throws {
        let deployment = try await Deployment(["us", "eu"])
        var write = NewWrite.put([0xFF, 0], [])
        write.timestamp = Timestamp(milliseconds: 7)
        write.clock = [1, 2]
        try await deployment.controller.append(key: "user:7", value: "Zoë", to: "eu")
        let receipt = try await deployment.controller.append(new: [write, .delete("a"), .delete([9])], to: "eu")
        #expect(receipt.positions == 2..<5)
        let queued = try await deployment.controller.drain("eu").entries.map(\.write)
        #expect(queued.map(\.key) == [Array("user:7".utf8), [0xFF, 0], Array("a".utf8), [9]])
        #expect(queued.map(\.value) == [Array("Zoë".utf8), [], [], []])
        #expect(queued.map(\.kind) == [.put, .put, .delete, .delete])
        #expect(queued[1].timestamp == write.timestamp && queued[1].clock == [1, 2] && queued[0].timestamp == nil)
        await deployment.controller.close()
    }

    @Test("a refused call queues nothing, and leaves no gap in the numbers") func refusals() async throws {
        let deployment = try await Deployment(["us", "eu", "ap"], limits: QueueLimits(entriesMax: 3))
        let controller = deployment.controller
        let large = NewWrite.put(Array(repeating: 0, count: OutstandingWrite.keySizeMax + 1), [])
        #expect(await code { try await controller.append(new: [.delete("a"), large], to: "eu") } == .tooLarge)
        #expect(await code { try await controller.append(key: "a", value: "b", to: "mars") } == .unknownRegion)
        #expect(await code { try await controller.append(key: "a", value: "b", to: []) } == .invalidConfiguration)
        #expect(await code { try await controller.append(key: "a", value: "b", to: "eu", ifEpoch: 9) } == .staleEpoch)
        try await controller.append(new: [.delete("a"), .delete("b")], to: "eu")
        #expect(await code { try await controller.append(new: [.delete("a"), .delete("b")], to: "eu") } == .full)
        #expect(try await controller.append(new: [], to: "eu").accepted == 0)
        // A call that waits is numbered when it finds room.
        let waiting = Task {
            try await controller.append(new: [.put("c", "d"), .delete("e")], to: "eu", waitMilliseconds: 60_000)
        }
        try await until { deployment.time.sleepers != 0 }
        let before = try await controller.drain("eu").entries.map(\.write.sequence)
        #expect(try await waiting.value.accepted == 2)
        let after = try await controller.drain("eu").entries.map(\.write.sequence)
        #expect(before + after == Array(before[0]..<(before[0] + 4)))
        await controller.close()
    }

    @Test("numbers continue above the highest one that a caller gave to the store's own origin") func highest()
        async throws
    {
        let deployment = try await Deployment(["us", "eu"])
        let controller = deployment.controller
        try await controller.append(key: "a", value: "a", to: "eu")
        let origin = try #require(try await controller.drain("eu").entries.first?.write.origin)
        func taken(_ incarnation: UInt64) -> OutstandingWrite {
            OutstandingWrite(origin: origin, incarnation: incarnation, sequence: .max, key: "a", value: "b")
        }
        try await controller.append([taken(0)], to: "eu")
        #expect(try await controller.append(key: "a", value: "c", to: "eu").accepted == 1)
        #expect(try await controller.drain("eu").entries.map(\.write.incarnation) == [0, 1])
        try await controller.append([taken(.max)], to: "eu")
        let error = await #expect(throws: HoldfastError.self) {
            try await controller.append(key: "a", value: "d", to: "eu", waitMilliseconds: 60_000)
        }
        #expect(error?.code == .full && error?.neverFits == true && error?.message.contains("Nothing") == true)
        await controller.close()
    }

    // MARK: Writes with old numbers

    @Test("a call of nothing but delivered writes is logged once for each incarnation; a retry of waiting ones is not")
    func log() async throws {
        let lines = LogLines()
        let deployment = try await Deployment(["us", "eu", "ap"], options: lines.options)
        let controller = deployment.controller
        func warnings() -> [LogLines.Line] { lines.all.filter { $0.level == .warning } }
        let writes = [write(1), write(2)]
        try await controller.append(writes, to: ["eu", "ap"])
        try await controller.append(writes, to: ["eu", "ap"])
        #expect(warnings().isEmpty)
        try await controller.acknowledge("eu", through: 2)
        try await controller.append(writes + [write(3)], to: "eu")
        #expect(warnings().isEmpty)
        try await controller.acknowledge("eu", through: 3)
        for _ in 0..<3 {
            #expect(try await controller.append(writes, to: ["eu", "ap"]).map(\.accepted) == [0, 0])
        }
        #expect(
            warnings().map(\.metadata) == [
                [
                    "holdfast.region": "eu", "holdfast.origin": "us-east-1", "holdfast.incarnation": "0",
                    "holdfast.sequence": "1",
                ]
            ]
        )
        var later = write(1)
        later.incarnation = 1
        try await controller.append([later], to: "eu")
        try await controller.acknowledge("eu", through: 4)
        try await controller.append([later], to: "eu")
        #expect(warnings().count == 2)
        await controller.close()
    }
}
