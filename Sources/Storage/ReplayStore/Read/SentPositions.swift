internal import Platform

/// Tracks how far each queue has been read for delivery, so that a removal can say which entries may still arrive.
///
/// A pause does not settle that question. A batch can be in flight, and a receiver can apply one whose send has timed
/// out, or whose acknowledgement was lost in a crash.
package final class SentPositions: Sendable {
    private struct State {
        var through: [UInt32: UInt64] = [:]
        var runningReads = 0
    }

    private let state: Lock<State>

    /// `ends`: The last position of each queue at the opening, up to which an earlier process may have sent it.
    init(ends: [UInt32: UInt64]) { state = Lock(State(through: ends)) }

    func beginRead() { state.withLock { $0.runningReads += 1 } }

    /// Ends a read that has returned the entries of a queue up to a position; nil if it returned none.
    func endRead(_ last: (queue: UInt32, position: UInt64)?) {
        state.withLock { state in
            state.runningReads -= 1
            if let last { state.through[last.queue] = max(state.through[last.queue] ?? 0, last.position) }
        }
    }

    /// A position beyond which no read that began before this call has returned an entry of the queue.
    package func through(of queue: UInt32) async -> UInt64 {
        for _ in 0..<100 {
            if let last = state.withLock({ $0.runningReads == 0 ? $0.through[queue, default: 0] : nil }) { return last }
            try? await Task.sleep(for: .milliseconds(1))
        }
        return .max
    }
}
