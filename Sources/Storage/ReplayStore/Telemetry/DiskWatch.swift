private import HoldfastPlatform
private import Synchronization

/// How long a store's disk operations are taking.
///
/// An operation is a transaction, a background checkpoint, or periodic work such as a replica's maintenance round.
package struct DiskDelay: Sendable, Hashable, Codable {
    /// An operation that takes this long is slow.
    package static let slowMilliseconds: Int64 = 1000
    /// The disk is faulty once one operation, or a run of slow ones, has taken this long.
    package static let faultMilliseconds: Int64 = 5000

    /// The age of the oldest unfinished operation; 0 if there is none.
    package var pendingMs: Int64 = 0
    /// The number of operations in the current run of slow ones, including an unfinished one.
    package var slowOperations = 0
    /// The total duration of those operations.
    package var slowMs: Int64 = 0
    /// How long ago the last of them ended; 0 while one is unfinished.
    package var calmMs: Int64 = 0

    /// Other releases read and write this JSON, so a key never changes, and a new property must be optional.
    private enum CodingKeys: String, CodingKey {
        case pendingMs = "pendingMs"
        case slowOperations = "slowOperations"
        case slowMs = "slowMs"
        case calmMs = "calmMs"
    }

    package init() {}

    /// The mean duration of the recent slow operations; 0 if there were none.
    package var meanSlowMs: Int64 { slowMs / Int64(max(1, slowOperations)) }
    /// Whether an operation does not finish.
    package var isStalled: Bool { pendingMs >= Self.faultMilliseconds }
    /// Whether the disk is stalled or persistently slow.
    ///
    /// One slow operation that has finished does not count, because a pause of the whole process looks the same.
    package var isFaulty: Bool { isStalled || slowOperations > 1 && slowMs >= Self.faultMilliseconds }

    /// What is wrong, as the rest of a sentence that begins with "The disk"; nil unless the disk is faulty.
    package var diagnosis: String? {
        if isStalled { return "has stalled: an operation has been waiting for \(pendingMs / 1000) s" }
        return isFaulty ? "is slow: \(slowOperations) operations have taken \(slowMs / 1000) s" : nil
    }
}

/// The recent slow operations of a disk.
///
/// The run ends when there has been none for ten seconds.
struct SlowRun: Sendable {
    private static let memoryMilliseconds: Int64 = 10_000

    private var (operations, milliseconds, endedAt): (Int, Int64, Int64) = (0, 0, 0)

    /// Records a slow operation that ended at `now` and took `duration` milliseconds.
    mutating func add(_ duration: Int64, now: Int64) {
        if now - duration - endedAt > Self.memoryMilliseconds { self = Self() }
        (operations, milliseconds, endedAt) = (operations + 1, milliseconds + duration, now)
    }

    /// The delay at the time `now`, at which the oldest unfinished operation has the age `pending`.
    func delay(pending: Int64, now: Int64) -> DiskDelay {
        var (run, delay) = (self, DiskDelay())
        if pending >= DiskDelay.slowMilliseconds { run.add(pending, now: now) }
        delay.pendingMs = pending
        guard run.operations > 0, now - run.endedAt <= Self.memoryMilliseconds else { return delay }
        (delay.slowOperations, delay.slowMs, delay.calmMs) = (run.operations, run.milliseconds, now - run.endedAt)
        return delay
    }
}

/// Times a store's disk operations, so that other threads can judge the disk without touching it.
package final class DiskWatch: Sendable {
    /// When the running transaction and the running checkpoint began, in monotonic nanoseconds; 0 if none is running.
    private let transactionBegan = Atomic<UInt64>(0)
    private let checkpointBegan = Atomic<UInt64>(0)
    private let isOnCallersThread = Atomic(false)
    private let state = Lock(State())

    private struct State: Sendable {
        var slow = SlowRun()
        var clock = SteadyClock(at: DiskWatch.now)
        /// When each unfinished call of ``DiskWatch/timing(_:)`` began, on `clock`, oldest first.
        var began: [Int64] = []
    }

    private static var now: Int64 { Int64(System.monotonicNanoseconds / 1_000_000) }

    /// The age of the running transaction in milliseconds; 0 if there is none.
    package var transactionMilliseconds: Int64 { Self.age(transactionBegan.load(ordering: .relaxed)) }

    /// How long the running transaction has been blocking its caller's thread, which may be an event loop.
    package var blockingMilliseconds: Int64 { isOnCallersThread.load(ordering: .relaxed) ? transactionMilliseconds : 0 }

    package var delay: DiskDelay {
        let pending = max(transactionMilliseconds, Self.age(checkpointBegan.load(ordering: .relaxed)))
        return state.withLock { state in
            let now = Self.now
            let steady = state.clock.advance(to: now)
            return state.slow.delay(pending: max(pending, steady - (state.began.first ?? steady)), now: now)
        }
    }

    /// Runs work that is quick on a healthy disk, and counts it as an unfinished operation, whatever it waits for.
    ///
    /// The work also waits while the whole process gets no processor time, so its age grows only as long as some task
    /// keeps reading ``delay``.
    package func timing<Value, Failure: Error>(_ work: () async throws(Failure) -> Value) async throws(Failure) -> Value
    {
        let began = state.withLock { state in
            let steady = state.clock.advance(to: Self.now)
            state.began.append(steady)
            return steady
        }
        defer { state.withLock { if let index = $0.began.firstIndex(of: began) { $0.began.remove(at: index) } } }
        return try await work()
    }

    func beginTransaction(isOnCallersThread: Bool) {
        self.isOnCallersThread.store(isOnCallersThread, ordering: .relaxed)
        transactionBegan.store(System.monotonicNanoseconds, ordering: .relaxed)
    }

    /// Records that the transaction has ended at `now`, in monotonic nanoseconds.
    func endTransaction(at now: UInt64) {
        let duration = Int64((now - transactionBegan.exchange(0, ordering: .relaxed)) / 1_000_000)
        guard duration >= DiskDelay.slowMilliseconds else { return }
        state.withLock { $0.slow.add(duration, now: Int64(now / 1_000_000)) }
    }

    /// Runs a background checkpoint.
    ///
    /// It counts only while it is unfinished, because no caller waits for it.
    func timeCheckpoint<Value>(_ body: () -> Value) -> Value {
        checkpointBegan.store(System.monotonicNanoseconds, ordering: .relaxed)
        defer { checkpointBegan.store(0, ordering: .relaxed) }
        return body()
    }

    private static func age(_ began: UInt64) -> Int64 {
        began == 0 ? 0 : Int64((System.monotonicNanoseconds - began) / 1_000_000)
    }
}
