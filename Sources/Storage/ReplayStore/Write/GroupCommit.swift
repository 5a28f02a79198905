internal import Dispatch
internal import Logging
internal import Platform
private import Synchronization

/// Collects work for the store's transactions.
///
/// Callers add work and wait. One transaction runs all waiting work. It runs on the thread of the last caller that is
/// expected, if that is fast; otherwise on the writer thread.
final class GroupCommit: Sendable {
    let staged = Lock(Staged())
    /// Runs the transactions, on the writer thread or on that of a caller; nil while the store is not open.
    let transactor = Lock<Transactor?>(nil)
    private let wake = DispatchSemaphore(value: 0)
    /// Wakes tasks when queues have changed.
    let signal = QueueSignal()
    /// The error of the last append, if it found no disk space; otherwise nil.
    let spaceRefusal = Lock<HoldfastError?>(nil)

    /// Adds work for the next transaction; returns an error if the store accepts no more work.
    ///
    /// `bytes`: The bytes that the work stores; `Int.max` if it can take long.
    ///
    /// The caller may have to run the transaction. To wake the writer thread, and to be woken by it, takes about half as
    /// long as a sync.
    func submit(bytes: Int, _ change: (inout Staged) -> Void) -> HoldfastError? {
        let (error, wakes, work) = staged.withLock { staged -> (HoldfastError?, Bool, Work?) in
            if let poison = staged.poison { return (poison, false, nil) }
            guard !staged.isClosing else { return (Self.closed, false, nil) }
            change(&staged)
            staged.add(bytes: bytes)
            if let work = staged.lead() { return (nil, false, work) }
            return (nil, staged.takeWake(), nil)
        }
        if wakes { wake.signal() }
        if let work { perform(work) }
        return error
    }

    /// Runs a transaction on this thread: the writer thread, or that of a caller.
    func perform(_ work: Work) {
        let next = transactor.withLock { $0?.perform(work) }
        let wakes = staged.withLock { staged in
            staged.goOn(next ?? Transactor.Next())
            return staged.takeWake()
        }
        if wakes { wake.signal() }
    }

    /// Removes an append, if its transaction has not begun.
    func cancel(_ call: AppendCall) -> WaitingTask<Answer>? {
        staged.withLock { $0.appends.remove(call) }
    }

    /// Ends the writer thread after all waiting work, and returns when it has ended.
    func close() async {
        await withCheckedContinuation { continuation in
            let (isEnded, wakes) = staged.withLock { staged -> (Bool, Bool) in
                staged.isClosing = true
                if !staged.isEnded { staged.closers.append(continuation) }
                return (staged.isEnded, staged.takeWake())
            }
            if wakes { wake.signal() }
            if isEnded { continuation.resume() }
        }
    }

    /// Ends the writer thread without waiting for it.
    func abandon() {
        let wakes = staged.withLock { staged -> Bool in
            staged.isClosing = true
            return staged.takeWake()
        }
        if wakes { wake.signal() }
    }

    static let closed = HoldfastError(code: .closed, message: "The store has been closed. Open it again to go on.")

    /// Waits for work, and takes as much as fits into one transaction; nil when the store is closing and no work is
    /// left.
    func take() -> Work? {
        while true {
            switch staged.withLock({ $0.next() }) {
            case .run(let work): return work
            case .end: return nil
            case .sleep: wake.wait()
            case .doze: _ = wake.wait(timeout: .now() + .microseconds(100))
            }
        }
    }

    /// Refuses all further changes, because the state of the disk is unknown or the data file is damaged.
    ///
    /// Returns the error for these changes.
    @discardableResult func poison(_ error: HoldfastError, _ logger: Logger) -> HoldfastError {
        let advice =
            error.code == .damaged
            ? "because the data file is damaged: \(error.message)"
            : "because the content of the disk is unknown: \(error.message) Close the store and open it again: "
                + "everything acknowledged is there. Append again what was not: a write that did arrive is not queued "
                + "twice, unless the store gave it its identity."
        var poisoned = HoldfastError(code: .poisoned, message: "The store refuses every change, \(advice)")
        poisoned.cause = error.code
        poisoned.systemCall = error.systemCall
        poisoned.reason = error.reason
        logger.critical("The store is poisoned", metadata: ["holdfast.error": "\(error)"])
        staged.withLock { $0.poison = poisoned }
        signal.end()
        return poisoned
    }

    /// Notes that the writer thread has ended, and wakes every task that waits for this.
    func end() {
        let closers = staged.withLock { staged -> [CheckedContinuation<Void, Never>] in
            staged.isEnded = true
            defer { staged.closers = [] }
            return staged.closers
        }
        for closer in closers { closer.resume() }
        signal.end()
    }
}

/// The answers of one transaction, which the waiting tasks pass on to each other.
///
/// Waking a task wakes a thread of its pool, which runs that one task and sleeps again. So waking many tasks from one
/// thread costs two context switches each. Instead, the first tasks that are awake wake others before they go on.
final class Answers: Sendable {
    private let waiting: [WaitingTask<GroupCommit.Answer>]
    private let outcomes: [GroupCommit.Outcome]
    private let next = Atomic(0)
    /// How many tasks wake others; more would only hinder each other.
    private static let helpersMax = 8

    /// Takes the waiting tasks without their calls, since a slow task would keep the bytes of all calls in memory.
    init(_ waiting: [WaitingTask<GroupCommit.Answer>], _ outcomes: [GroupCommit.Outcome]) {
        (self.waiting, self.outcomes) = (waiting, outcomes)
    }

    /// Wakes the tasks that still wait.
    func tell() {
        while true {
            // With this ordering, each task that counts up sees what the writer thread has stored here, even if the
            // task was woken before it slept.
            let index = next.wrappingAdd(1, ordering: .acquiringAndReleasing).oldValue
            guard index < waiting.count else { return }
            let others = index < Self.helpersMax ? self : nil
            waiting[index].wake(with: GroupCommit.Answer(outcome: outcomes[index], others: others))
        }
    }
}

extension GroupCommit {
    /// Appends, each with the task that waits for it.
    struct Appends: Sendable {
        private(set) var calls: [AppendCall] = []
        private(set) var waiting: [WaitingTask<Answer>] = []

        var count: Int { calls.count }
        var isEmpty: Bool { calls.isEmpty }

        mutating func add(_ call: AppendCall, _ waiting: WaitingTask<Answer>) {
            calls.append(call)
            self.waiting.append(waiting)
        }

        mutating func remove(_ call: AppendCall) -> WaitingTask<Answer>? {
            guard let index = calls.firstIndex(where: { $0 === call }) else { return nil }
            calls.remove(at: index)
            return waiting.remove(at: index)
        }

        /// Removes and returns the first `count` appends; the others stay.
        mutating func take(_ count: Int) -> Self {
            var taken = Self()
            swap(&taken, &self)
            // About as many appends usually follow.
            calls.reserveCapacity(taken.count)
            waiting.reserveCapacity(taken.count)
            if count < taken.count {
                calls += taken.calls[count...]
                waiting += taken.waiting[count...]
                taken.calls.removeSubrange(count...)
                taken.waiting.removeSubrange(count...)
            }
            return taken
        }
    }

    /// The result for one caller, and the answers for other callers, which it passes on first.
    struct Answer: Sendable {
        var outcome: Outcome
        var others: Answers?
    }

    /// The outcome of an append; small, since it is copied several times.
    enum Outcome: Sendable {
        case queued([AppendReceipt])
        /// The call's one write is queued at this position; its caller makes the receipt.
        case single(position: UInt64, transaction: UInt64)
        case refused(HoldfastError)
    }

    /// Work other than an append, which runs in the transaction.
    struct Control: Sendable {
        /// The largest possible size of each large value that it stores, in bytes.
        ///
        /// Empty for work that only removes, or changes a few rows.
        var puts: [Int] = []
        /// Whether everything must be in the data file when it ends.
        var isCheckpoint = false
        /// Runs in the transaction.
        ///
        /// If it returns an error and has changed nothing, only its caller gets the error.
        var run: @Sendable (inout StoreTransaction) -> HoldfastError?
        /// Called once when the transaction has ended, with the error, or with nil after a success.
        var end: @Sendable (HoldfastError?) -> Void
    }

    /// The work of one transaction.
    struct Work: Sendable {
        var controls: [Control] = []
        var appends = Appends()

        /// Whether the transaction may use the space that is kept for acknowledgements.
        var onlyRemoves: Bool {
            // Swift would evaluate the key path `\.puts.isEmpty` at run time, with a thousand instructions.
            appends.isEmpty && controls.allSatisfy { $0.puts.isEmpty }
        }
    }

    /// The work that waits for the next transaction, and the state of the threads that can run it.
    struct Staged: Sendable {
        var controls: [Control] = []
        var appends = Appends()
        /// The bytes that the waiting work stores; `Int.max` if some of the work can take long.
        private var bytes = 0
        /// Whether the writer thread sleeps, and whether only for a short time.
        private var isSleeping = false
        private var isDozing = false
        /// Whether a transaction is running, on the writer thread or on that of a caller.
        private var isRunning = false
        /// Whether a caller may run the next transaction on its own thread.
        private var canBeLed = false
        /// The next transaction waits for this number of requests, until ``waitsUntil``.
        private var expected = 1
        /// From this time on, one request is enough for a transaction.
        private var waitsUntil: UInt64 = 0
        /// The number of requests when the writer thread last looked for them.
        private var arrived = -1
        var isClosing = false
        var isEnded = false
        var poison: HoldfastError?
        var closers: [CheckedContinuation<Void, Never>] = []

        var count: Int { controls.count + appends.count }

        /// What the writer thread does next.
        enum Step {
            case run(Work)
            case sleep
            /// Sleep for a short time.
            case doze
            case end
        }

        /// Adds to the bytes that the waiting work stores.
        mutating func add(bytes more: Int) { bytes = more > .max - bytes ? .max : bytes + more }

        /// Returns the work that the caller must run, since its request was the last one expected; nil if the writer
        /// thread runs it.
        mutating func lead() -> Work? {
            guard canBeLed, !isRunning, count >= expected, bytes < AppendCall.shortBytesMax else { return nil }
            return WaitingRequests.exist ? nil : take()
        }

        /// Notes that a transaction has ended.
        mutating func goOn(_ next: Transactor.Next) {
            (isRunning, canBeLed, expected, waitsUntil) = (false, next.canBeLed, max(1, next.callers), next.waitsUntil)
            arrived = -1
        }

        /// Whether the writer thread must be woken now; true only once for each sleep.
        mutating func takeWake() -> Bool {
            // While several requests are expected, the writer thread watches the time.
            guard isSleeping, !isRunning, isClosing || count >= expected || expected > 1 && !isDozing else {
                return false
            }
            isSleeping = false
            return true
        }

        /// Decides what the writer thread does next.
        ///
        /// The callers that were answered just now usually call again at once. Without waiting for them, each
        /// transaction would have the work of only a few callers. A lone caller never waits for others, and no caller
        /// waits longer than two commits take.
        mutating func next() -> Step {
            (isSleeping, isDozing) = (true, false)
            if isRunning { return .sleep }
            if expected > 1, count < expected, count > arrived, !isClosing, System.monotonicNanoseconds < waitsUntil {
                (isDozing, arrived) = (true, count)
                return .doze
            }
            expected = 1
            if count == 0, !isClosing { return .sleep }
            isSleeping = false
            return count == 0 ? .end : .run(take())
        }

        /// Takes the work for one transaction: all controls, and appends in order up to the limits, but at least one.
        private mutating func take() -> Work {
            var (entries, size, end) = (0, 0, 0)
            while end < appends.count {
                let call = appends.calls[end]
                entries += call.writes.count * call.regions.count
                size += call.bytes
                if end > 0, entries > StoreLimits.transactionEntriesMax || size > StoreLimits.transactionBytesMax {
                    break
                }
                end += 1
            }
            isRunning = true
            let work = Work(controls: controls, appends: appends.take(end))
            controls = []
            bytes = appends.isEmpty ? 0 : .max
            return work
        }
    }
}
