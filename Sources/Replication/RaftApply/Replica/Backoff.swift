internal import HoldfastCore

/// Exponential backoff with jitter.
struct Backoff: Sendable {
    private var milliseconds: Int64 = 50

    /// Waits; returns at once when the task is cancelled.
    mutating func pause(_ source: any TimeSource) async {
        try? await source.sleep(milliseconds: Int64.random(in: milliseconds / 2...milliseconds))
        milliseconds = min(milliseconds * 2, 2000)
    }
}
