internal import HoldfastPlatform

/// Tracks how far each queue has been handed out, so that a removal can say which entries may still arrive.
///
/// A pause does not settle that question. A batch can be in flight, and a receiver can apply one whose send has timed
/// out, or whose acknowledgement was lost in a crash.
package final class SentPositions: Sendable {
    private struct State {
        /// The last position of each queue that this process has returned to a consumer.
        var read: [UInt32: UInt64] = [:]
        /// The last position of each queue that a move has announced.
        var moved: [UInt32: UInt64] = [:]
        var runningReads = 0
    }

    private let ends: [UInt32: UInt64]
    private let state = Lock(State())

    /// `ends`: The last position of each queue at the opening, up to which an earlier process may have sent it.
    init(ends: [UInt32: UInt64]) { self.ends = ends }

    package func beginRead() { state.withLock { $0.runningReads += 1 } }

    /// Ends a read that has returned the entries of a queue up to a position; nil if it returned none.
    package func endRead(_ last: (queue: UInt32, position: UInt64)?) {
        state.withLock { state in
            state.runningReads -= 1
            guard let last, last.position > state.read[last.queue] ?? 0 else { return }
            state.read[last.queue] = last.position
        }
    }

    /// Records that a move is about to copy the entries of a queue up to a position.
    package func beginMove(of queue: UInt32, through position: UInt64) {
        state.withLock { $0.moved[queue] = max($0.moved[queue] ?? 0, position) }
    }

    /// A position beyond which no move has copied an entry of the queue since the opening.
    package func highestMoved(from queue: UInt32) -> UInt64 { state.withLock { $0.moved[queue] ?? 0 } }

    /// A position beyond which no read that began before this call has returned an entry of the queue.
    package func highestSent(of queue: UInt32) async -> UInt64 {
        for _ in 0..<100 {
            if let last = state.withLock({ $0.runningReads == 0 ? $0.read[queue] ?? 0 : nil }) {
                return max(last, ends[queue] ?? 0)
            }
            try? await Task.sleep(for: .milliseconds(1))
        }
        return .max
    }
}
