internal import HoldfastPlatform

/// The delays with which a busy replay combines its acknowledgements, and its small batches.
///
/// An acknowledgement costs a sync that the appends wait for, or an entry of the replicated log, and a batch has a
/// fixed cost however small it is. Neither delay applies to the first write after a quiet period.
///
/// The delays only tune the throughput, so they use the system's clock: a user's `ManualTime` stands still.
struct Coalescing {
    static let acknowledgementMilliseconds: Int64 = 20
    private static let smallBatchMilliseconds: Int64 = 2

    /// The monotonic clock, which measures and times both delays.
    struct Clock: TimeSource {
        var wallMilliseconds: Int64 { System.wallMilliseconds }
        var elapsedMilliseconds: Int64 { Int64(System.monotonicNanoseconds / 1_000_000) }

        func sleep(milliseconds: Int64) async throws {
            try await Task.sleep(for: .milliseconds(milliseconds), clock: .suspending)
        }
    }

    private var acknowledgementDue: UInt64 = 0
    private var batchDue: UInt64 = 0

    /// The milliseconds for which the next acknowledgement may wait.
    var acknowledgementDelay: Int64 { Self.milliseconds(until: acknowledgementDue) }
    /// The milliseconds for which the next batch waits for more writes.
    var batchDelay: Int64 { Self.milliseconds(until: batchDue) }

    mutating func recordAcknowledgement() { acknowledgementDue = Self.time(in: Self.acknowledgementMilliseconds) }

    /// `isSmall`: Whether the batch has reached the end of the queue, and is less than half full.
    mutating func recordBatch(isSmall: Bool) { batchDue = isSmall ? Self.time(in: Self.smallBatchMilliseconds) : 0 }

    private static func time(in milliseconds: Int64) -> UInt64 {
        System.monotonicNanoseconds + UInt64(milliseconds) * 1_000_000
    }

    /// Rounds up, so that a sleep does not end before `time`; 0 if that has passed.
    private static func milliseconds(until time: UInt64) -> Int64 {
        Int64((time - min(time, System.monotonicNanoseconds) + 999_999) / 1_000_000)
    }
}
