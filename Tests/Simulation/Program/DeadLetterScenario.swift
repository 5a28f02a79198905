import CScheduler
import Holdfast
import HoldfastTesting

/// One run in which operators park, discard and retry writes beside a writer and a pipelined replay.
///
/// No retry is forced, so the region never gets a write after a newer one of its key. A full disk drains, whatever the
/// policy and the dead letters are.
final class DeadLetterScenario: @unchecked Sendable {
    private static let region: RegionID = "eu"

    private let plan: Plan
    private let cluster: Cluster
    private let writer: Client
    private let table = KeyedTable()
    /// Few keys make the writes overtake dead letters, and many let the retries succeed.
    private var keyCount = 1
    private var sequence: UInt64 = 0
    private var isRunning = false

    init(_ plan: Plan) throws {
        self.plan = plan
        cluster = try Cluster(plan, FailoverConfiguration(local: "us", regions: ["us", Self.region]))
        writer = Client("writer", of: cluster)
        cluster.otherTargets[Self.region] = table
    }

    func run() async throws {
        report.note("\(plan.setup), \(plan.members) members, dead letters")
        for member in cluster.members { cluster.start(member) }
        _ = await writer.retrying { [configuration = cluster.configuration] in
            try await $0.deployment.configure(configuration, limits: nil, force: false, ifEpoch: nil)
        }
        // The transaction checks the order only in the newest command version, to which the leader raises the log.
        while plan.setup != .local, leader?.replica?.stateMachine.version != FailoverCommand.versionMax {
            await pause(1000)
        }
        for _ in 0..<plan.rounds { try await playRound() }
        // The applied entries of a replica need free space, so only a local store can drain without any.
        if plan.setup == .local { try await drainFullDisk() }
    }

    private var leader: Controller? { cluster.members.first(where: \.isLeading)?.controller }

    private func playRound() async throws {
        keyCount = choose([3, 30, 300])
        await setPolicy(attemptsMax: choose([nil, 1]))
        (table.failurePercent, table.rejectsEvery, isRunning) = (choose([0, 0, 10]), choose([0, 23]), true)
        let tasks = [Task { await write() }] + (1...2).map { number in Task { await operate(as: "operator\(number)") } }
        await pause(1000...3000)
        if choose([true, false, false]), let member = cluster.members.first(where: \.isLeading) {
            try member.kill(losingPower: .random())
            cluster.start(member)
            await pause(0...10_000)
        }
        isRunning = false
        for task in tasks { await task.value }
        (table.failurePercent, table.rejectsEvery) = (0, 0)
        await drain()
        _ = await writer.retrying { try await $0.target.perform(.dropDead(Self.region, .all, below: .max), adding: []) }
    }

    private func setPolicy(attemptsMax: UInt32?) async {
        let settings = ReplaySettings(
            batchEntriesMax: choose([4, 256]),
            backoffMaxMilliseconds: 200,
            attemptsMax: attemptsMax,
            exhaustion: choose([.halt, .park, .parkKey, .parkKey])
        )
        report.note("\(settings.exhaustion), \(keyCount) keys")
        _ = await writer.retrying { try await $0.target.perform(.setReplaySettings(Self.region, settings), adding: []) }
    }

    private func nextWrites(_ count: Int, value: () -> [UInt8] = { [] }) -> [OutstandingWrite] {
        (0..<count).map { _ in
            sequence += 1
            let number = Int.random(in: 0...keyCount)
            let key = number == 0 ? [] : Array("k\(number)".utf8)
            return OutstandingWrite(origin: "us", incarnation: 1, sequence: sequence, key: key, value: value())
        }
    }

    private func write() async {
        while await pause(0...40), isRunning {
            let writes = nextWrites(choose([1, 1, 3, 12]))
            _ = await writer.retrying { try await $0.append(writes, to: [Self.region]) }
        }
    }

    private func operate(as name: String) async {
        let client = Client(name, of: cluster)
        while await pause(0...150), isRunning {
            try? await client.call(timeoutMilliseconds: 60_000) { controller in
                let target = controller.target
                switch Int.random(in: 0..<8) {
                case 0...2: try await Self.park(on: target)
                case 3: _ = try await target.perform(.resume(Self.region, until: nil), adding: [])
                case 4:
                    let selection = try await Self.someLetters(on: target)
                    _ = try await target.perform(.dropDead(Self.region, selection, below: .max), adding: [])
                default: try await Self.retry(on: target)
                }
            }
        }
    }

    private static func park(on target: any ControlTarget) async throws {
        let queue = try await target.store.statistics(of: region)
        guard queue.entries > 0 else { return }
        let first = UInt64.random(in: queue.headPosition..<queue.nextPosition)
        let positions = first...min(first + choose([0, 0, 3]), queue.nextPosition - 1)
        let cause = LeadCause(by: "operator", reason: "")
        let intent = Removal.Intent(.park, region, queue: queue.queue, positions: positions, cause: cause)
        _ = try await target.perform(.remove(RemovalStep(intent, [positions])), adding: [])
    }

    private static func someLetters(on target: any ControlTarget) async throws -> DeadLetterSelection {
        guard let letter = try await target.store.deadLetters(of: region, from: 0, limit: 100).randomElement() else {
            return .all
        }
        return choose([.all, .key(letter.write.key), .positions([letter.position])])
    }

    private static func retry(on target: any ControlTarget) async throws {
        _ = try await target.linearizableMachine()
        let retry = GuardedRetry(region, try await someLetters(on: target), choose([.refuse, .dropReplaced]))
        do throws(HoldfastError) {
            let outcome = try await retry.run(target.store) { (command) async throws(HoldfastError) in
                // This is the time in which a write can arrive between the check and the retry.
                await pause(0...60)
                return try await target.perform(command, adding: [])
            }
            guard case .done(let result) = outcome, result.retried > 0 else { return }
            if let warning = result.warning { report.fail("A retry has not checked the order: \(warning)") }
            report.count(.retriedDeadLetters)
        } catch {
            if error.code == .orderUnknown { report.count(.refusedRetry) }
        }
    }

    /// Waits until the queue is empty, and resumes the replay if rejections have paused it.
    private func drain() async {
        let began = now
        while case let queue = try? await leader?.target.store.statistics(of: Self.region), queue?.entries != 0 {
            if now - began > 120_000 { report.fail("The queue still has \(queue?.entries ?? 0) entries.") }
            if queue?.isPaused == true {
                _ = try? await leader?.target.perform(.resume(Self.region, until: nil), adding: [])
            }
            await pause(200)
        }
        let letters = try? await leader?.target.store.deadLetters(of: Self.region, from: 0, limit: 1000)
        if letters?.contains(where: { $0.cause == .key }) == true { report.count(.heldBackWrite) }
    }

    /// Fills the disk with the backlog of an outage, in which some writes have the keys of dead letters.
    private func drainFullDisk() async throws {
        guard let controller = leader else { report.fail("The store is not open.") }
        keyCount = choose([30, 300])
        await setPolicy(attemptsMax: nil)
        table.failurePercent = 100
        var random = SplitMix64(seed: .random(in: 0...(.max)))
        func value() -> [UInt8] { (0..<100).map { _ in random.next() }.withUnsafeBytes { Array($0) } }
        _ = try await controller.append(nextWrites(3), to: [Self.region])
        try await Self.park(on: controller.target)
        cluster.members[0].diskFaults.is_full = true
        for count in [100, 1] {
            while (try? await controller.append(nextWrites(count, value: value), to: [Self.region])) != nil {}
        }
        table.failurePercent = 0
        await drain()
        report.count(.drainedFullDisk)
    }
}

/// A region that keeps the newest write of each key, and applies pipelined batches in order and each write once.
private final class KeyedTable: NegotiatingTarget, @unchecked Sendable {
    var failurePercent = 0
    /// The region rejects the batches with a sequence number that is a multiple of this one; 0 for none.
    var rejectsEvery: UInt64 = 0
    private var newest: [[UInt8]: UInt64] = [:]
    private var applied: Set<UInt64> = []
    /// The last position that each stream has applied.
    private var streams: [String: UInt64] = [:]

    func probe() async throws { try await travel() }
    func send(_ batch: ReplayBatch) { report.fail("A batch was sent without negotiation.") }

    func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
        try await travel()
        let began = now
        while let after = options.after, streams[options.stream] ?? 0 < after {
            guard await pause(5), now - began < 200 else { throw BatchDeclined(.order, "the predecessor is missing") }
        }
        let writes = batch.entries.map(\.write)
        if rejectsEvery > 0, writes.contains(where: { $0.sequence.isMultiple(of: rejectsEvery) }) {
            throw BatchRejected("422", summary: "422")
        }
        for write in writes where applied.insert(write.sequence).inserted && !write.key.isEmpty {
            if let newer = newest[write.key], newer > write.sequence {
                report.fail("Write \(write.sequence) has overwritten write \(newer) of the key \(write.keyText).")
            }
            newest[write.key] = write.sequence
        }
        streams[options.stream] = batch.through
        try await travel()
        return ReceiverFeatures(headers: ["holdfast-window": "4"])
    }

    /// Takes the time of a request or a response, which can be lost.
    private func travel() async throws {
        guard await pause(20...40) else { throw CancellationError() }
        if Int.random(in: 0..<100) < failurePercent { throw RegionUnavailable("connection reset") }
    }
}
