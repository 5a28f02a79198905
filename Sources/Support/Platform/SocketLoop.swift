// Unsafe: `poll` takes a pointer to an array that is valid for the call; a job is run exactly once, on this executor.

private import Dispatch
private import Glibc

/// A single-threaded event loop that polls sockets, and runs the tasks that serve them.
///
/// A request is read, executed and responded to on this one thread, which avoids the latency of waking other threads.
@safe package final class SocketLoop: TaskExecutor {
    private struct Wait: Sendable {
        let socket: UnixSocket
        let readiness: UnixSocket.Readiness
        /// The deadline of the wait for the socket, in nanoseconds on the monotonic clock.
        let end: UInt64
        let task: WaitingTask<Bool>
    }

    private struct State: Sendable {
        var jobs: [UnownedJob] = []
        var waits: [Wait] = []
        var isSleeping = false
        var isEnded = false
    }

    private let state = Lock(State())
    private let alarm: (read: File, write: File)

    /// Starts an event loop on a new thread, and runs `body` as a task on it; the thread ends when `body` returns.
    package static func run(name: String, _ body: @escaping @Sendable (SocketLoop) async -> Void) throws(SystemError)
        -> Task<Void, Never>
    {
        let loop = try SocketLoop(name)
        try startThread(name: name) { loop.runJobs() }
        return Task.detached(executorPreference: loop) {
            await body(loop)
            loop.change { $0.isEnded = true }
        }
    }

    private init(_ name: String) throws(SystemError) { alarm = try File.pipe(name) }

    package func enqueue(_ job: consuming ExecutorJob) {
        let job = UnownedJob(job)
        var isLate = false
        change { state in
            if state.isEnded { isLate = true } else { state.jobs.append(job) }
        }
        // The loop has ended, but a task that it ran is still alive, so run that task's job on a global queue.
        if isLate { DispatchQueue.global().async { self.run(job) } }
    }

    /// Waits until the socket is ready or closed; returns false on timeout.
    ///
    /// Cancelling the task does not interrupt the wait; shut down the socket instead.
    package func wait(for socket: UnixSocket, until readiness: UnixSocket.Readiness, milliseconds: UInt64?) async
        -> Bool
    {
        let end = milliseconds.map { System.monotonicNanoseconds + $0 * 1_000_000 } ?? .max
        return await WaitingTask<Bool>.wait { task in
            change { $0.waits.append(Wait(socket: socket, readiness: readiness, end: end, task: task)) }
        }
    }

    private func change(_ body: (inout State) -> Void) {
        let wakes = state.withLock { state in
            body(&state)
            defer { state.isSleeping = false }
            return state.isSleeping
        }
        if wakes { try? alarm.write.write([0]) }
    }

    private func run(_ job: UnownedJob) { unsafe job.runSynchronously(on: asUnownedTaskExecutor()) }

    private func runJobs() {
        var waits: [Wait] = []
        while true {
            let (jobs, isEnded) = state.withLock { state in
                waits += state.waits
                state.waits.removeAll(keepingCapacity: true)
                defer { state.jobs = [] }
                state.isSleeping = state.jobs.isEmpty && !state.isEnded
                return (state.jobs, state.isEnded)
            }
            for (index, job) in jobs.enumerated() {
                WaitingRequests.withQueueDepth(jobs.count - index - 1) { run(job) }
            }
            guard jobs.isEmpty else { continue }
            if isEnded { return }
            sleep(&waits)
        }
    }

    /// Blocks in `poll` until a socket is ready, a wait times out or a job arrives, and resumes the affected tasks.
    private func sleep(_ waits: inout [Wait]) {
        var polls = waits.map { pollfd(fd: $0.socket.file.descriptor, events: $0.readiness.events, revents: 0) }
        polls.append(pollfd(fd: alarm.read.descriptor, events: Int16(POLLIN), revents: 0))
        let (end, before) = (waits.reduce(UInt64.max) { min($0, $1.end) }, System.monotonicNanoseconds)
        let limit = end == .max ? -1 : CInt(clamping: (max(end, before) - before) / 1_000_000 + 1)
        _ = unsafe poll(&polls, nfds_t(polls.count), limit)
        state.withLock { $0.isSleeping = false }
        if polls[waits.count].revents != 0 { _ = try? alarm.read.read(atMost: 64) }
        let now = System.monotonicNanoseconds
        waits = zip(waits, polls).compactMap { wait, poll in
            guard poll.revents != 0 || wait.end <= now else { return wait }
            wait.task.wake(with: poll.revents != 0)
            return nil
        }
    }
}
