import Dispatch
import Foundation
import Holdfast
import HoldfastTesting
import Logging
@_spi(Benchmarks) import RaftApply
import Synchronization

/// The cost of a piece of work.
struct Cost: Sendable {
    var entries: Int
    var nanoseconds: UInt64
    /// The processor time of all threads of this process.
    var cpuNanoseconds: UInt64
    /// The counts; nil unless `Tools/counts` runs the program.
    var counts: Counts?

    /// The start of a measurement.
    struct Start: Sendable {
        private let cpu = System.cpuNanoseconds
        private let time = ContinuousClock.now
        private let counting = Counting()

        /// The cost since the start, for this number of entries.
        func cost(of entries: Int) -> Cost {
            let counts = counting?.end()
            let passed = ContinuousClock.now - time
            return Cost(
                entries: entries,
                nanoseconds: passed.nanoseconds,
                cpuNanoseconds: System.cpuNanoseconds - cpu,
                counts: counts
            )
        }
    }

    /// Adds the time of another step with the same entries, or with some of them.
    ///
    /// Only the times are added. Work whose instructions are counted has one step, so its counts are taken as they are.
    mutating func add(_ other: Cost) {
        counts = other.counts
        nanoseconds += other.nanoseconds
        cpuNanoseconds += other.cpuNanoseconds
    }

    /// Runs `body`, and returns its cost.
    static func of<Failure: Error>(
        _ entries: Int,
        _ body: () async throws(Failure) -> Void
    ) async throws(Failure) -> Cost {
        let start = Start()
        try await body()
        return start.cost(of: entries)
    }
}

/// A store that does the work: Holdfast with one setting, or a peer.
///
/// It counts its positions itself, in the order of the appends.
protocol Contestant: AnyObject {
    var name: String { get }

    /// Creates the store in an empty directory, or opens the store that was created there.
    func open(_ directory: String) async throws
    func close() async
    /// Appends `range` of the records, `batch` records in each call.
    func append(_ records: Records, _ range: Range<Int>, batch: Int) async throws -> Cost
    /// Appends `range` of the records, one in each call, by this number of concurrent callers.
    func append(_ records: Records, _ range: Range<Int>, callers: Int) async throws -> Cost
    /// Appends `range` of the records, one in each call, by this number of concurrent Swift tasks.
    func append(_ records: Records, _ range: Range<Int>, tasks: Int) async throws -> Cost
    /// Reads at most `max` entries from the first unacknowledged one, without removing them.
    func read(max: Int, into sum: inout RecordSum) async throws -> Cost
    /// Reads all but the last `leaving` entries, `batch` at a time, and acknowledges each batch before the next.
    ///
    /// The entries are added to `sum`, which has all earlier ones.
    func replay(leaving: Int, batch: Int, into sum: inout RecordSum) async throws -> Cost
    /// Acknowledges everything, `batch` entries at a time, without reading.
    func acknowledge(batch: Int) async throws -> Cost
    /// Applies replicated commands that append the records, `batch` records each.
    ///
    /// The replica is in `directory`, which does not exist before and after. A peer has no replicas: it appends and
    /// acknowledges the same records.
    func apply(_ records: Records, batch: Int, at directory: String) async throws -> Cost
    /// Returns unused space to the disk; the store in `directory` is open before and after.
    func compact(_ directory: String) async throws -> Cost
}

extension Contestant {
    func append(_ records: Records, _ range: Range<Int>, tasks: Int) async throws -> Cost {
        try await append(records, range, callers: tasks)
    }

    func apply(_ records: Records, batch: Int, at directory: String) async throws -> Cost {
        let cost = try await append(records, 0..<records.count, batch: batch)
        _ = try await acknowledge(batch: records.count)
        return cost
    }
}

/// Counts from 0, for several tasks at once.
private final class Taken: Sendable {
    private let count = Atomic(0)

    func next() -> Int { count.wrappingAdd(1, ordering: .relaxed).oldValue }
}

/// Holdfast, through its public interface.
final class HoldfastContestant: Contestant {
    let name: String
    private let level: Int
    private var controller: RegionFailoverController?
    private var isCreated = false
    /// The next sequence, which is also the next position.
    private var next: UInt64 = 1
    private var head: UInt64 = 1

    private static let region: RegionID = "eu-west-1"
    private static let configuration = FailoverConfiguration(local: Records.origin, regions: [Records.origin, region])

    /// `level`: The zstd level, or 0 to store raw.
    init(level: Int) {
        self.level = level
        name = level == 0 ? "holdfast-raw" : "holdfast-zstd"
    }

    private var options: StoreOptions {
        var logger = Logger(label: "holdfast")
        logger.logLevel = .error
        // Under valgrind, all peers together have 128 GiB of address space.
        return StoreOptions(compressionLevel: level, mapSizeBytes: 16 << 30, logger: logger)
    }

    private func opened() throws -> RegionFailoverController {
        guard let controller else { throw BenchError("\(name) is not open") }
        return controller
    }

    func open(_ directory: String) async throws {
        if isCreated {
            controller = try await .open(at: directory, options: options)
        } else {
            controller = try await .create(at: directory, configuration: Self.configuration, options: options)
            isCreated = true
        }
    }

    func close() async {
        await controller?.close()
        controller = nil
    }

    func append(_ records: Records, _ range: Range<Int>, batch: Int) async throws -> Cost {
        let controller = try opened()
        var calls: [[OutstandingWrite]] = []
        for part in range.parts(of: batch) {
            calls.append(records.writes(part, firstSequence: next))
            next += UInt64(part.count)
        }
        return try await Cost.of(range.count) { [calls] in
            for call in calls { try await controller.append(call, to: Self.region) }
        }
    }

    func append(_ records: Records, _ range: Range<Int>, callers: Int) async throws -> Cost {
        let controller = try opened()
        let writes = records.writes(range, firstSequence: next)
        next += UInt64(range.count)
        // A service numbers a write when it makes it, so each caller takes the next one here.
        let taken = Taken()
        return try await Cost.of(range.count) {
            try await withThrowingTaskGroup(of: Void.self) { group in
                for _ in 0..<callers {
                    group.addTask {
                        while true {
                            let index = taken.next()
                            guard index < writes.count else { return }
                            try await controller.append([writes[index]], to: Self.region)
                        }
                    }
                }
                try await group.waitForAll()
            }
        }
    }

    func read(max: Int, into sum: inout RecordSum) async throws -> Cost {
        let controller = try opened()
        var read = RecordSum()
        let cost = try await Cost.of(min(max, Int(next - head))) {
            // Read everything in one batch: without an acknowledgement, the next batch has the same entries again.
            var iterator = controller.batches(for: Self.region, entriesMax: max, bytesMax: .max).makeAsyncIterator()
            guard let batch = try await iterator.next() else { return }
            batch.entries.forEachPayload { read.add($0, key: $1, value: $2) }
        }
        sum = read
        return cost
    }

    func replay(leaving: Int, batch: Int, into sum: inout RecordSum) async throws -> Cost {
        let controller = try opened()
        let end = next - UInt64(leaving)
        var read = sum
        let cost = try await Cost.of(Int(end - head)) {
            for try await batch in controller.batches(for: Self.region, entriesMax: batch, bytesMax: .max) {
                batch.entries.forEachPayload { read.add($0, key: $1, value: $2) }
                try await batch.acknowledge()
                if read.last + 1 >= end { break }
            }
        }
        sum = read
        head = end
        return cost
    }

    func acknowledge(batch: Int) async throws -> Cost {
        let controller = try opened()
        let (first, end) = (head, next)
        head = next
        return try await Cost.of(Int(end - first)) {
            for part in (Int(first)..<Int(end)).parts(of: batch) {
                try await controller.acknowledge(Self.region, through: UInt64(part.upperBound - 1))
            }
        }
    }

    func deliver() async throws -> Cost {
        let (controller, count) = (try opened(), Int(next - head))
        head = next
        return try await Cost.of(count) { try await ServiceRate.deliverByService(controller, to: Self.region) }
    }

    /// Appends the records as new writes for two regions, to a store in `directory` that is removed afterwards.
    func fanOut(_ records: Records, tasks: Int, batch: Int, at directory: String) async throws -> Cost {
        defer { try? FileManager.default.removeItem(atPath: directory) }
        var options = options
        options.mapSizeBytes = 1 << 30
        let regions: [RegionID] = [Self.region, "ap-south-1"]
        let configuration = FailoverConfiguration(local: Records.origin, regions: [Records.origin] + regions)
        let controller = try await RegionFailoverController.create(
            at: directory,
            configuration: configuration,
            options: options
        )
        // The first transactions of a store also create its journal.
        for _ in 0..<20 { try await controller.append(new: records.newWrites(0..<1), to: regions) }
        let calls = (0..<records.count).parts(of: batch).map(records.newWrites)
        let cost = try await Cost.of(records.count) {
            try await withThrowingDiscardingTaskGroup { group in
                for task in 0..<tasks {
                    group.addTask {
                        for call in stride(from: task, to: calls.count, by: tasks) {
                            try await controller.append(new: calls[call], to: regions)
                        }
                    }
                }
            }
        }
        await controller.close()
        return cost
    }

    func apply(_ records: Records, batch: Int, at directory: String) async throws -> Cost {
        try await withSecondReplica(records, batch: batch, at: directory) { replica, log in
            try await Cost.of(records.count) { for entry in log { try await replica.apply(entry: entry) } }
        }
    }

    func snapshot(_ records: Records, batch: Int, at directory: String) async throws -> Cost {
        try await withSecondReplica(records, batch: batch, at: directory) { replica, log in
            for entry in log { try await replica.apply(entry: entry) }
            _ = try await replica.sync()
            return try await Cost.of(records.count) { _ = try await replica.writeSnapshot(to: directory + "/snapshot") }
        }
    }

    /// Lets `measure` apply the log that one replica has written to a second one.
    ///
    /// Both must have the same state in the end.
    private func withSecondReplica(
        _ records: Records,
        batch: Int,
        at directory: String,
        _ measure: (FailoverStateMachine, [LogEntry]) async throws -> Cost
    ) async throws -> Cost {
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        // Under valgrind there is no address space for two more maps of the usual size.
        var options = options
        options.mapSizeBytes = 1 << 30
        let log = MemoryLog()
        let cluster = try await log.identity().cluster
        let writer = try await FailoverStateMachine.open(at: directory + "/1", cluster: cluster, options: options)
        var replicaOptions = ReplicaOptions(name: "1")
        replicaOptions.logger = options.logger
        let replica = Replica(writer, log, options: replicaOptions)
        let running = Task { try await replica.run() }
        let controller = ReplicatedController(replica, compressionLevel: level)
        // The log must always have the same length, and the detector adds an entry in every quarter of this time.
        var configuration = Self.configuration
        configuration.suspectAfterMilliseconds = 86_400_000
        try await controller.configure(configuration)
        for part in (0..<records.count).parts(of: batch) {
            let writes = records.writes(part, firstSequence: UInt64(part.lowerBound + 1))
            try await controller.append(writes, to: Self.region)
        }
        running.cancel()
        _ = await running.result
        let reader = try await FailoverStateMachine.open(at: directory + "/2", cluster: cluster, options: options)
        let cost = try await measure(reader, Array(log.entries))
        guard try await reader.digest() == writer.digest() else {
            throw BenchError("\(name): two replicas that applied the same log have different states")
        }
        await reader.close()
        await writer.close()
        return cost
    }

    /// Runs the tool, which is built beside this program, on the closed store; the start of the tool counts too.
    func compact(_ directory: String) async throws -> Cost {
        await close()
        let tool = Process()
        tool.executableURL = URL(fileURLWithPath: CommandLine.arguments[0] + "/../holdfast").standardized
        tool.arguments = ["compact", directory, "--in-place", "--yes"]
        tool.standardOutput = FileHandle.nullDevice
        let cost = try await Cost.of(Int(next - head)) {
            try await withCheckedThrowingContinuation { (waiting: CheckedContinuation<Void, any Error>) in
                tool.terminationHandler = { _ in waiting.resume() }
                do { try tool.run() } catch { waiting.resume(throwing: error) }
            }
        }
        guard tool.terminationStatus == 0 else { throw BenchError("holdfast compact ended with an error") }
        try await open(directory)
        return cost
    }
}

/// A peer, whose blocking calls run on their own thread.
final class PeerContestant: Contestant {
    var name: String { kind.name }
    private let kind: PeerKind
    private var peer: Peer?
    private var next: UInt64 = 1
    private var head: UInt64 = 1
    private let queue = DispatchQueue(label: "holdfast.bench.peer")

    init(_ kind: PeerKind) { self.kind = kind }

    private func run<Value: Sendable>(_ body: @escaping @Sendable (Peer) throws -> Value) async throws -> Value {
        guard let peer else { throw BenchError("\(name) is not open") }
        return try await withCheckedThrowingContinuation { waiting in
            queue.async { waiting.resume(with: Result { try body(peer) }) }
        }
    }

    /// Runs `body` on that thread, and returns its cost without the time for switching threads.
    private func measure(_ entries: Int, _ body: @escaping @Sendable (Peer) throws -> Void) async throws -> Cost {
        try await run { try Cost.ofBlocking(entries, $0, body) }
    }

    func open(_ directory: String) async throws {
        let (kind, queue) = (kind, queue)
        peer = try await withCheckedThrowingContinuation { waiting in
            queue.async { waiting.resume(with: Result { try Peer(kind, at: directory) }) }
        }
    }

    func close() async { peer = nil }

    func append(_ records: Records, _ range: Range<Int>, batch: Int) async throws -> Cost {
        let first = next
        next += UInt64(range.count)
        return try await measure(range.count) { peer in
            for part in range.parts(of: batch) {
                try peer.append(records, part, first: first + UInt64(part.lowerBound - range.lowerBound))
            }
        }
    }

    func append(_ records: Records, _ range: Range<Int>, callers: Int) async throws -> Cost {
        let first = next
        next += UInt64(range.count)
        return try await measure(range.count) { try $0.append(records, range, first: first, callers: callers) }
    }

    /// The tasks that wait until the peer has written for them, and the first record that is not written yet.
    private struct Waiting: Sendable {
        var tasks: [CheckedContinuation<Void, any Error>] = []
        var isWriting = false
        var next: Int
    }

    /// Writes the records of all waiting tasks in one batch, as a service in Swift would do with such a store.
    func append(_ records: Records, _ range: Range<Int>, tasks count: Int) async throws -> Cost {
        guard let peer else { throw BenchError("\(name) is not open") }
        let (queue, first, taken) = (queue, next, Taken())
        next += UInt64(range.count)
        let state = SharedWaiting(Waiting(next: range.lowerBound))
        @Sendable func write() {
            while true {
                let (tasks, start) = state.value.withLock { waiting in
                    defer { (waiting.tasks, waiting.next) = ([], waiting.next + waiting.tasks.count) }
                    waiting.isWriting = !waiting.tasks.isEmpty
                    return (waiting.tasks, waiting.next)
                }
                guard !tasks.isEmpty else { return }
                let result = Result {
                    let position = first + UInt64(start - range.lowerBound)
                    try peer.append(records, start..<(start + tasks.count), first: position)
                }
                for task in tasks { task.resume(with: result) }
            }
        }
        return try await Cost.of(range.count) {
            try await withThrowingTaskGroup(of: Void.self) { group in
                for _ in 0..<count {
                    group.addTask {
                        while taken.next() < range.count {
                            try await withCheckedThrowingContinuation { task in
                                let begins = state.value.withLock { waiting in
                                    defer { waiting.isWriting = true }
                                    waiting.tasks.append(task)
                                    return !waiting.isWriting
                                }
                                if begins { queue.async(execute: write) }
                            }
                        }
                    }
                }
                try await group.waitForAll()
            }
        }
    }

    /// Shares the waiting tasks between the tasks and the peer's thread.
    private final class SharedWaiting: Sendable {
        let value: Mutex<Waiting>

        init(_ waiting: Waiting) { value = Mutex(waiting) }
    }

    func read(max: Int, into sum: inout RecordSum) async throws -> Cost {
        let entries = min(max, Int(next - head))
        let (cost, read) = try await run { peer in
            var read = RecordSum()
            let cost = try Cost.ofBlocking(entries, peer) { try $0.read(max: max, into: &read) }
            return (cost, read)
        }
        sum = read
        return cost
    }

    func replay(leaving: Int, batch: Int, into sum: inout RecordSum) async throws -> Cost {
        let end = next - UInt64(leaving)
        let (entries, before) = (Int(end - head), sum)
        let (cost, read) = try await run { peer in
            var read = before
            let cost = try Cost.ofBlocking(entries, peer) { peer in
                repeat {
                    let count = read.count
                    try peer.read(max: batch, into: &read)
                    guard read.count > count else { break }
                    try peer.acknowledge(through: read.last)
                } while read.last + 1 < end
            }
            return (cost, read)
        }
        sum = read
        head = end
        return cost
    }

    func acknowledge(batch: Int) async throws -> Cost {
        let (first, end) = (head, next)
        head = next
        return try await measure(Int(end - first)) { peer in
            for part in (Int(first)..<Int(end)).parts(of: batch) {
                try peer.acknowledge(through: UInt64(part.upperBound - 1))
            }
        }
    }

    func compact(_ directory: String) async throws -> Cost {
        let cost = try await measure(Int(next - head)) { try $0.compact() }
        await close()
        try await open(directory)
        return cost
    }
}

extension Cost {
    /// Runs a `body` that blocks, and returns its cost.
    fileprivate static func ofBlocking(_ entries: Int, _ peer: Peer, _ body: (Peer) throws -> Void) throws -> Cost {
        let start = Start()
        try body(peer)
        return start.cost(of: entries)
    }
}

extension Duration {
    /// In whole nanoseconds.
    var nanoseconds: UInt64 {
        UInt64(components.seconds) * 1_000_000_000 + UInt64(components.attoseconds / 1_000_000_000)
    }
}

extension Range<Int> {
    /// Its parts of this size; the last one may be smaller.
    func parts(of size: Int) -> [Range<Int>] {
        stride(from: lowerBound, to: upperBound, by: size).map { $0..<Swift.min($0 + size, upperBound) }
    }
}
