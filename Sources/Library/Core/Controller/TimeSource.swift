private import HoldfastPlatform
internal import RegionFailover
package import ReplayFormat
private import ReplayStore
private import Synchronization

/// The source of a controller's time.
///
/// It also times the controller's replay, its changes of the primary, and its ``RegionService`` or
/// ``ReplicatedDatabase``. Except in the replay, their polling and their timeouts also follow the system's clock, so
/// they continue while a test has stopped this one. Leases expire only by this source. The timeouts of sockets and the
/// measurements of disks use the system's clocks.
public protocol TimeSource: Sendable {
    /// The wall clock, in milliseconds since 1970 UTC.
    ///
    /// The controller's time is set from it when the store is created, after a restart of the machine, and when an
    /// operator accepts the clock.
    var wallMilliseconds: Int64 { get }
    /// A clock that never goes back, in milliseconds from any starting point; it also runs while the machine sleeps.
    var elapsedMilliseconds: Int64 { get }
    /// An ID of the machine's current boot; nil, the default, if it is unknown.
    ///
    /// If a store is reopened with the same boot ID, its time advances by the difference in ``elapsedMilliseconds``,
    /// and the wall clock is ignored.
    var bootIdentity: String? { get }
    /// Sleeps for a number of milliseconds; throws if the task is cancelled first.
    func sleep(milliseconds: Int64) async throws
}

extension TimeSource {
    /// The default implementation, which returns nil: the boot ID is unknown.
    public var bootIdentity: String? { nil }

    /// The readings of all clocks at one moment.
    package var reading: StoreClock.Reading {
        StoreClock.Reading(
            boot: bootIdentity,
            elapsed: elapsedMilliseconds,
            wall: Timestamp(milliseconds: wallMilliseconds)
        )
    }

    /// The default implementation, which sleeps on the system's clock.
    public func sleep(milliseconds: Int64) async throws { try await System.sleep(milliseconds: milliseconds) }

    /// Runs `body` with a timeout; on expiry, cancels it, waits for it to end and returns nil.
    package func run<Value: Sendable>(within milliseconds: Int64, _ body: @escaping @Sendable () async throws -> Value)
        async throws -> Value?
    {
        try await withThrowingTaskGroup(of: Value?.self) { group in
            group.addTask { try await body() }
            group.addTask {
                try await sleep(milliseconds: milliseconds)
                return nil
            }
            defer { group.cancelAll() }
            return try await group.next() ?? nil
        }
    }
}

/// The system's clocks: `CLOCK_REALTIME` and `CLOCK_BOOTTIME`.
public struct SystemTime: TimeSource {
    /// Creates a time source that reads the system's clocks; it has no state of its own.
    public init() {}

    /// Milliseconds since 1970 UTC.
    public var wallMilliseconds: Int64 { System.wallMilliseconds }
    /// Milliseconds since the machine started.
    public var elapsedMilliseconds: Int64 { System.elapsedMilliseconds }

    /// The kernel's boot ID, with the offset of the container's boot clock if it differs from that of the host.
    public var bootIdentity: String? {
        guard let boot = Self.lines("/proc/sys/kernel/random/boot_id").first, !boot.isEmpty else { return nil }
        let offset = Self.lines("/proc/self/timens_offsets").first { $0.hasPrefix("boottime") } ?? ""
        let numbers = offset.utf8.split(separator: UInt8(ascii: " ")).dropFirst().map(Substring.init)
        return ([boot] + (numbers.allSatisfy { $0 == "0" } ? [] : numbers)).joined(separator: " ")
    }

    private static func lines(_ path: String) -> [Substring] {
        let text = String(decoding: (try? File(path, 0).read(atMost: 256)) ?? [], as: UTF8.self)
        return text.utf8.split(separator: UInt8(ascii: "\n")).map(Substring.init)
    }
}

/// The controller's time: the machine's boot clock plus a constant offset.
///
/// Setting the wall clock while the controller runs therefore has no effect.
final class ControllerClock: ControllerTime {
    let source: any TimeSource
    private let zero: Atomic<Int64>

    init(_ source: any TimeSource, _ clock: StoreClock) {
        self.source = source
        zero = Atomic(clock.zero.milliseconds)
    }

    var wall: Timestamp { Timestamp(milliseconds: source.wallMilliseconds) }

    var now: Timestamp {
        Timestamp(milliseconds: zero.load(ordering: .relaxed)).advanced(by: source.elapsedMilliseconds)
    }

    /// Replaces the offset between the boot clock and the controller's time, and returns the previous offset.
    @discardableResult
    func replaceOffset(_ zero: Timestamp) -> Timestamp {
        Timestamp(milliseconds: self.zero.exchange(zero.milliseconds, ordering: .relaxed))
    }
}
