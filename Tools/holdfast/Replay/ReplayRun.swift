import HoldfastCore
import HoldfastPlatform

/// A running replay: the `ReplayService` that delivers the queue, and the tasks that decide when to stop it.
final class ReplayRun: Sendable {
    enum End: Sendable {
        case empty
        case paused(Pause)
        /// The `ReplayService` has shut down; the value is the signal that caused this, if there was one.
        case signalled(CInt?)
        case cancelled
        /// The reader of standard output has closed it.
        case outputClosed
        /// No entry has left the queue for this many milliseconds; includes the store's error if there is one.
        case gaveUp(Int64, HoldfastError?)
        /// The store has an error that waiting does not fix.
        case storeFailed(HoldfastError)
    }

    private enum Event: Sendable {
        /// The `ReplayService` has returned from `run()`.
        case ended
        /// The replay should stop, for the given reason.
        case stop(End)
        case nothing
    }

    private let turns: TransientStore
    private let receiver: ReplayReceiver
    private let once: Bool
    private let giveUpAfterMilliseconds: UInt64?
    private let service: ReplayService
    private let firstSignal = Lock<CInt?>(nil)

    /// How long a send may still take after the first signal.
    ///
    /// Docker kills a container ten seconds after SIGTERM.
    static let graceMilliseconds: Int64 = 5000
    /// The interval at which the queue is polled, in milliseconds.
    private static let pollIntervalMilliseconds: Int64 = 250
    /// The minimum time between two polls of the queue; without it, every delivered batch would trigger a poll.
    private static let restMilliseconds: Int64 = 20
    /// With `--once`, how long an error of the store may last before the replay ends.
    private static let storeErrorGraceNanoseconds: UInt64 = 1_000_000_000

    init(_ turns: TransientStore, _ receiver: ReplayReceiver, once: Bool, giveUpAfterMilliseconds: UInt64?) {
        self.turns = turns
        self.receiver = receiver
        self.once = once
        self.giveUpAfterMilliseconds = giveUpAfterMilliseconds
        service = ReplayService(
            turns,
            sinks: [turns.region: { batch in try await receiver.send(batch) }],
            probes: receiver.isHTTP ? [turns.region: { try await receiver.probe(naming: $0) }] : [:],
            targets: receiver.isHTTP ? [turns.region: receiver] : [:],
            graceMilliseconds: Self.graceMilliseconds
        )
    }

    /// The number of entries that were sent more than once.
    var redelivered: UInt64 { service.status(of: turns.region)?.redeliveries ?? 0 }

    /// Runs the service until there is a reason to stop.
    func send(_ signals: Signals) async throws -> End {
        try await withThrowingTaskGroup(of: Event.self) { group in
            // From here on, a cancelled send is due to the shutdown and must not be reported as a timeout.
            defer { receiver.markShuttingDown() }
            group.addTask { [service] in
                try await service.run()
                return .ended
            }
            group.addTask { await self.waitForStopCondition() }
            group.addTask { await self.handleSignals(signals) }
            var end: End?
            while let event = try await group.next() {
                switch event {
                case .nothing: continue
                case .ended:
                    group.cancelAll()
                    return end ?? .signalled(firstSignal.withLock { $0 })
                case .stop(.cancelled):
                    end = .cancelled
                    receiver.markShuttingDown()
                    group.cancelAll()
                case .stop(let reason):
                    end = end ?? reason
                    service.shutDown()
                }
            }
            return end ?? .signalled(firstSignal.withLock { $0 })
        }
    }

    /// Shuts the service down at the first signal, and returns at the second one.
    private func handleSignals(_ signals: Signals) async -> Event {
        for await number in signals.numbers {
            guard firstSignal.withLock({ $0 }) == nil else { return .stop(.cancelled) }
            firstSignal.withLock { $0 = number }
            receiver.markShuttingDown()
            service.shutDown()
        }
        return .nothing
    }

    /// Returns when the replay should stop: the queue is empty, the replay is paused, standard output is closed, or no
    /// entry leaves the queue for too long.
    private func waitForStopCondition() async -> Event {
        var reportedPause: Pause?
        var trouble: StoreFailure?
        var head: UInt64?
        var since = System.monotonicNanoseconds
        while !Task.isCancelled {
            receiver.reapOrphans()
            let version = turns.signal.version(of: turns.region)
            let queue: QueueStatistics
            do throws(HoldfastError) {
                queue = try turns.queueStatistics()
            } catch {
                // Retry on `inUse`, which here means only that concurrent commits kept invalidating the lock-free read.
                if error.code == .inUse { continue }
                return .stop(.storeFailed(error))
            }
            if receiver.isOutputClosed { return .stop(.outputClosed) }
            if once, queue.entries == 0 { return .stop(.empty) }
            if let error = fatalStoreError(&trouble) { return .stop(.storeFailed(error)) }
            let pause = Pause(queue, now: turns.now)
            if once, let pause { return .stop(.paused(pause)) }
            if let pause, pause != reportedPause { receiver.report(pause) }
            reportedPause = pause
            let now = System.monotonicNanoseconds
            if queue.entries == 0 || pause != nil || queue.headPosition != head {
                (head, since) = (queue.headPosition, now)
            }
            let stalled = (now - since) / 1_000_000
            if let most = giveUpAfterMilliseconds, stalled >= most {
                return .stop(.gaveUp(Int64(clamping: most), trouble?.error))
            }
            // Ignore the cancellation error: the loop's condition checks for cancellation.
            try? await Task.sleep(for: .milliseconds(Self.restMilliseconds))
            let left = giveUpAfterMilliseconds.map { Int64(clamping: $0 - stalled) } ?? .max
            await turns.signal.wait(
                for: turns.region,
                after: version,
                atMost: min(Self.pollIntervalMilliseconds, left),
                by: SystemTime()
            )
        }
        return .nothing
    }

    /// The store's current error, and the monotonic time in nanoseconds since which the store has been failing.
    private struct StoreFailure {
        var error: HoldfastError
        var since: UInt64
    }

    /// Returns the store's current error if it must end the replay; otherwise prints it, if it is new, and returns nil.
    private func fatalStoreError(_ trouble: inout StoreFailure?) -> HoldfastError? {
        guard let status = service.status(of: turns.region), let error = status.storeError else {
            trouble = nil
            return nil
        }
        let now = System.monotonicNanoseconds
        let since = trouble?.since ?? now
        // If another process has the store open and `--give-up-after` is set, keep waiting until that limit expires.
        let isWaitedFor = error.code == .inUse && giveUpAfterMilliseconds != nil
        let isLasting = !isWaitedFor && now - since >= Self.storeErrorGraceNanoseconds && status.storeFailures > 1
        // Stop at once on damage, which cannot be repaired while the store is open. With `--once`, also stop on any
        // other error that persists.
        if error.code == .damaged || once && isLasting { return error }
        if error != trouble?.error { receiver.report(error) }
        trouble = StoreFailure(error: error, since: since)
        return nil
    }

    /// The reason and the expiry time of the replay's current pause.
    struct Pause: Sendable, Equatable {
        var reason: String
        var until: Timestamp?
        var needsResync: Bool

        /// Returns nil where the replay is not paused, or the pause has expired and the service is about to end it.
        init?(_ queue: QueueStatistics, now: Timestamp) {
            guard queue.isPaused, queue.pausedUntil.map({ $0 > now }) ?? true else { return nil }
            reason = queue.pauseReason
            until = queue.pausedUntil
            needsResync = queue.needsResync
        }
    }
}
