internal import HoldfastPlatform
public import ReplayStore

/// How recent the data of a read must be.
public enum ReadConsistency: Sendable, Hashable {
    /// Whatever this replica has applied so far, which may be stale.
    case local
    /// At least everything up to an index, such as the index of a write.
    case index(UInt64)
    /// Everything that was acknowledged to any client before the read began.
    case linearizable
}

extension Replica {
    /// Waits until a read of this replica is as recent as requested.
    ///
    /// After a plug's start, a linearizable read also waits for the session that ``RaftPlug/checkAppend(_:to:)`` needs,
    /// but does not fail if that cannot be opened.
    ///
    /// - Returns: An index that this replica has applied.
    /// - Throws: `HoldfastError`, with `logUnavailable`, `cancelled`, `full`, or the reason why the replica has
    ///   stopped.
    @discardableResult
    public func wait(for consistency: ReadConsistency) async throws(HoldfastError) -> UInt64 {
        let index: UInt64
        switch consistency {
        case .local:
            if let failure = stateMachine.failure { throw failure }
            return stateMachine.applied.index
        case .index(let wanted): index = wanted
        case .linearizable: index = try await engine.barrier()
        }
        if index > stateMachine.applied.index { try checkDisk() }
        if case .callbacks(let engine) = source { engine.applier.queue.flush(through: index) }
        guard await applied.wait(for: index) else {
            if let failure = stateMachine.failure { throw failure }
            try checkDisk()
            // A plug ends its replica just before it closes the state machine.
            if case .callbacks = source, !Task.isCancelled { throw .plugClosed }
            throw HoldfastError(
                code: Task.isCancelled ? .cancelled : .logUnavailable,
                message: "The read needs index \(index), and this replica has applied \(stateMachine.applied.index)."
            )
        }
        if consistency == .linearizable { await attemptFirstSession() }
        return index
    }
}

/// Resumes the tasks that wait for an index, once it is applied.
final class AppliedSignal: Sendable {
    private struct State: Sendable {
        var index: UInt64
        var isEnded = false
        var waiting: [(index: UInt64, number: UInt64, continuation: CheckedContinuation<Bool, Never>)] = []
        var next: UInt64 = 0
    }

    private let state: Lock<State>

    init(_ index: UInt64) { state = Lock(State(index: index)) }

    var index: UInt64 { state.withLock { $0.index } }

    func advance(to index: UInt64) {
        let ready = state.withLock { state -> [CheckedContinuation<Bool, Never>] in
            state.index = max(state.index, index)
            let ready = state.waiting.filter { $0.index <= state.index }
            state.waiting.removeAll { $0.index <= state.index }
            return ready.map(\.continuation)
        }
        for continuation in ready { continuation.resume(returning: true) }
    }

    func end() {
        state.withLock { $0.isEnded = true }
        interrupt()
    }

    /// Ends the current waits without success.
    func interrupt() {
        let waiting = state.withLock { exchange(&$0.waiting, with: []) }
        for waiter in waiting { waiter.continuation.resume(returning: false) }
    }

    /// Returns true once `index` is applied; false if the wait is interrupted or the task is cancelled.
    func wait(for index: UInt64) async -> Bool {
        let number = state.withLock { state in
            state.next += 1
            return state.next
        }
        return await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let now = state.withLock { state -> Bool? in
                    if state.index >= index { return true }
                    if state.isEnded || Task.isCancelled { return false }
                    state.waiting.append((index, number, continuation))
                    return nil
                }
                if let now { continuation.resume(returning: now) }
            }
        } onCancel: {
            let waiter = state.withLock { state -> CheckedContinuation<Bool, Never>? in
                guard let place = state.waiting.firstIndex(where: { $0.number == number }) else { return nil }
                return state.waiting.remove(at: place).continuation
            }
            waiter?.resume(returning: false)
        }
    }
}
