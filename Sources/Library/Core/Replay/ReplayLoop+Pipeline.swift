internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// Delivery to a ``NegotiatingTarget``, with a sliding window of batches in flight.
//
// The invariant: a batch either begins at the head of the queue, or names its predecessor, which the receiver must
// apply first. Outcomes are handled in the order of the batches, so only a contiguous prefix is acknowledged. The first
// failure cancels all later batches, and the replay starts again at the head (go-back-N).

extension ReplayLoop {
    /// What the pipeline does next.
    private enum Next {
        case send(Reading)
        /// Decide again whether to send after this time, or earlier if the queue changes or a send ends.
        case wait(milliseconds: Int64)
        /// Start no further batch before those in flight have ended.
        case drain
    }

    private enum Event: Sendable { case sendEnded, waitEnded }

    /// How late `holdfast replay` may notice a pause or new settings while batches are in flight.
    private static let snapshotReuseMilliseconds: Int64 = 100

    /// Sends the head of the queue and the batches that follow it, until none is in flight or one has failed.
    func runPipeline(_ first: Reading, to target: any NegotiatingTarget) async throws(HoldfastError) {
        guard let failed = try await sendUntilFailure(first, to: target).get(),
            let attempt = failed.result.attempt.withLock({ $0 })
        else { return }
        if hasMetRateLimit(attempt) {
            tuning.renegotiate()
        } else {
            tuning.recordFailure(failed.sent, attempt.outcome, after: attempt.milliseconds, at: elapsed)
        }
        attemptsAt = failed.batch.first
        guard case .refused(let reason) = attempt.outcome, !failed.sent.isPlain else {
            return try await handleOutcome(of: attempt, batch: failed.batch)
        }
        // The receiver may have refused the batch's size or encoding, so do not blame an entry yet. If one is at fault,
        // the receiver will also refuse a batch that is not enlarged, compressed or pipelined.
        await withdrawOvertaking()
        attempts += 1
        pace.recordRejection()
        reportFailure(reason)
    }

    /// Returns the first batch that has failed, if any, after the later ones have been cancelled and released.
    private func sendUntilFailure(_ first: Reading, to target: any NegotiatingTarget) async
        -> Result<SendWindow.Flight?, HoldfastError>
    {
        await withTaskGroup(of: Event.self) { group in
            defer { group.cancelAll() }
            var window = SendWindow(at: elapsed)
            var next = Next.send(first)
            var version = snapshot.version
            var recent = (snapshot: snapshot, at: elapsed)
            var isWaiting = false
            while true {
                if case .send(let reading) = next {
                    let flight = prepare(reading, after: window.flights.last)
                    window.flights.append(flight)
                    startSend(flight, to: target, in: &group)
                } else {
                    if case .wait(let milliseconds) = next, !isWaiting {
                        isWaiting = true
                        group.addTask { [replay, version] in
                            await replay.waitForChange(after: version, atMost: milliseconds)
                            return .waitEnded
                        }
                    }
                    let event = await queues.withStoreReleased(.send(hasFailed: pace.failures > 0)) {
                        await group.next()
                    }
                    if event == .waitEnded { isWaiting = false }
                }
                do throws(HoldfastError) { try await acknowledgeDelivered(&window) } catch { return .failure(error) }
                if let measured = window.takeMeasurement(at: elapsed) {
                    updateThroughput(of: measured.entries, sentAt: measured.since)
                }
                guard let oldest = window.flights.first, oldest.isDelivered != false else {
                    return .success(window.flights.first)
                }
                version = queues.signal.version(of: region)
                next = await planNextBatch(in: window, &recent)
                if case .drain = next, oldest.isDelivered == true {
                    next = .wait(milliseconds: max(1, window.acknowledgeAt - elapsed))
                }
            }
        }
    }

    private func prepare(_ reading: Reading, after previous: SendWindow.Flight?) -> SendWindow.Flight {
        let entries = reading.head.entries
        let isRepeated = entries.firstPosition <= sentThrough
        let batch = batch(of: reading.head, attempt: previous == nil ? nil : isRepeated ? 2 : 1)
        let sent = tuning.prepareSend(
            entries,
            after: previous?.batch.through,
            isGrown: isGrown(entries.count),
            isPlain: isBisecting,
            at: elapsed
        )
        reading.reservation?.shrink(to: sent.size)
        return SendWindow.Flight(
            batch: batch,
            sent: sent,
            started: beginSend(batch),
            isLast: batch.through + 1 >= reading.end,
            reservation: reading.reservation
        )
    }

    /// Sends a batch in a child task, which records the result in the flight.
    private func startSend(
        _ flight: SendWindow.Flight,
        to target: any NegotiatingTarget,
        in group: inout TaskGroup<Event>
    ) {
        let timeout = Int64(snapshot.settings.timeoutMilliseconds)
        group.addTask { [replay, interruption = recoveryWaiter()] in
            let outcome = await replay.send.run(flight.batch, timeout: timeout, interruption) {
                let features = try await target.send(flight.batch, flight.sent.options)
                flight.result.features.withLock { $0 = features }
            }
            replay.record(outcome, of: flight.batch)
            let milliseconds = replay.elapsed - flight.started
            let attempt = ReplaySend.Attempt(outcome: outcome, started: flight.started, milliseconds: milliseconds)
            flight.result.attempt.withLock { $0 = attempt }
            return .sendEnded
        }
    }

    /// Acknowledges the leading delivered batches with one command, if that is due.
    private func acknowledgeDelivered(_ window: inout SendWindow) async throws(HoldfastError) {
        let done = checkReceipts(of: window.acknowledgeable(at: elapsed))
        guard !done.isEmpty else { return }
        for flight in done { noteFindings(flight.batch) }
        try await acknowledge(done.map(\.batch))
        for flight in done {
            guard let attempt = flight.result.attempt.withLock({ $0 }) else { continue }
            await recordDelivery(flight.batch, attempt)
            tuning.succeeded(
                flight.sent,
                flight.result.features.withLock { $0 },
                after: attempt.milliseconds,
                timeout: snapshot.settings.timeoutMilliseconds,
                at: elapsed
            )
        }
        window.removeAcknowledged(done.count, at: elapsed)
    }

    /// Decides whether to send another batch behind those in flight, and if so, reads it from the queue.
    ///
    /// After anything unusual, such as a pause or a store error, it starts no more batches, and leaves the condition to
    /// the replay's main loop.
    ///
    /// `recent`: The last snapshot of the queue, and when it was read.
    private func planNextBatch(in window: SendWindow, _ recent: inout (snapshot: Snapshot, at: Int64)) async -> Next {
        guard let last = window.flights.last, !replay.isEnding, window.hasRoom(within: tuning.window) else {
            return .drain
        }
        let allowance = pace.allowance(at: elapsed, grownTo: grownEntries)
        let (spacing, sinceLast) = (tuning.spacingMilliseconds, elapsed - last.started)
        let delay = max(allowance.waitMilliseconds, last.isLast ? spacing - sinceLast : 0)
        guard delay <= 0 else { return .wait(milliseconds: min(RegionReplay.pollIntervalMilliseconds, delay)) }
        // Reuse a recent snapshot of another process's store: taking one scans its journal, which is slower than the
        // interval between batches.
        let isReused = queues.ownStore == nil && elapsed - recent.at < Self.snapshotReuseMilliseconds
        if !isReused {
            guard let newest = try? await replay.snapshot() else { return .drain }
            (recent, deliveries) = ((newest, elapsed), newest.deliveries)
            publishPace(queued: newest.row.entries)
        }
        let (row, position) = (recent.snapshot.row, last.batch.through + 1)
        guard !queues.consumers.isInterrupted(region), !isBisecting(at: row), row.number == snapshot.row.number,
            recent.snapshot.settings == snapshot.settings, !row.isPaused, recent.snapshot.allowsPipelining,
            (row.counters.dead == 0) == (snapshot.row.counters.dead == 0),
            window.flights.reduce(0, { $0 + $1.batch.heldBack.count }) < Self.heldBackMax
        else { return .drain }
        // The appends of another process cause no signal, so poll for them, less often as the queue stays idle.
        let idle = Next.wait(milliseconds: min(RegionReplay.pollIntervalMilliseconds, max(spacing, sinceLast) / 2))
        guard isReused || position < row.nextPosition else { return idle }
        guard var reading = try? await readBatch(from: position, allowance, in: row) else { return .drain }
        guard !reading.head.entries.isEmpty else { return idle }
        guard reading.head.queue == last.batch.queue, reading.head.entries.firstPosition == position,
            (try? await respectDeadLetters(in: &reading.head, isPipelined: true)) == true
        else { return .drain }
        return .send(reading)
    }
}
