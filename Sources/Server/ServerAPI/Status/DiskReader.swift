private import Dispatch
internal import HoldfastCore
internal import HoldfastPlatform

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
    private let executor: ClosureExecutor
    private let state = Lock(State())

    /// Creates a reader whose reads count as work of the backend's store.
    init(_ backend: any Backend, timeoutMilliseconds: Int64, _ read: @escaping @Sendable () async -> Value) {
        self.timeoutMilliseconds = timeoutMilliseconds
        self.read = {
            if let disk = backend.target?.store.disk { await disk.timing { await read() } } else { await read() }
        }
        executor = ClosureExecutor { [queue = DispatchQueue(label: "holdfast.status")] in queue.async(execute: $0) }
    }

    /// Returns the current value, or else the previous one; nil if no read has finished yet.
    func value() async -> Value? {
        let now = System.elapsedMilliseconds
        guard state.withLock({ now - ($0.began.first ?? now) < timeoutMilliseconds }) else {
            return state.withLock { $0.last }
        }
        state.withLock { $0.began.append(now) }
        let task = Task.detached(executorPreference: executor) { [read, state] in
            let value = await read()
            state.withLock { state in
                state.last = value
                if let index = state.began.firstIndex(of: now) { state.began.remove(at: index) }
            }
            return value
        }
        return await withTimeout(milliseconds: timeoutMilliseconds) { await task.value } ?? state.withLock { $0.last }
    }
}
