internal import Dispatch
internal import HoldfastPlatform
internal import Logging
private import Synchronization

/// Group commit: concurrent calls share one transaction and one sync.
///
/// A caller stages its work with ``submit(bytes:_:)`` and suspends. Work accumulates while a transaction is running,
/// and the next transaction takes all of it, up to the size limits in ``StoreLimits``, so the cost of the sync is
/// divided among the callers. After a commit, the next batch is delayed briefly for the callers that were just resumed,
/// because they usually submit again at once; ``Staged/nextWriterStep()`` has the rule.
///
/// If syncs are fast and the batch is small, the last expected caller to arrive runs the transaction on its own thread,
/// which saves two context switches. Such a caller does not suspend, so it regularly yields to the tasks that wait for
/// its thread; see ``yieldIfDue()``. All other transactions run on the dedicated writer thread.
///
/// The invariant is that at most one transaction runs at a time. A thread can take work only while `isRunning` is
/// false, and it sets that flag under the same `staged` lock. Appends run in the order of their submission, and a
/// caller sees a success only after its transaction has committed. A transaction that is in progress is never
/// interrupted: cancellation only removes an append that is still staged.
final class GroupCommit: Sendable {
    let staged = Lock(Staged())
    /// Runs the transactions, on the writer thread or on that of a caller; nil while the store is not open.
    let transactor = Lock<Transactor?>(nil)
    private let writerWakeup = DispatchSemaphore(value: 0)
    /// Wakes tasks when queues have changed.
    let signal = QueueSignal()
    /// The error of the last append if it failed for lack of disk space; otherwise nil.
    let spaceRefusal = Lock<HoldfastError?>(nil)
    /// Whether the store has run out of space since its last compaction.
    let hasRunOutOfSpace = Lock(false)
    let disk = DiskWatch()
    /// How many more transactions may have a single request before a caller must yield.
    private let loneTransactionsLeft = Atomic(loneTransactionsMax)
    /// A caller commits on its own thread only while commits usually take less than half a millisecond, so it usually
    /// keeps that thread for less than 8 ms.
    private static let loneTransactionsMax = 16
    private let yieldingTasks = Atomic(0)

    private var isYieldDue: Bool { loneTransactionsLeft.load(ordering: .relaxed) == 0 }

    /// Stages work for the next transaction; returns an error if the store is closing or poisoned.
    ///
    /// `bytes` is the amount of data that the work stores, or `Int.max` if it may be slow and must run on the writer
    /// thread.
    ///
    /// This call may run the transaction on the calling thread, because waking the writer thread and being woken by it
    /// takes about half as long as a sync.
    func submit(bytes: Int, _ change: (inout Staged) -> Void) -> HoldfastError? {
        let (error, wakes, work) = staged.withLock { staged -> (HoldfastError?, Bool, Batch?) in
            if let poison = staged.poison { return (poison, false, nil) }
            guard !staged.isClosing else { return (Self.closed, false, nil) }
            change(&staged)
            staged.add(bytes: bytes)
            if !isYieldDue, let work = staged.takeInlineBatch() { return (nil, false, work) }
            return (nil, staged.claimWakeup(), nil)
        }
        if wakes { writerWakeup.signal() }
        if let work { perform(work, isOnCallersThread: true) }
        return error
    }

    /// Runs a transaction on the current thread, which is either the writer thread or a caller's.
    func perform(_ work: Batch, isOnCallersThread: Bool) {
        // A caller that is alone right after a shared transaction has probably just overtaken the other callers.
        let isShared = work.controls.count + work.appends.count > 1
        let left = isShared ? 1 : max(0, loneTransactionsLeft.load(ordering: .relaxed) - 1)
        loneTransactionsLeft.store(left, ordering: .relaxed)
        let next = transactor.withLock { $0?.perform(work, isOnCallersThread: isOnCallersThread) }
        let wakes = staged.withLock { staged in
            staged.transactionFinished(next ?? Transactor.BatchingHints())
            return staged.claimWakeup()
        }
        if wakes { writerWakeup.signal() }
    }

    /// Yields if a caller has been committing alone on its own thread, which can starve other tasks.
    ///
    /// With only one free thread, as on a single processor, they could otherwise neither run nor submit their calls, so
    /// each call would take a sync of its own. While a yield is due, no caller runs a transaction itself, so the other
    /// tasks suspend, and form a batch for the writer thread. If there are none, that thread is not woken.
    @inline(__always) func yieldIfDue() async {
        guard isYieldDue else { return }
        yieldingTasks.add(1, ordering: .relaxed)
        await Task.yield()
        // Several tasks can yield at once. If each renewed the allowance, they would take turns instead of sharing syncs.
        guard yieldingTasks.subtract(1, ordering: .relaxed).newValue == 0 else { return }
        _ = loneTransactionsLeft.compareExchange(expected: 0, desired: Self.loneTransactionsMax, ordering: .relaxed)
    }

    /// Removes an append whose transaction has not begun and returns its waiting task; nil if it is not staged.
    func cancel(_ call: AppendCall) -> WaitingTask<Completion>? {
        staged.withLock { $0.appends.remove(call) }
    }

    /// Stops accepting work, and returns once the writer thread has finished the staged work and exited.
    func close() async {
        await withCheckedContinuation { continuation in
            let (hasExited, wakes) = staged.withLock { staged -> (Bool, Bool) in
                staged.isClosing = true
                if !staged.hasWriterExited { staged.closeWaiters.append(continuation) }
                return (staged.hasWriterExited, staged.claimWakeup())
            }
            if wakes { writerWakeup.signal() }
            if hasExited { continuation.resume() }
        }
    }

    /// Asks the writer thread to finish the staged work and exit, without waiting for it.
    func requestClose() {
        let wakes = staged.withLock { staged -> Bool in
            staged.isClosing = true
            return staged.claimWakeup()
        }
        if wakes { writerWakeup.signal() }
    }

    static let closed = HoldfastError(code: .closed, message: "The store has been closed. Open it again to continue.")

    /// Blocks until a batch is ready and returns it; nil once the store is closing and no work is left.
    func waitForBatch() -> Batch? {
        while true {
            switch staged.withLock({ $0.nextWriterStep() }) {
            case .run(let work): return work
            case .exit: return nil
            case .sleep: writerWakeup.wait()
            case .poll: _ = writerWakeup.wait(timeout: .now() + .microseconds(100))
            }
        }
    }

    /// Makes the store refuse all further changes, because the state of the disk is unknown or the data file is
    /// damaged.
    ///
    /// Returns the `poisoned` error that every later attempt to change the store will get.
    @discardableResult func poison(_ error: HoldfastError, _ logger: Logger) -> HoldfastError {
        let advice =
            error.code == .damaged
            ? "because the data file is damaged: \(error.message)"
            : "because its state on disk is unknown: \(error.message) Close the store and open it again. Every call "
                + "that succeeded is durable. Retry the appends that failed: they are deduplicated, unless the store "
                + "assigned their identities."
        var poisoned = HoldfastError(code: .poisoned, message: "The store refuses every change, \(advice)")
        poisoned.cause = error.code
        poisoned.systemCall = error.systemCall
        poisoned.reason = error.reason
        logger.critical("The store is poisoned", metadata: ["holdfast.error": "\(error)"])
        staged.withLock { $0.poison = poisoned }
        signal.end()
        return poisoned
    }

    /// Records that the writer thread has exited, and resumes every task that is waiting for that.
    func writerExited() {
        let closers = staged.withLock { staged -> [CheckedContinuation<Void, Never>] in
            staged.hasWriterExited = true
            defer { staged.closeWaiters = [] }
            return staged.closeWaiters
        }
        for closer in closers { closer.resume() }
        signal.end()
    }
}

/// The results of one transaction, which the waiting tasks help to deliver to each other.
///
/// Resuming a task wakes a pool thread, which runs that one task and goes back to sleep, so resuming many tasks from
/// one thread costs two context switches each. To avoid this, the first tasks to wake resume the others before they
/// continue. An atomic counter hands out the indices, so each task is resumed exactly once.
final class Completions: Sendable {
    private let waiting: [WaitingTask<GroupCommit.Completion>]
    private let outcomes: [GroupCommit.Outcome]
    private let next = Atomic(0)
    /// The number of tasks that help to resume others; more would only contend with each other.
    private static let helpersMax = 8

    /// Pairs each waiting task with its outcome.
    ///
    /// The appends themselves are not retained, because one slow task would keep all their payloads in memory.
    init(_ waiting: [WaitingTask<GroupCommit.Completion>], _ outcomes: [GroupCommit.Outcome]) {
        self.waiting = waiting
        self.outcomes = outcomes
    }

    /// Resumes the tasks that are still waiting.
    func resumeCallers() {
        while true {
            // Acquire-release ordering makes the writer's stores to this object visible to every task that increments
            // the counter, even one that got its result before it suspended.
            let index = next.wrappingAdd(1, ordering: .acquiringAndReleasing).oldValue
            guard index < waiting.count else { return }
            let others = index < Self.helpersMax ? self : nil
            waiting[index].wake(with: GroupCommit.Completion(outcome: outcomes[index], others: others, wasShared: true))
        }
    }
}

extension GroupCommit {
    /// Appends, each with the task that waits for it.
    struct Appends: Sendable {
        private(set) var calls: [AppendCall] = []
        private(set) var waiting: [WaitingTask<Completion>] = []

        var count: Int { calls.count }
        var isEmpty: Bool { calls.isEmpty }

        mutating func add(_ call: AppendCall, _ waiting: WaitingTask<Completion>) {
            calls.append(call)
            self.waiting.append(waiting)
        }

        mutating func remove(_ call: AppendCall) -> WaitingTask<Completion>? {
            guard let index = calls.firstIndex(where: { $0 === call }) else { return nil }
            calls.remove(at: index)
            return waiting.remove(at: index)
        }

        /// Removes and returns the first `count` appends; the others stay.
        mutating func takeFirst(_ count: Int) -> Self {
            var taken = Self()
            swap(&taken, &self)
            // The next batch usually has about as many appends as this one, so reserve that capacity.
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

    /// The outcome of one caller's append, and any other callers that it must help to resume before it continues.
    struct Completion: Sendable {
        var outcome: Outcome
        var others: Completions?
        /// Whether other appends shared the transaction, in which case the caller need not yield to their tasks.
        var wasShared = false
    }

    /// The outcome of an append; small, since it is copied several times.
    enum Outcome: Sendable {
        case queued([AppendReceipt])
        /// The append's only write was queued at `position`; the resumed caller builds the receipt from these values.
        case single(position: UInt64, transaction: UInt64)
        /// The same for several regions: the write is `offset` positions after the first of its frame in each queue.
        case shared(firsts: [UInt64], offset: UInt64, transaction: UInt64)
        case refused(HoldfastError)
    }

    /// An operation other than an append, such as an acknowledgement, that runs in the shared transaction.
    struct Control: Sendable {
        /// An upper bound in bytes for each large value that the operation stores, used to reserve disk space.
        ///
        /// Empty for an operation that only deletes data or changes a few small rows.
        var valueSizes: [Int] = []
        var forcesCheckpoint = false
        /// Whether the caller will not submit again at once, so that the next transaction should not wait for it.
        var isOccasional = false
        /// Performs the operation in the transaction.
        ///
        /// If it returns an error without having changed anything, only its caller fails and the transaction continues.
        var run: @Sendable (inout StoreTransaction) -> HoldfastError?
        /// Called once when the transaction has ended, with the error, or with nil after a success.
        var complete: @Sendable (HoldfastError?) -> Void
        /// Runs after the whole batch, whatever its outcome, and before the next transaction begins.
        var afterBatch: (@Sendable (Transactor) -> Void)?
    }

    /// The batch of work that one transaction runs.
    struct Batch: Sendable {
        var controls: [Control] = []
        var appends = Appends()

        /// Whether the batch stores no writes or large values, and so may use the space reserved for acknowledgements.
        var onlyRemoves: Bool {
            // Swift would evaluate the key path `\.valueSizes.isEmpty` at run time, with a thousand instructions.
            appends.isEmpty && controls.allSatisfy { $0.valueSizes.isEmpty }
        }
    }

    /// The work that is staged for the next transaction, and the state machine that decides when and where it runs.
    struct Staged: Sendable {
        var controls: [Control] = []
        var appends = Appends()
        /// The number of bytes that the staged work will store; `Int.max` if it must run on the writer thread.
        private var bytes = 0
        /// Whether the writer thread is asleep, and whether that sleep has a timeout.
        private var isSleeping = false
        private var isPolling = false
        /// Whether a transaction is running, on the writer thread or on that of a caller.
        private var isRunning = false
        /// Whether a caller may run the next transaction on its own thread.
        private var canRunInline = false
        /// The number of requests that the next transaction waits for, until ``lingerDeadline`` at the latest.
        private var expectedRequests = 1
        /// The monotonic deadline in nanoseconds, after which a single request is enough to start a transaction.
        private var lingerDeadline: UInt64 = 0
        /// The number of staged requests when the writer thread last polled; -1 if it has not polled since the last
        /// commit.
        private var countAtLastPoll = -1
        var isClosing = false
        var hasWriterExited = false
        var poison: HoldfastError?
        var closeWaiters: [CheckedContinuation<Void, Never>] = []

        var count: Int { controls.count + appends.count }

        /// What the writer thread does next.
        enum Step {
            case run(Batch)
            case sleep
            /// Sleep for up to 100 microseconds, and then poll again.
            case poll
            case exit
        }

        /// Adds `more` to the byte count of the staged work, saturating at `Int.max`.
        mutating func add(bytes more: Int) { bytes = more > .max - bytes ? .max : bytes + more }

        /// Returns the staged batch if the caller that has just submitted should run the transaction on its own thread.
        ///
        /// That requires a small batch in which all expected requests have arrived. Otherwise the result is nil.
        mutating func takeInlineBatch() -> Batch? {
            guard canRunInline, !isRunning, count >= expectedRequests, bytes < AppendCall.inlineBytesMax else {
                return nil
            }
            return WaitingRequests.exist ? nil : takeBatch()
        }

        /// Records that a transaction has finished, and sets the batching parameters for the next one.
        mutating func transactionFinished(_ next: Transactor.BatchingHints) {
            isRunning = false
            canRunInline = next.canRunInline
            // Requests that have missed this transaction must not stand in for its callers, or the two groups would
            // keep taking turns.
            expectedRequests = next.expectedCallers > 1 ? next.expectedCallers + next.lateRequests : 1
            lingerDeadline = next.lingerDeadline
            countAtLastPoll = -1
        }

        /// Whether the writer thread must be woken now; true only once for each sleep.
        mutating func claimWakeup() -> Bool {
            // If several requests are expected, the writer thread must wake once so that it can poll for the deadline.
            guard isSleeping, !isRunning, isClosing || count >= expectedRequests || expectedRequests > 1 && !isPolling
            else {
                return false
            }
            isSleeping = false
            return true
        }

        /// Decides what the writer thread does next.
        ///
        /// Callers that have just been resumed usually submit again at once. Starting the next transaction immediately
        /// would leave most of them out and keep batches small, so the writer thread polls until all of them have
        /// joined the requests that were already staged. It stops waiting as soon as one poll finds no new request, or
        /// after twice the duration of the last commit. A lone caller is never delayed.
        mutating func nextWriterStep() -> Step {
            isSleeping = true
            isPolling = false
            if isRunning { return .sleep }
            if expectedRequests > 1, count < expectedRequests, count > countAtLastPoll, !isClosing,
                System.monotonicNanoseconds < lingerDeadline
            {
                isPolling = true
                countAtLastPoll = count
                return .poll
            }
            expectedRequests = 1
            if count == 0, !isClosing { return .sleep }
            isSleeping = false
            return count == 0 ? .exit : .run(takeBatch())
        }

        /// Removes the next batch from the staged work: all control operations, and the oldest appends up to the
        /// transaction's size limits.
        ///
        /// The first append is included even if it exceeds those limits.
        private mutating func takeBatch() -> Batch {
            var entries = 0
            var size = 0
            var end = 0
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
            let work = Batch(controls: controls, appends: appends.takeFirst(end))
            controls = []
            bytes = appends.isEmpty ? 0 : .max
            return work
        }
    }
}
