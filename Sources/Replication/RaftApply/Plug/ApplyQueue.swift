internal import Dispatch
internal import HoldfastPlatform

/// A bounded queue of the committed entries that the engine has delivered and the replica has not applied yet.
final class ApplyQueue: Sendable {
    /// What the replica must do next.
    enum Step: Sendable {
        case apply([LogEntry])
        /// Pause the apply loop, by handing the caller of `pause()` a continuation that it resumes to end the pause.
        case pause(CheckedContinuation<CheckedContinuation<Void, Never>?, Never>)
    }

    private struct State: Sendable {
        var entries: [LogEntry] = []
        var bytes = 0
        /// The pending pause requests, each with the number of queued entries that must be applied before it.
        var pauses: [(after: Int, waiting: CheckedContinuation<CheckedContinuation<Void, Never>?, Never>)] = []
        var lastIndex: UInt64 = 0
        var reader: CheckedContinuation<Step?, Never>?
        /// The number of engine threads that are blocked in `enqueue` because the queue is full.
        var blockedThreads = 0
        var isClosed = false
        /// Whether the entries must be applied now, instead of waiting for more.
        var isDue = false
        var hasTimer = false
        /// Whether the next command is due as soon as it arrives.
        var expeditesNext = false
        /// The highest index for which a read has waited.
        var awaitedIndex: UInt64 = 0

        /// Removes the next step; nil if there is none.
        mutating func next() -> Step? {
            if let first = pauses.first, first.after == 0 { return .pause(pauses.removeFirst().waiting) }
            let count = pauses.first?.after ?? entries.count
            guard count > 0, isDue || !pauses.isEmpty else { return nil }
            let batch = Array(entries.prefix(count))
            entries.removeFirst(count)
            bytes = entries.reduce(0) { $0 + $1.command.count }
            isDue = !entries.isEmpty
            for index in pauses.indices { pauses[index].after -= count }
            return .apply(batch)
        }

        /// Returns the number of blocked engine threads to wake, and resets the count; 0 while the queue is still full.
        mutating func takeThreadsToWake() -> Int {
            guard bytes < ApplyQueue.bytesMax else { return 0 }
            defer { blockedThreads = 0 }
            return blockedThreads
        }
    }

    /// The size of the backlog, in bytes, at which `enqueue` blocks the engine to apply backpressure.
    static let bytesMax = 32 << 20
    /// The total size at which entries stop waiting for more.
    private static let lingerBytesMax = 1 << 20
    /// The queue on which the entries are applied.
    let dispatchQueue = DispatchQueue(label: "holdfast.plug")
    private let state = Lock(State())
    private let spaceAvailable = DispatchSemaphore(value: 0)

    /// The highest index that the engine has delivered.
    var lastIndex: UInt64 { state.withLock { $0.lastIndex } }

    var isClosed: Bool { state.withLock { $0.isClosed } }

    /// The total size of the queued entries, in bytes.
    var bytes: Int { state.withLock { $0.bytes } }

    /// Adds an entry, blocking the calling thread while the queue is full.
    ///
    /// The entry waits for up to `lingerMilliseconds`, so that it is applied together with later ones. A thread switch
    /// and a transaction cost far more than a write, and writes that share a frame compress better.
    func enqueue(_ entry: LogEntry, lingerMilliseconds: Int = 0) {
        while true {
            var startsTimer = false
            let isBlocked = state.withLock { state in
                state.lastIndex = max(state.lastIndex, entry.index)
                // Dropping the entry is safe: once the queue has ended, every snapshot fails, so the engine never
                // truncates the entry from its log.
                guard !state.isClosed else { return false }
                guard state.bytes < Self.bytesMax else {
                    state.blockedThreads += 1
                    return true
                }
                state.entries.append(entry)
                state.bytes += entry.command.count
                let canWait = lingerMilliseconds > 0 && entry.index > state.awaitedIndex && !state.expeditesNext
                if !entry.command.isEmpty { state.expeditesNext = false }
                state.isDue = state.isDue || !canWait || state.bytes >= Self.lingerBytesMax
                if !state.isDue { startsTimer = !exchange(&state.hasTimer, with: true) }
                return false
            }
            if startsTimer {
                dispatchQueue.asyncAfter(deadline: .now() + .milliseconds(lingerMilliseconds)) {
                    self.state.withLock { $0.hasTimer = false }
                    self.flush()
                }
            }
            guard isBlocked else { return wakeApplyLoop() }
            spaceAvailable.wait()
        }
    }

    /// Makes the queued entries due now; later entries up to `index` are due as soon as they arrive.
    func flush(through index: UInt64 = 0) {
        state.withLock { state in
            state.isDue = !state.entries.isEmpty
            state.awaitedIndex = max(state.awaitedIndex, index)
        }
        wakeApplyLoop()
    }

    /// Makes the queued entries due now, and also the next command that arrives.
    func expediteNext() {
        state.withLock { $0.expeditesNext = true }
        flush()
    }

    /// Waits until all entries delivered so far are applied, and then pauses the apply loop.
    ///
    /// - Returns: A continuation that restarts the apply loop when it is resumed; nil if the replica has stopped, or
    ///   after ``refusePauses()``.
    func pause() async -> CheckedContinuation<Void, Never>? {
        await withCheckedContinuation { waiting in
            let isEnded = state.withLock { state in
                if !state.isClosed { state.pauses.append((state.entries.count, waiting)) }
                return state.isClosed
            }
            if isEnded { waiting.resume(returning: nil) } else { wakeApplyLoop() }
        }
    }

    /// Ends the pending calls of ``pause()`` without a pause, because the entries before them cannot be applied now.
    func refusePauses() {
        for pause in state.withLock({ exchange(&$0.pauses, with: []) }) { pause.waiting.resume(returning: nil) }
    }

    /// Resumes the apply loop with the next batch or pause request, if the loop is waiting in `next()`.
    private func wakeApplyLoop() {
        let (reader, step) = state.withLock { state -> (CheckedContinuation<Step?, Never>?, Step?) in
            guard let reader = state.reader, let step = state.next() else { return (nil, nil) }
            state.reader = nil
            return (reader, step)
        }
        reader?.resume(returning: step)
    }

    /// Waits for the next batch of entries or pause request; returns nil once the queue has ended.
    func next() async -> Step? {
        await withTaskCancellationHandler {
            await withCheckedContinuation { reader in
                let (step, isEnded, blocked) = state.withLock { state in
                    let step = state.next()
                    precondition(state.reader == nil, "two tasks apply the entries of one plug")
                    if step == nil, !state.isClosed { state.reader = reader }
                    return (step, state.isClosed, state.takeThreadsToWake())
                }
                for _ in 0..<blocked { spaceAvailable.signal() }
                if step != nil || isEnded { reader.resume(returning: step) }
            }
        } onCancel: {
            close()
        }
    }

    /// Discards the queued entries and all future ones, and wakes every waiter.
    func close() {
        let before = state.withLock { state in
            let before = state
            state = State()
            (state.lastIndex, state.isClosed) = (before.lastIndex, true)
            return before
        }
        before.reader?.resume(returning: nil)
        for pause in before.pauses { pause.waiting.resume(returning: nil) }
        for _ in 0..<before.blockedThreads { spaceAvailable.signal() }
    }
}
