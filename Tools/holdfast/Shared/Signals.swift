import Dispatch
import HoldfastPlatform

/// Receives signals, which do not end the process while this object exists.
///
/// A signal within 0.2 seconds after the first is ignored, because `timeout` and terminals can send the same signal
/// twice, to the process and to its group.
final class Signals: Sendable {
    /// The numbers of the received signals.
    let numbers: AsyncStream<CInt>
    private let sources: [DispatchSource]

    private static let queue = DispatchQueue(label: "holdfast.signals")
    private static let sameSignalNanoseconds: UInt64 = 200_000_000

    /// Returns when the signal handlers are active.
    init(_ caught: [CInt]) async {
        let (numbers, continuation) = AsyncStream.makeStream(of: CInt.self)
        self.numbers = numbers
        // `makeSignalSource` always returns this class, which is `Sendable`; its declared protocol is not.
        sources = caught.compactMap {
            DispatchSource.makeSignalSource(signal: $0, queue: Self.queue) as? DispatchSource
        }
        let first = Lock<UInt64?>(nil)
        for (number, source) in zip(caught, sources) {
            source.setEventHandler {
                let now = System.monotonicNanoseconds
                let isSame = first.withLock { first in
                    defer { first = first ?? now }
                    return first.map { now - $0 < Self.sameSignalNanoseconds } ?? false
                }
                if !isSame { continuation.yield(number) }
            }
            await withCheckedContinuation { caught in
                source.setRegistrationHandler { caught.resume() }
                source.resume()
            }
        }
    }

    deinit { for source in sources { source.cancel() } }
}
