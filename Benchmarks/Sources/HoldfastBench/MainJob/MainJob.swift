import Foundation
import Synchronization

/// A workload in which callers append for several regions while everything is delivered.
struct MainJob: Sendable {
    var callers = 1
    var writesPerCall = 1
    var regions = 2
    var valueSize = 128
    /// Whether the last region accepts nothing, so that its queue grows.
    var hasOutage = false
    /// The number of calls per second; nil if each caller repeats its call at once.
    var callsPerSecond: Int?

    static let all =
        [1, 16, 64].map { MainJob(callers: $0) } + [
            MainJob(callers: 64, regions: 5), MainJob(writesPerCall: 16), MainJob(writesPerCall: 256),
            MainJob(callers: 4, writesPerCall: 256), MainJob(callers: 16, valueSize: 1024),
            MainJob(callers: 16, valueSize: 16_384), MainJob(callers: 4, writesPerCall: 64, valueSize: 4096),
            MainJob(regions: 3, hasOutage: true), MainJob(callers: 64, regions: 3, hasOutage: true),
            MainJob(callers: 4, writesPerCall: 256, regions: 3, hasOutage: true), MainJob(callsPerSecond: 20),
        ]

    /// The callers, the writes in a call, the size of a value and the regions, as in `64x1-128-2`.
    var name: String {
        "\(callers)x\(writesPerCall)-\(valueSize)-\(regions)" + (hasOutage ? "-outage" : "")
            + (callsPerSecond == nil ? "" : "-light")
    }

    var reachableRegions: Int { hasOutage ? regions - 1 : regions }

    /// The result of one run; the times are in microseconds.
    struct Figures: Sendable {
        /// The rate until the last write has been delivered and removed.
        var writesPerSecond: Double
        var appendMedian: Double
        var appendPercentile99: Double
        /// The median time from the start of a call until the first region has its writes.
        var arrivalMedian: Double
        var processorPerWrite: Double
    }

    private struct Call: Sendable {
        var last: UInt64
        var began: ContinuousClock.Instant
        var duration: Duration
    }

    /// Appends for this long, and checks that every reachable region has received each write once.
    func run(on outbox: any Outbox, _ arrivals: Arrivals, for duration: Duration) async throws -> Figures {
        // The first transactions of a store also create its files.
        var warmedUp: UInt64 = 0
        for number in 0..<20 { warmedUp = try await outbox.append(number * writesPerCall, count: writesPerCall) }
        try await outbox.waitUntilEmpty()

        let (start, began) = (Cost.Start(), ContinuousClock.now)
        let calls = try await withThrowingTaskGroup(of: [Call].self) { group in
            for caller in 0..<callers {
                group.addTask { try await call(outbox, as: caller, from: began, for: duration) }
            }
            return try await group.reduce(into: []) { $0 += $1 }
        }
        try await outbox.waitUntilEmpty()
        let cost = start.cost(of: calls.count * writesPerCall)
        try arrivals.verify(count: Int(warmedUp) + cost.entries)

        let durations = calls.map { $0.duration / .microseconds(1) }.sorted()
        let delays = zip(calls, arrivals.times(of: calls.map(\.last))).map { ($1 - $0.began) / .microseconds(1) }
        return Figures(
            writesPerSecond: Double(cost.entries) * 1e9 / Double(cost.nanoseconds),
            appendMedian: durations[durations.count / 2],
            appendPercentile99: durations[durations.count * 99 / 100],
            arrivalMedian: delays.sorted()[delays.count / 2],
            processorPerWrite: Double(cost.cpuNanoseconds) / 1000 / Double(cost.entries)
        )
    }

    private func call(_ outbox: any Outbox, as caller: Int, from start: ContinuousClock.Instant, for duration: Duration)
        async throws -> [Call]
    {
        var calls: [Call] = []
        repeat {
            if let callsPerSecond { try await Task.sleep(until: start + .seconds(calls.count + 1) / callsPerSecond) }
            let began = ContinuousClock.now
            let last = try await outbox.append(caller * 61 + calls.count * writesPerCall, count: writesPerCall)
            calls.append(Call(last: last, began: began, duration: .now - began))
        } while ContinuousClock.now < start + duration
        return calls
    }
}

/// A store that queues writes for several regions, and delivers them to ``Arrivals`` in the background.
protocol Outbox: Sendable {
    /// Durably queues `count` records from the number `first` on, and returns the position of the last one.
    func append(_ first: Int, count: Int) async throws -> UInt64
    /// Returns once the reachable regions have received everything, and its removal is durable.
    func waitUntilEmpty() async throws
    func close() async
}

/// What the regions have received.
final class Arrivals: Sendable {
    private struct State {
        var sums: [RecordSum]
        /// The last position of each batch of the first region.
        var batches: [(through: UInt64, time: ContinuousClock.Instant)] = []
    }

    private let state: Mutex<State>

    init(regions: Int) { state = Mutex(State(sums: Array(repeating: RecordSum(), count: regions))) }

    /// Lets `body` add a batch to the checksum of a region.
    func receive(in region: Int, _ body: (inout RecordSum) throws -> Void) rethrows {
        var sum = state.withLock { $0.sums[region] }
        try body(&sum)
        let now = ContinuousClock.now
        state.withLock { [sum] state in
            state.sums[region] = sum
            if region == 0 { state.batches.append((sum.last, now)) }
        }
    }

    func verify(count: Int) throws(BenchError) {
        let sums = state.withLock { $0.sums }
        guard sums.allSatisfy({ $0.count == count && $0 == sums[0] }) else {
            throw BenchError("the regions have received \(sums.map(\.count)) of \(count) writes, or different ones")
        }
    }

    /// When the first region received each of these positions.
    func times(of positions: [UInt64]) -> [ContinuousClock.Instant] {
        var batches = state.withLock { $0.batches }[...]
        var times = Array(repeating: ContinuousClock.now, count: positions.count)
        for index in positions.indices.sorted(by: { positions[$0] < positions[$1] }) {
            batches = batches.drop { $0.through < positions[index] }
            times[index] = batches[batches.startIndex].time
        }
        return times
    }
}
