internal import HoldfastCore
internal import HoldfastPlatform
internal import ReplayStore

/// Tracks this process's in-flight proposals, limits their number and size, and delivers their outcomes.
final class ProposalTable: Sendable {
    /// How the wait for a proposal ended.
    enum Resolution: Sendable {
        case outcome(ProposalOutcome)
        /// The replica may have applied the command without delivering its outcome, so the caller must propose it
        /// again.
        case retry
        /// The replica has stopped, with an error or without.
        case ended(HoldfastError?)
        /// The time is up, or the task was cancelled.
        case timeout
    }

    private struct Waiter: Sendable {
        var number: UInt64
        var deadline: Int64
        var continuation: CheckedContinuation<Resolution, Never>
    }

    private struct State: Sendable {
        var waiting: [ProposalID: Waiter] = [:]
        /// Outcomes that arrived before `wait(for:)` was called.
        var earlyOutcomes: [ProposalID: ProposalOutcome] = [:]
        var registered: Set<ProposalID> = []
        var entries = 0
        var bytes = 0
        var next: UInt64 = 0
        var isTimerRunning = false
        /// The result of every wait once the replica has stopped.
        var finalResolution: Resolution?
    }

    private let state = Lock(State())
    private let entriesMax: Int
    private let bytesMax: Int

    init(_ options: ReplicaOptions) {
        entriesMax = options.windowEntriesMax
        bytesMax = options.windowBytesMax
    }

    /// Counts a proposal of `bytes` bytes as in flight; returns false if that would exceed the limit on count or size.
    func admit(bytes: Int) -> Bool {
        state.withLock { state in
            guard state.entries < entriesMax, state.entries == 0 || state.bytes + bytes <= bytesMax else {
                return false
            }
            state.entries += 1
            state.bytes += bytes
            return true
        }
    }

    func release(bytes: Int) {
        state.withLock { state in
            state.entries -= 1
            state.bytes -= bytes
            assert(state.entries >= 0 && state.bytes >= 0, "\(state.entries) proposals have \(state.bytes) bytes")
        }
    }

    /// Registers a proposal, so that its outcome is buffered if it arrives before `wait(for:)` is called.
    func register(_ id: ProposalID) { state.withLock { _ = $0.registered.insert(id) } }

    /// Whether the outcome has arrived, so that `wait(for:)` returns at once.
    func hasOutcome(of id: ProposalID) -> Bool { state.withLock { $0.earlyOutcomes[id] != nil } }

    func unregister(_ id: ProposalID) {
        state.withLock { state in
            state.registered.remove(id)
            state.earlyOutcomes[id] = nil
        }
    }

    /// Delivers the outcome of an entry to the task that waits for it.
    func resolve(_ entry: AppliedEntry) {
        guard let id = entry.id else { return }
        let waiter = state.withLock { state -> CheckedContinuation<Resolution, Never>? in
            guard state.registered.contains(id) else { return nil }
            if let waiter = state.waiting.removeValue(forKey: id) { return waiter.continuation }
            state.earlyOutcomes[id] = entry.outcome
            return nil
        }
        waiter?.resume(returning: .outcome(entry.outcome))
    }

    /// Ends all waits with `retry`, so that the callers propose their commands again.
    func retryAll() { resumeAll(with: .retry) }

    /// Ends all waits, because the replica applies nothing more.
    func end(with failure: HoldfastError?) {
        state.withLock { $0.finalResolution = .ended(failure) }
        resumeAll(with: .ended(failure))
    }

    private func resumeAll(with resolution: Resolution) {
        let waiting = state.withLock { state in
            defer { state.waiting = [:] }
            return state.waiting
        }
        for waiter in waiting.values { waiter.continuation.resume(returning: resolution) }
    }

    /// Waits for the outcome of a proposal, after `register(_:)`.
    ///
    /// The wait also ends when the task is cancelled, and soon after `deadline`, on the clock of `source`.
    func wait(for id: ProposalID, until deadline: Int64, _ source: any TimeSource) async -> Resolution {
        let number = state.withLock { state in
            state.next += 1
            return state.next
        }
        return await withTaskCancellationHandler {
            await withCheckedContinuation { continuation in
                let (now, isTimed) = state.withLock { state -> (Resolution?, Bool) in
                    if let outcome = state.earlyOutcomes.removeValue(forKey: id) { return (.outcome(outcome), true) }
                    if let ending = state.finalResolution { return (ending, true) }
                    if Task.isCancelled { return (.timeout, true) }
                    assert(state.waiting[id] == nil, "two tasks wait for \(id)")
                    state.waiting[id] = Waiter(number: number, deadline: deadline, continuation: continuation)
                    defer { state.isTimerRunning = true }
                    return (nil, state.isTimerRunning)
                }
                if let now { continuation.resume(returning: now) }
                if !isTimed { startTimeoutTask(source) }
            }
        } onCancel: {
            let waiter = state.withLock { state -> Waiter? in
                guard state.waiting[id]?.number == number else { return nil }
                return state.waiting.removeValue(forKey: id)
            }
            waiter?.continuation.resume(returning: .timeout)
        }
    }

    /// Starts a task that times out overdue waits, and that exits when there are no more waiters.
    ///
    /// One task does this for all waits: a timer for each would cost more than the rest of a proposal.
    private func startTimeoutTask(_ source: any TimeSource) {
        Task {
            var isNeeded = true
            while isNeeded {
                try? await source.sleep(milliseconds: 100)
                let now = source.elapsedMilliseconds
                let overdue = state.withLock { state -> [Waiter] in
                    let overdue = state.waiting.filter { $0.value.deadline <= now }
                    for id in overdue.keys { state.waiting[id] = nil }
                    isNeeded = !state.waiting.isEmpty
                    state.isTimerRunning = isNeeded
                    return Array(overdue.values)
                }
                for waiter in overdue { waiter.continuation.resume(returning: .timeout) }
            }
        }
    }
}
