private import HoldfastPlatform

extension TimeSource {
    /// A time source for periodic work, whose sleeps may end a quarter of a second early or late.
    ///
    /// Never use it for the deadline of a lease or of a proposal. Only the system's clock is rounded, so a test's clock
    /// stays exact.
    package var coarse: any TimeSource { self is SystemTime ? CoarseTime() : self }
}

/// The system's clock, with sleeps that end at the nearest tick of the `SharedTimer`.
package struct CoarseTime: TimeSource {
    package init() {}

    package var wallMilliseconds: Int64 { System.wallMilliseconds }
    package var elapsedMilliseconds: Int64 { System.elapsedMilliseconds }

    package func sleep(milliseconds: Int64) async throws { try await SharedTimer.sleep(milliseconds: milliseconds) }
}
