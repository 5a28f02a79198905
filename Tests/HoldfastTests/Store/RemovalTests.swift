import Holdfast
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTesting
import RegionFailover
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

/// One queue, and the fate of everything that has left it.
private struct QueueModel {
    /// The sequence of the write at each position.
    var queued: [UInt64: UInt64] = [:]
    var dead: [UInt64: UInt64] = [:]
    var byPosition: [UInt64: WriteFate] = [:]
    var bySequence: [UInt64: WriteFate] = [:]
    var next: UInt64 = 1

    var positions: [UInt64] { queued.keys.sorted() }

    mutating func add(_ sequence: UInt64) {
        queued[next] = sequence
        next += 1
    }

    mutating func take(_ positions: some Sequence<UInt64>, as fate: WriteFate) {
        for position in positions {
            guard let sequence = queued.removeValue(forKey: position) else { continue }
            byPosition[position] = fate
            if fate == .deadLetter { dead[position] = sequence } else { bySequence[sequence] = fate }
        }
    }
}

@Suite("Removing entries from the middle of a queue", .throttled) struct RemovalTests {
    private let directory: TemporaryDirectory
    private var path: String { directory.appending("store") }

    init() throws { directory = try TemporaryDirectory() }

    private func create() async throws -> RegionFailoverController {
        try await .create(
            at: path,
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            options: .testing()
        )
    }

    private func write(_ sequence: UInt64) -> OutstandingWrite {
        OutstandingWrite(origin: "us", incarnation: 1, sequence: sequence, key: "k\(sequence)", value: "v\(sequence)")
    }

    @discardableResult
    private func remove(_ action: Removal.Action, _ positions: [UInt64], _ controller: RegionFailoverController)
        async throws -> UInt64
    {
        let queue = try await controller.store.statistics(of: "eu").queue
        let command = FailoverCommand.remove(action, positions, of: "eu", queue: queue)
        return try await LocalQueues(controller).perform(command, adding: []).processed.count
    }

    @Test(
        "after random changes, the queue, its files and the fate of each write match a model",
        arguments: Rounds.seeds(4, thorough: 60)
    )
    func model(seed: UInt64) async throws {
        var (random, model, sequence) = (SplitMix64(seed: seed), QueueModel(), UInt64(0))
        var controller = try await create()
        for round in 0..<150 {
            // The changes below need a queue of at least 20 entries.
            let entriesMin = max(20, model.queued.count + (Int.random(in: 0..<3, using: &random) == 0 ? 1 : 0))
            while model.queued.count < entriesMin {
                // Single writes are merged before a checkpoint, and batches are not.
                let size = Bool.random(using: &random) ? 1 : Int.random(in: 2...40, using: &random)
                for _ in 0..<(size == 1 ? 12 : 1) {
                    let sequences = (sequence + 1)...(sequence + UInt64(size))
                    try await controller.append(sequences.map(write), to: "eu")
                    for number in sequences { model.add(number) }
                    sequence = sequences.upperBound
                }
            }
            try await change(controller, &model, &random)
            let head = try await controller.store.readHead("eu", entriesMax: .max, bytesMax: .max) {
                Timestamp(milliseconds: 0)
            }
            try #require(head.entries.map(\.position) == model.positions, "seed \(seed), round \(round)")
            #expect(head.entries.allSatisfy { $0.write == model.queued[$0.position].map(write) })
            if round % 15 == 14 { try verifyFiles(model, as: "copy-\(round)", "seed \(seed), round \(round)") }
            guard round % 60 == 59 else { continue }
            await controller.close()
            controller = try await .open(at: path, options: .testing())
        }
        await controller.close()
        try verifyFates(model, "seed \(seed)")
    }

    private func change(_ controller: RegionFailoverController, _ model: inout QueueModel, _ random: inout SplitMix64)
        async throws
    {
        let positions = model.positions
        switch Int.random(in: 0..<10, using: &random) {
        case 0...4:
            // Often at one end of the queue, and with positions that have left already.
            let start = [positions[0], model.next - 4, positions.randomElement(using: &random) ?? 1][
                Int.random(in: 0..<3, using: &random)
            ]
            let chosen = (start..<min(model.next, start + 8)).filter { $0 == start || Bool.random(using: &random) }
            let parks = Bool.random(using: &random)
            let count = try await remove(parks ? .park : .drop, chosen, controller)
            #expect(Int(count) == chosen.count { model.queued[$0] != nil })
            model.take(chosen, as: parks ? .deadLetter : .deleted)
        case 5:
            let through = min(model.next - 1, positions[0] + UInt64.random(in: 0...25, using: &random))
            try await controller.acknowledge("eu", through: through)
            model.take(positions.filter { $0 <= through }, as: .delivered)
        case 6:
            #expect(try await controller.drain("eu", max: 5).entries.map(\.position) == Array(positions.prefix(5)))
            model.take(positions.prefix(5), as: .drained)
        case 7:
            try await controller.setLimits(
                QueueLimits(entriesMax: UInt64(positions.count - 6), overflow: .dropOldest),
                for: "eu"
            )
            let estimate = try await controller.store.dropEstimates(now: controller.now)["eu"]
            #expect(estimate == DropEstimate(entries: 6, positions: positions[0]...positions[5]))
            _ = try await controller.commit(.dropExcess("eu"))
            try await controller.setLimits(.unlimited, for: "eu")
            model.take(positions.prefix(6), as: .dropped)
        default:
            guard let position = model.dead.keys.sorted().randomElement(using: &random),
                let sequence = model.dead.removeValue(forKey: position)
            else { return }
            if Bool.random(using: &random) {
                try await controller.retryDeadLetters("eu", .positions([position]), force: true)
                model.byPosition[position] = .retried
                model.add(sequence)
            } else {
                try await controller.dropDeadLetters("eu", .positions([position]))
                (model.byPosition[position], model.bySequence[sequence]) = (.discarded, .discarded)
            }
        }
    }

    /// Checks what a kill would leave, and a recovery of it.
    private func verifyFiles(_ model: QueueModel, as name: String, _ comment: Comment) throws {
        let (copy, recovered) = (directory.appending(name), directory.appending(name + "-recovered"))
        _ = try StoreCompact.copy(from: try crashed(), to: copy)
        let report = try StoreRecover.run(
            directory.appending("crashed"),
            to: recovered,
            now: Timestamp(milliseconds: 0)
        )
        #expect(report.isComplete, "\(comment): \(report)")
        for store in [copy, recovered] {
            #expect(try StoreReader.open(store).entries(of: "eu").map(\.position) == model.positions, comment)
        }
    }

    private func crashed() throws -> String {
        let copy = directory.appending("crashed")
        _ = try Tool.run(["-rf", copy], program: "/bin/rm")
        try copyCrashed(path, to: copy)
        return copy
    }

    private func verifyFates(_ model: QueueModel, _ comment: Comment) throws {
        let (byPosition, bySequence) = try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            guard let row = try view.regionRow("eu") else { throw .unknownRegion("eu") }
            var found: ([UInt64: WriteFate], [UInt64: WriteFate]) = ([:], [:])
            for position in model.byPosition.keys {
                found.0[position] = try view.fate(at: position, of: "eu", row).fate
            }
            for sequence in model.bySequence.keys {
                found.1[sequence] = try view.fate(of: write(sequence).identity, row)
            }
            return found
        }
        // The store may have forgotten old departures, but it must never be wrong.
        for (found, wanted) in [(byPosition, model.byPosition), (bySequence, model.bySequence)] {
            #expect(found.filter { $0.value != .uncertain && $0.value != wanted[$0.key] } == [:], comment)
            #expect(Set(found.values).isSuperset(of: [.delivered, .deleted]), comment)
        }
    }

    @Test("the search for a refused write ends, although a long gap is among the suspects", .timeout(minutes: 5))
    func search() async throws {
        struct Refused: Error {}
        let controller = try await create()
        try await controller.append((1...400).map(write), to: "eu")
        try await remove(.drop, Array(3...250), controller)
        let settings = ReplaySettings(batchEntriesMax: 8, backoffBaseMilliseconds: 1, attemptsMax: 1, exhaustion: .park)
        try await controller.setReplaySettings(settings, for: "eu")
        let received = Lock<[UInt64]>([])
        let sink: ReplaySink = { batch in
            if batch.entries.contains(where: { $0.position == 2 }) { throw Refused() }
            received.withLock { $0 += batch.entries.map(\.position) }
        }
        let point = try await controller.syncPoint(for: "eu")
        try await withThrowingTaskGroup { group in
            group.addTask { try await ReplayService(controller, sinks: ["eu": sink]).run() }
            try await controller.wait(for: point)
            group.cancelAll()
        }
        #expect(received.withLock { $0 } == [1] + Array(251...400))
        await controller.close()
    }

    @Test("a parked write is not replaced by an earlier entry of its key") func replaced() async throws {
        let controller = try await create()
        let writes = (["ap", "us", "sa"] as [RegionID]).map {
            OutstandingWrite(origin: $0, incarnation: 1, sequence: 1, key: "k", value: "v")
        }
        try await controller.append(writes, to: "eu")
        try await remove(.park, [1, 3], controller)
        #expect(try await controller.store.supersededDeadLetters(of: "eu", .all).replaced == [1])
        await controller.close()
    }
}
