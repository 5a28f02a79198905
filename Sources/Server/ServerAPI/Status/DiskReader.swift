private import Dispatch
internal import Platform

/// Reads a value from the disk for the probes, the metrics and the status, which must not wait for a disk that hangs.
///
/// The reads run on a thread of their own. If one misses the timeout, its caller gets the previous value. So do all
/// later callers until that read has finished, which keeps reads from piling up.
final class DiskReader<Value: Sendable>: Sendable {
    private struct State {
        var last: Value?
        /// When each unfinished read began, oldest first.
        var began: [Int64] = []
    }

    private let timeoutMilliseconds: Int64
    private let read: @Sendable () async -> Value
    private let executor: HandedExecutor
    private let state = Lock(State())

    init(timeoutMilliseconds: Int64, _ read: @escaping @Sendable () async -> Value) {
        (self.timeoutMilliseconds, self.read) = (timeoutMilliseconds, read)
        executor = HandedExecutor { [queue = DispatchQueue(label: "holdfast.status")] in queue.async(execute: $0) }
    }

    /// The age of the oldest read that has missed the timeout and is still unfinished; 0 if there is none.
    var overdueMilliseconds: Int64 {
        let age = state.withLock { $0.began.first }.map { System.elapsedMilliseconds - $0 } ?? 0
        return age < timeoutMilliseconds ? 0 : age
    }

    /// Returns the current value, or else the previous one; nil if no read has finished yet.
    func value() async -> Value? {
        guard overdueMilliseconds == 0 else { return state.withLock { $0.last } }
        let now = System.elapsedMilliseconds
        state.withLock { $0.began.append(now) }
        let task = Task.detached(executorPreference: executor) { [read, state] in
            let value = await read()
            state.withLock { state in
                state.last = value
                if let index = state.began.firstIndex(of: now) { state.began.remove(at: index) }
            }
            return value
        }
        return await within(timeoutMilliseconds) { await task.value } ?? state.withLock { $0.last }
    }
}
