private import Dispatch
internal import Platform

/// The entries that the engine has handed over, and that are not applied yet.
final class ApplyQueue: Sendable {
    /// What the replica must do next.
    enum Step: Sendable {
        case apply([LogEntry])
        /// Resume the waiting call, and go on once it has resumed the task that it gets.
        case pause(CheckedContinuation<CheckedContinuation<Void, Never>?, Never>)
    }

    private struct State: Sendable {
        var entries: [LogEntry] = []
        var bytes = 0
        /// The calls that wait until the entries before them are applied, each with the number of those entries.
        var pauses: [(after: Int, waiting: CheckedContinuation<CheckedContinuation<Void, Never>?, Never>)] = []
        var last: UInt64 = 0
        var reader: CheckedContinuation<Step?, Never>?
        /// How many threads of the engine wait in ``put(_:)``, because too many bytes are not applied yet.
        var blocked = 0
        var isEnded = false

        /// Removes the next step; nil if there is none.
        mutating func next() -> Step? {
            if let first = pauses.first, first.after == 0 { return .pause(pauses.removeFirst().waiting) }
            let count = pauses.first?.after ?? entries.count
            guard count > 0 else { return nil }
            let batch = Array(entries.prefix(count))
            entries.removeFirst(count)
            bytes = entries.reduce(0) { $0 + $1.command.count }
            for index in pauses.indices { pauses[index].after -= count }
            return .apply(batch)
        }

        /// The number of engine threads to wake, because there is room again.
        mutating func takeBlocked() -> Int {
            guard bytes < ApplyQueue.bytesMax else { return 0 }
            defer { blocked = 0 }
            return blocked
        }
    }

    /// How many bytes may wait before the engine must wait too.
    static let bytesMax = 32 << 20
    private let state = Lock(State())
    private let room = DispatchSemaphore(value: 0)

    /// The last index that was handed over.
    var last: UInt64 { state.withLock { $0.last } }

    /// The bytes of the entries that wait.
    var bytes: Int { state.withLock { $0.bytes } }

    /// Adds an entry; waits while too many bytes are not applied yet.
    func put(_ entry: LogEntry) {
        while true {
            let isBlocked = state.withLock { state in
                state.last = max(state.last, entry.index)
                // After the end, each snapshot fails, so that the engine keeps the entry.
                guard !state.isEnded else { return false }
                guard state.bytes < Self.bytesMax else {
                    state.blocked += 1
                    return true
                }
                state.entries.append(entry)
                state.bytes += entry.command.count
                return false
            }
            guard isBlocked else { return wake() }
            room.wait()
        }
    }

    /// Waits until everything that was handed over before is applied.
    ///
    /// - Returns: A task to resume, before which nothing more is applied; nil if the replica has stopped.
    func pause() async -> CheckedContinuation<Void, Never>? {
        await withCheckedContinuation { waiting in
            let isEnded = state.withLock { state in
                if !state.isEnded { state.pauses.append((state.entries.count, waiting)) }
                return state.isEnded
            }
            if isEnded { waiting.resume(returning: nil) } else { wake() }
        }
    }

    /// Gives the next step to the replica, if it waits for one.
    private func wake() {
        let (reader, step) = state.withLock { state -> (CheckedContinuation<Step?, Never>?, Step?) in
            guard let reader = state.reader, let step = state.next() else { return (nil, nil) }
            state.reader = nil
            return (reader, step)
        }
        reader?.resume(returning: step)
    }

    /// The next step; nil after the end.
    func next() async -> Step? {
        await withTaskCancellationHandler {
            await withCheckedContinuation { reader in
                let (step, isEnded, blocked) = state.withLock { state in
                    let step = state.next()
                    if step == nil, !state.isEnded { state.reader = reader }
                    return (step, state.isEnded, state.takeBlocked())
                }
                for _ in 0..<blocked { room.signal() }
                if step != nil || isEnded { reader.resume(returning: step) }
            }
        } onCancel: {
            end()
        }
    }

    /// Drops all entries, also later ones, and ends every wait.
    func end() {
        let before = state.withLock { state in
            let before = state
            state = State()
            (state.last, state.isEnded) = (before.last, true)
            return before
        }
        before.reader?.resume(returning: nil)
        for pause in before.pauses { pause.waiting.resume(returning: nil) }
        for _ in 0..<before.blocked { room.signal() }
    }
}
