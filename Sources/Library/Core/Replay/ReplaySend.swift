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

    private enum Event: Sendable {
        case ended((any Error)?)
        case timedOut
        case interrupted
        case stopped
        case timerCancelled
    }

    let sink: ReplaySink
    let time: any TimeSource
    let stop: QueueSignal
    let graceMilliseconds: Int64
    let watchdog: SendWatchdog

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
        await withTaskGroup(of: Event.self) { group in
            group.addTask {
                do {
                    try await body()
                    return .ended(nil)
                } catch {
                    return .ended(error)
                }
            }
            // These only wait, so they start on this thread instead of waking another one.
            group.addImmediateTask { await sleep(timeout) ? .timedOut : .timerCancelled }
            group.addImmediateTask {
                await stop.wait(for: nil, after: 0)
                return await sleep(graceMilliseconds) ? .stopped : .timerCancelled
            }
            if let interruption {
                group.addTask {
                    await interruption()
                    return Task.isCancelled ? .timerCancelled : .interrupted
                }
            }
            var (isLate, isStopped, isInterrupted) = (false, false, false)
            var alarm: Task<Void, Never>?
            while let event = await group.next() {
                switch event {
                case .timerCancelled: guard Task.isCancelled else { continue }
                case .timedOut: isLate = true
                case .interrupted: isInterrupted = true
                case .stopped: isStopped = true
                case .ended(let error):
                    group.cancelAll()
                    alarm?.cancel()
                    await alarm?.value
                    // If the shutdown or an interruption has cancelled the send, its error comes from that and not from
                    // the region.
                    if isStopped, error != nil { return .givenBack }
                    if isInterrupted, error != nil { return .interrupted }
                    if isLate, error != nil { return .unavailable(.timeout(milliseconds: timeout, sending: batch)) }
                    return outcome(error)
                }
                group.cancelAll()
                alarm = alarm ?? watchdog.start(expiredTimeout: isLate ? timeout : nil)
            }
            return .givenBack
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

    /// Sleeps; returns false if the task was cancelled first.
    private func sleep(_ milliseconds: Int64) async -> Bool {
        (try? await time.sleep(milliseconds: milliseconds)) != nil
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
