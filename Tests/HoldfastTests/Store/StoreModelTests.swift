import Holdfast
import HoldfastStoreTools
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import ReplayStore

@Suite("The store and a plain array", .throttled) struct StoreModelTests {
    @Test(
        "the store and a plain array agree after every call, restart and check",
        arguments: Rounds.seeds(12, thorough: 48)
    )
    func agree(seed: UInt64) async throws {
        var run = try await ModelRun(seed: seed)
        for step in 0..<65 {
            run.comment = "seed \(seed), step \(step)"
            try await run.step(step)
            try await run.compare()
        }
        try await run.finish()
    }
}

/// Random calls on a store, and the same calls on a ``ModelQueue`` for each region.
///
/// A run with an even seed has large calls and limits; one with an odd seed has repeated writes and dead letters.
private struct ModelRun {
    var comment: Comment = ""
    private let seed: UInt64
    private var random: SplitMix64
    private var writes: ModelWrites
    private var queues: [RegionID: ModelQueue] = [:]
    private let regions: [RegionID]
    private let deployment: Deployment
    private var controller: RegionFailoverController
    private var path: String
    private let options: StoreOptions

    private var hasLimits: Bool { seed % 2 == 0 }

    init(seed: UInt64) async throws {
        self.seed = seed
        random = SplitMix64(seed: seed)
        writes = ModelWrites(seed: seed)
        var options = StoreOptions.testing(compressionLevel: seed % 3 == 0 ? 0 : 1)
        options.transactionsBeforeJournal = Int(seed / 2 % 4) * 4
        options.journalFileBytes = 8 << (10 + seed % 5)
        self.options = options
        deployment = try await Deployment(options: options)
        (controller, path) = (deployment.controller, deployment.path)
        regions = controller.configuration.regions
        for region in regions { queues[region] = ModelQueue() }
    }

    /// Makes one random call.
    mutating func step(_ number: Int) async throws {
        let region = regions.randomElement(using: &random) ?? regions[0]
        switch Int.random(in: 0..<22, using: &random) {
        case 0..<10:
            // Use the binary search of long queues.
            if seed % 4 == 1 { try await searchByHalves() }
            let call = writes.call(&random)
            let targets = Int.random(in: 0..<4, using: &random) == 0 ? regions : [region]
            for _ in 0..<Int.random(in: 1...3, using: &random) { try await append(call, to: targets) }
        case 10..<13:
            guard let next = queues[region]?.next, next > 1 else { return }
            let position = UInt64.random(in: 0..<next, using: &random)
            try await controller.acknowledge(region, through: position)
            queues[region]?.acknowledge(through: position)
        case 13, 14:
            let most = Int.random(in: 0...300, using: &random)
            expect(try await controller.drain(region, max: most).entries, queues[region]?.drain(most) ?? [])
        case 15, 16: if hasLimits { try await limit(region) } else { try await settleLetters(of: region) }
        case 17: try await restart(number)
        case 18, 19: try await appendRedundantly(to: region, step: number)
        default: try await deliver(region)
        }
    }

    private func expect(_ found: some Collection<QueueEntry>, _ wanted: [ModelQueue.Entry]) {
        #expect(found.map(\.write) == wanted.map(\.write), comment)
        #expect(found.map(\.position) == wanted.map(\.position), comment)
    }

    // MARK: Calls

    private mutating func append(_ call: [OutstandingWrite], to targets: [RegionID]) async throws {
        do throws(HoldfastError) {
            for receipt in try await controller.append(call, to: targets) {
                guard var queue = queues[receipt.region] else { continue }
                let first = queue.next
                #expect(queue.conflict(call) == nil && queue.fits(call), comment)
                #expect(receipt.duplicates == queue.append(call), comment)
                #expect(receipt.positions == first..<queue.next, comment)
                queues[receipt.region] = queue
            }
            writes.sent += call
        } catch {
            let isRefused = targets.contains { queues[$0]?.conflict(call) != nil }
            guard error.code != .full else {
                #expect(!isRefused && targets.contains { queues[$0]?.fits(call) == false }, comment)
                return
            }
            guard let region = error.region, let queue = queues[region], let index = error.index else { throw error }
            #expect(error.identity == call[index].identity, comment)
            let conflict = queue.conflict(call)
            switch error.code {
            case .identityConflict:
                #expect(conflict?.index == index && conflict?.position == error.count, comment)
            case .identityBelowFloor:
                let floor = try #require(error.floor)
                #expect(
                    (call[index].incarnation, call[index].sequence) <= (floor.incarnation, floor.sequence),
                    comment
                )
                #expect(queue.waiting(call[index].identity) == nil, comment)
                #expect(conflict.map { $0.index >= index } ?? true, comment)
            default: throw error
            }
        }
    }

    /// Appends single writes as redundant senders do, of which one is faulty, while their small blocks are merged.
    private mutating func appendRedundantly(to region: RegionID, step: Int) async throws {
        for sequence in 1...24 as ClosedRange<UInt64> {
            var write = OutstandingWrite(
                origin: "y",
                incarnation: UInt64(step),
                sequence: sequence,
                key: "k",
                value: "v"
            )
            for _ in 0..<Int.random(in: 1...3, using: &random) { try await append([write], to: [region]) }
            if Int.random(in: 0..<10, using: &random) == 0 {
                try await controller.store.transact { (transaction) throws(HoldfastError) in
                    while try transaction.mergeNextGroup() {}
                }
            }
            write.value = [0]
            try await append([write], to: [region])
        }
    }

    private mutating func deliver(_ region: RegionID) async throws {
        let most = Int.random(in: 1...400, using: &random)
        for try await batch in controller.batches(for: region, entriesMax: most) {
            expect(batch.entries, Array(queues[region]?.entries.prefix(batch.entries.count) ?? []))
            try await batch.acknowledge()
            queues[region]?.acknowledge(through: batch.through)
            if Bool.random(using: &random) { return }
        }
    }

    private mutating func limit(_ region: RegionID) async throws {
        let overflow = QueueLimits.Overflow.allCases.randomElement(using: &random) ?? .reject
        let limits = QueueLimits(entriesMax: UInt64.random(in: 1...600, using: &random), overflow: overflow)
        try await controller.setLimits(limits, for: region)
        queues[region]?.limits = limits
    }

    /// Makes entries dead letters, or retries or discards some dead letters.
    private mutating func settleLetters(of region: RegionID) async throws {
        if Bool.random(using: &random) {
            guard let positions = queues[region]?.park(Int.random(in: 1...20, using: &random)) else { return }
            return try await park(region, positions)
        }
        let dead = queues[region]?.dead.map(\.position) ?? []
        var chosen: Set<UInt64> = []
        for position in dead where Bool.random(using: &random) { chosen.insert(position) }
        let isRetry = Bool.random(using: &random)
        let count =
            isRetry
            ? try await controller.retryDeadLetters(region, .positions(chosen), force: true)
            : try await controller.dropDeadLetters(region, .positions(chosen))
        #expect(count == UInt64(chosen.count), comment)
        queues[region]?.settle(chosen, queueing: isRetry)
    }

    private func park(_ region: RegionID, _ positions: ClosedRange<UInt64>) async throws {
        _ = try await controller.store.transact { (transaction) throws(HoldfastError) in
            let letters = ParkedEntries(
                queue: try transaction.queue(region).row.number,
                positions: positions,
                cause: .attempts,
                attempts: 1,
                reason: ""
            )
            return try transaction.park(letters, of: region, now: Timestamp(milliseconds: 0))
        }
    }

    private func searchByHalves() async throws {
        try await controller.store.transact { (transaction) throws(HoldfastError) in
            for queue in transaction.core.queues.values { queue.undelivered.readEntriesMax = 0 }
        }
    }

    /// Opens the store again, after a close or as after a crash.
    private mutating func restart(_ number: Int) async throws {
        let copy = deployment.directory.appending("life-\(number)")
        let isCrash = Bool.random(using: &random)
        if isCrash { try copyCrashed(path, to: copy) }
        await controller.close()
        if isCrash { path = copy }
        #expect(try StoreCheck.run(path, level: .full).isClean, comment)
        controller = try await RegionFailoverController.open(at: path, options: options, time: deployment.time)
    }

    // MARK: Comparison

    func compare() async throws {
        for statistics in try await controller.statistics() {
            let queue = try #require(queues[statistics.region])
            #expect(statistics.entries == UInt64(queue.entries.count), comment)
            #expect(statistics.headPosition == queue.entries.first?.position ?? queue.next, comment)
            #expect(statistics.nextPosition == queue.next, comment)
            #expect(statistics.rawBytes == queue.entries.reduce(0) { $0 + UInt64($1.write.rawBytes) }, comment)
            #expect((statistics.accepted, statistics.retried) == (queue.accepted, queue.retried), comment)
            #expect(statistics.acknowledged == queue.acknowledged, comment)
            #expect(statistics.drained == queue.drained, comment)
            #expect(statistics.dropped == queue.dropped + queue.discarded, comment)
            #expect((statistics.dead, statistics.lost) == (UInt64(queue.dead.count), 0), comment)
            #expect(statistics.needsResync == (queue.dropped > 0), comment)
            #expect((statistics.storedBytes == 0) == queue.entries.isEmpty, comment)
        }
    }

    /// Compares everything that is left, and checks the closed store.
    mutating func finish() async throws {
        for region in regions {
            let letters = try await controller.deadLetters(for: region)
            #expect(letters.map(\.position) == queues[region]?.dead.map(\.position), comment)
            #expect(letters.map(\.write) == queues[region]?.dead.map(\.write), comment)
            expect(try await controller.drain(region).entries, queues[region]?.entries ?? [])
        }
        await controller.close()
        #expect(try StoreCheck.run(path, level: .full).isClean, comment)
    }
}
