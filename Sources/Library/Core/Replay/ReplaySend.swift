private import HoldfastPlatform
internal import ReplayFormat
package import ReplayStore

/// Runs one send to a region with a timeout, and cancels it when the service ends.
struct ReplaySend: Sendable {
    /// The outcome of a send.
    enum Outcome: Sendable {
        case delivered
        /// The region refused the batch.
        case refused(SendFailure)
        /// The region is unavailable or overloaded; the entries are not at fault.
        case unavailable(RegionUnavailable)
        /// The region has declined the size, the encoding or the order of the batch; the entries are not at fault.
        case declined(BatchDeclined)
        /// The region's address is wrong; a retry does not help.
        case misdirected(SendFailure)
        /// The region may be back, so the send was cancelled in order to retry it.
        case interrupted
        /// The send was cancelled because the service is shutting down; the batch stays queued.
        case givenBack

        /// Why the send failed; nil if it succeeded or was cancelled.
        var failure: SendFailure? {
            switch self {
            case .refused(let reason), .misdirected(let reason): reason
            case .unavailable(let unavailable): SendFailure(unavailable)
            case .declined(let declined): SendFailure(declined)
            case .delivered, .interrupted, .givenBack: nil
            }
        }

        var isDelivered: Bool { if case .delivered = self { true } else { false } }
    }

    /// The outcome of one send of a batch, with its start time and its duration in milliseconds.
    struct Attempt: Sendable {
        var outcome: Outcome
        var started: Int64
        var milliseconds: Int64
    }

    /// Why a send was cancelled.
    private enum Cause: Sendable { case timeout, interruption, shutdown, caller }

    let sink: ReplaySink
    let time: any TimeSource
    let stop: QueueSignal
    let graceMilliseconds: Int64
    let watchdog: SendWatchdog
    /// The functions that cancel the running sends; nil once the grace period of a shutdown has ended.
    private let running = Lock<[ObjectIdentifier: @Sendable (Cause) -> Void]?>([:])

    /// Waits for a shutdown, and cancels the sends that outlast its grace period.
    func enforceGracePeriod() async {
        await stop.wait(for: nil, after: 0)
        guard !Task.isCancelled, (try? await time.sleep(milliseconds: graceMilliseconds)) != nil else { return }
        for cancel in (running.withLock { $0.take() } ?? [:]).values { cancel(.shutdown) }
    }

    /// Runs `body`, and cancels it after the timeout, after the grace period of a shutdown, or when `interruption`
    /// returns.
    ///
    /// `body` has ended when this returns. `batch` is what it sends, for the error message.
    func run(
        _ batch: ReplayBatch? = nil,
        timeout: Int64,
        _ interruption: (@Sendable () async -> Void)?,
        _ body: @escaping @Sendable () async throws -> Void
    ) async -> Outcome {
        let send = InlineTask()
        let state = Lock<(hasEnded: Bool, cause: Cause?, alarm: Task<Void, Never>?)>((false, nil, nil))
        @Sendable func cancel(for cause: Cause) {
            state.withLock { state in
                guard !state.hasEnded, state.cause == nil else { return }
                (state.cause, state.alarm) = (cause, watchdog.start(expiredTimeout: cause == .timeout ? timeout : nil))
            }
            // The caller's cancellation reaches its child task by itself.
            if cause != .caller { send.cancel() }
        }
        if running.withLock({ $0?[ObjectIdentifier(send)] = cancel }) == nil { cancel(for: .shutdown) }
        let timer = UnlikelyTimeout(milliseconds: timeout, by: time) { cancel(for: .timeout) }
        // This is not a child task, because waiting for one would move the replay to another thread for each batch.
        let interrupter = interruption.map { interruption in
            Task.immediate {
                await interruption()
                if !Task.isCancelled { cancel(for: .interruption) }
            }
        }
        let error = await withTaskCancellationHandler {
            await send.run(body)
        } onCancel: {
            cancel(for: .caller)
        }
        let (_, cause, alarm) = state.withLock { state in
            state.hasEnded = true
            return state
        }
        running.withLock { $0?[ObjectIdentifier(send)] = nil }
        timer.cancel()
        interrupter?.cancel()
        alarm?.cancel()
        await alarm?.value
        // If the send was cancelled, its error comes from that and not from the region.
        switch cause {
        case .shutdown where error != nil: return .givenBack
        case .interruption where error != nil: return .interrupted
        case .timeout where error != nil: return .unavailable(.timeout(milliseconds: timeout, sending: batch))
        default: return outcome(error)
        }
    }

    private func outcome(_ error: (any Error)?) -> Outcome {
        guard let error else { return .delivered }
        if Task.isCancelled || stop.isEnded && error is CancellationError { return .givenBack }
        if let unavailable = error as? RegionUnavailable { return .unavailable(unavailable) }
        if let declined = error as? BatchDeclined { return .declined(declined) }
        if let misdirected = error as? ReplayMisdirected { return .misdirected(SendFailure(misdirected)) }
        return .refused(SendFailure(error))
    }
}

extension RegionUnavailable {
    /// The error for a send that was cancelled at its timeout.
    fileprivate static func timeout(milliseconds: Int64, sending batch: ReplayBatch?) -> Self {
        let advice = batch?.largeWriteNote.map {
            ". \($0); if the link is too slow for that, raise 'region replay --timeout' (timeoutMs)"
        }
        var error = Self(own: "no response within \(milliseconds) ms" + (advice ?? ""))
        error.isTimeout = true
        return error
    }
}

extension ReplayBatch {
    /// The size from which a write may be the cause of a failed send; the strictest firewalls allow bodies of 8 KiB.
    private static let largeWriteBytes = 4096

    /// A sentence that names the first write if it is large, because no smaller batch can get past it; otherwise nil.
    package var largeWriteNote: String? {
        let bytes = entries.prefix(1).rawBytes
        return bytes < Self.largeWriteBytes ? nil : "The write at position \(first) has \(bytes) bytes"
    }
}
