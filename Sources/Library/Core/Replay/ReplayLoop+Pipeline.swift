internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// Delivery with a sliding window of batches. Unless the receiver has announced more, one batch is in flight at a time.
//
// The invariant: a batch either follows only delivered ones, or names its predecessor, which the receiver must apply
// first. Outcomes are handled in the order of the batches, so only a contiguous prefix is acknowledged. The first
// failure cancels all later batches, and the replay starts again at the head (go-back-N).

extension ReplayLoop {
    /// What the pipeline does next.
    private enum Next {
        case send(Reading)
        /// Wait for the rate limits, or for the spacing of pipelined batches, on the controller's clock.
        case pace(milliseconds: Int64)
        /// Let writes collect for the next batch, on the system's clock.
        case collect(milliseconds: Int64)
        /// Wait until the queue changes; `pollMilliseconds` is set if another process can change it.
        case idle(version: UInt64, pollMilliseconds: Int64?)
        /// Start no further batch before one in flight has ended; if there is none, return to the main loop.
        case drain
    }

    private enum Event: Sendable { case sendEnded, paceEnded, collectionEnded, queueChanged, acknowledgementDue }

    /// The child tasks of the pipeline: its sends, and at most one wait for each other event.
    private struct Tasks {
        var group: TaskGroup<Event>
        private var awaited: [Event] = []

        init(_ group: TaskGroup<Event>) { self.group = group }

        func isAwaiting(_ event: Event) -> Bool { awaited.contains(event) }

        mutating func report(_ event: Event, after wait: @escaping @Sendable () async -> Void) {
            guard !isAwaiting(event) else { return }
            awaited.append(event)
            group.addImmediateTask {
                await wait()
                return event
            }
        }

        mutating func nextEvent() async -> Event? {
            let event = await group.next()
            awaited.removeAll { $0 == event }
            return event
        }
    }

    /// How late `holdfast replay` may notice a pause or new settings while it keeps sending.
    private static let snapshotReuseMilliseconds: Int64 = 100

    private var pending: PendingAcknowledgements { queues.consumers.acknowledgements }

    /// Sends the head of the queue and the batches that follow it, until all are acknowledged or one has failed.
    func runPipeline(_ first: Reading) async throws(HoldfastError) {
        let result = await withTaskGroup(of: Event.self) { group in
            defer {
                group.cancelAll()
                pending.clear(region)
            }
            var tasks = Tasks(group)
            do throws(HoldfastError) {
                return Result<SendWindow.Flight?, HoldfastError>.success(try await sendUntilFailure(first, &tasks))
            } catch {
                return .failure(error)
            }
        }
        guard let failed = try result.get(), let attempt = failed.attempt else { return }
        if hasMetRateLimit(attempt) {
            tuning.renegotiate()
        } else {
            tuning.recordFailure(failed.sent, attempt.outcome, after: attempt.milliseconds, at: elapsed)
        }
        attemptsAt = failed.batch.first
        guard case .refused(let reason) = attempt.outcome, !failed.sent.isPlain else {
            return try await handleFailure(of: attempt, batch: failed.batch)
        }
        // The receiver may have refused the batch's size or encoding, so do not blame an entry yet. If one is at fault,
        // the receiver will also refuse a batch that is not enlarged, compressed or pipelined.
        await withdrawOvertaking()
        attempts += 1
        pace.recordRejection()
        reportFailure(reason)
    }

    /// Returns the first batch that has failed, if any, once those before it are acknowledged.
    private func sendUntilFailure(_ first: Reading, _ tasks: inout Tasks) async throws(HoldfastError)
        -> SendWindow.Flight?
    {
        var window = SendWindow(hasDeadLetters: snapshot.row.counters.dead > 0, at: elapsed)
        var recent = (snapshot: snapshot, at: elapsed)
        var next = Next.send(first)
        while true {
            let event = await perform(next, in: &window, &tasks)
            await recordDeliveries(in: &window)
            let hasFailed = window.flights.first?.isDelivered == false
            let isDue = event == .acknowledgementDue || coalescing.acknowledgementDelay == 0
            let mustNotWait = hasFailed || recent.snapshot.isNearLimit || pending.isClosing
            if isDue || mustNotWait || window.flights.isEmpty && window.affectsDeadLetters {
                try await acknowledgeDelivered(in: &window)
            }
            if hasFailed || window.isEmpty { return window.flights.first }
            if !window.delivered.isEmpty, !tasks.isAwaiting(.acknowledgementDue) {
                let timer = pending.timer(for: region, milliseconds: coalescing.acknowledgementDelay)
                tasks.report(.acknowledgementDue, after: timer)
            }
            next = await planNextBatch(in: window, &recent)
            if window.flights.isEmpty, !isWorthWaiting(for: next) {
                try await acknowledgeDelivered(in: &window)
                return nil
            }
        }
    }

    /// Whether the acknowledgement should wait for the next batch, while none is in flight.
    private func isWorthWaiting(for next: Next) -> Bool {
        switch next {
        case .send: true
        case .drain, .pace(Coalescing.acknowledgementMilliseconds...): false
        case .pace, .collect, .idle: !pending.isAwaited(region)
        }
    }

    /// Starts a send or a wait, and returns the next event; nil at once if another batch can be sent.
    private func perform(_ next: Next, in window: inout SendWindow, _ tasks: inout Tasks) async -> Event? {
        switch next {
        case .send(let reading):
            let flight = prepare(reading, after: window.flights.last)
            window.flights.append(flight)
            startSend(flight, in: &tasks.group)
            if window.flights.count < tuning.window { return nil }
        case .pace(let milliseconds):
            tasks.report(.paceEnded) { [time = queues.source] in try? await time.sleep(milliseconds: milliseconds) }
        case .collect(let milliseconds):
            tasks.report(.collectionEnded) { try? await Coalescing.Clock().sleep(milliseconds: milliseconds) }
        case .idle(let version, let poll?):
            tasks.report(.queueChanged) { [replay] in await replay.waitForChange(after: version, atMost: poll) }
        case .idle(let version, nil):
            tasks.report(.queueChanged) { [queues, region] in await queues.signal.wait(for: region, after: version) }
        case .drain: break
        }
        return await queues.withStoreReleased(.send(hasFailed: pace.failures > 0)) { await tasks.nextEvent() }
    }

    // MARK: Sending

    /// `previous`: The last batch in flight.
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
        let isLast = batch.through + 1 >= reading.end
        coalescing.recordBatch(isSmall: isLast && entries.count < snapshot.settings.batchEntriesMax / 2)
        return SendWindow.Flight(
            batch: batch,
            sent: sent,
            started: beginSend(batch),
            isLast: isLast,
            reservation: reading.reservation
        )
    }

    /// Sends a batch in a child task, which records the result in the flight.
    private func startSend(_ flight: SendWindow.Flight, in group: inout TaskGroup<Event>) {
        let timeout = Int64(snapshot.settings.timeoutMilliseconds)
        let send = { @Sendable [replay, interruption = recoveryWaiter()] () async -> Event in
            let outcome = await replay.send.run(flight.batch, timeout: timeout, interruption) {
                guard let target = replay.negotiatingTarget else { return try await replay.send.sink(flight.batch) }
                let features = try await target.send(flight.batch, flight.sent.options)
                flight.result.features.withLock { $0 = features }
            }
            replay.record(outcome, of: flight.batch)
            let milliseconds = replay.elapsed - flight.started
            let attempt = ReplaySend.Attempt(outcome: outcome, started: flight.started, milliseconds: milliseconds)
            flight.result.attempt.withLock { $0 = attempt }
            return .sendEnded
        }
        // Another thread is worth waking only if this one can read the next batch meanwhile.
        if tuning.window > 1 { group.addTask(operation: send) } else { group.addImmediateTask(operation: send) }
    }

    // MARK: Acknowledging

    /// Handles the leading batches that have been delivered, but leaves them in the queue.
    private func recordDeliveries(in window: inout SendWindow) async {
        while let flight = window.flights.first, let attempt = flight.attempt, attempt.outcome.isDelivered,
            checkReceipt(of: flight)
        {
            noteFindings(flight.batch)
            if window.delivered.isEmpty { pending.recordDelivery(to: region) }
            window.deliverOldest()
            includeUnacknowledged(in: window)
            await recordDelivery(flight.batch, attempt)
            tuning.succeeded(
                flight.sent,
                flight.result.features.withLock { $0 },
                after: attempt.milliseconds,
                timeout: snapshot.settings.timeoutMilliseconds,
                at: elapsed
            )
        }
    }

    /// Updates ``deliveries`` with the last delivered batch, which the store records only with its acknowledgement.
    ///
    /// The next batch must ask for the last delivered write, or a region could lose that unnoticed in a restore.
    private func includeUnacknowledged(in window: SendWindow) {
        guard let report = window.delivered.last?.batch.report else { return }
        deliveries.add(report, keepsReceipts: true, now: queues.now)
    }

    /// Acknowledges all delivered batches with one command.
    private func acknowledgeDelivered(in window: inout SendWindow) async throws(HoldfastError) {
        guard !window.delivered.isEmpty else { return }
        try await acknowledge(window.delivered.map(\.batch))
        window.removeDelivered()
        coalescing.recordAcknowledgement()
        pending.clear(region)
        replay.clearStoreError()
        if let measured = window.takeMeasurement(at: elapsed) {
            updateThroughput(of: measured.entries, sentAt: measured.since)
        }
    }

    // MARK: Planning

    /// Decides whether to send another batch behind those in the window, and if so, reads it from the queue.
    ///
    /// After anything unusual, such as a pause or a store error, it starts no more batches, and leaves the condition to
    /// the replay's main loop.
    ///
    /// `recent`: The last snapshot of the queue, and when it was read.
    private func planNextBatch(in window: SendWindow, _ recent: inout (snapshot: Snapshot, at: Int64)) async -> Next {
        let version = queues.signal.version(of: region)
        guard let last = window.last, !replay.isEnding, window.hasRoom(within: tuning.window) else { return .drain }
        let isPipelined = !window.flights.isEmpty
        // Another process cannot ask for an acknowledgement before it pauses or drains the queue, so do not delay one.
        guard isPipelined || queues.ownStore != nil else { return .drain }
        let allowance = pace.allowance(at: elapsed, grownTo: grownEntries)
        let (spacing, sinceLast) = (tuning.spacingMilliseconds, elapsed - last.started)
        let delay = max(allowance.waitMilliseconds, isPipelined && last.isLast ? spacing - sinceLast : 0)
        guard delay <= 0 else { return .pace(milliseconds: min(RegionReplay.pollIntervalMilliseconds, delay)) }
        if case let delay = coalescing.batchDelay, delay > 0 { return .collect(milliseconds: delay) }
        // Reuse a recent snapshot of another process's store: taking one scans its journal, which is slower than the
        // interval between batches.
        let isReused = queues.ownStore == nil && elapsed - recent.at < Self.snapshotReuseMilliseconds
        if !isReused, queues.ownStore == nil || version != recent.snapshot.version {
            guard let newest = try? await replay.snapshot() else { return .drain }
            (recent, deliveries) = ((newest, elapsed), newest.deliveries)
            includeUnacknowledged(in: window)
            if keepsUp, isBehind(newest.row) { keepsUp = false }
            publishPace(queued: newest.row.entries)
        }
        guard mayContinue(with: recent.snapshot), isPipelined || !recent.snapshot.isNearLimit else { return .drain }
        // The appends of another process cause no signal, so poll for them, less often as the queue stays idle.
        let poll = min(RegionReplay.pollIntervalMilliseconds, max(spacing, sinceLast) / 2)
        let idle = Next.idle(version: version, pollMilliseconds: queues.ownStore == nil ? poll : nil)
        let (row, position) = (recent.snapshot.row, last.batch.through + 1)
        guard isReused || position < row.nextPosition else { return idle }
        guard var reading = try? await readBatch(from: position, isPipelined: isPipelined, allowance, in: row) else {
            return .drain
        }
        guard !reading.head.entries.isEmpty else { return idle }
        guard reading.head.queue == last.batch.queue, reading.head.entries.firstPosition == position,
            (try? await respectDeadLetters(in: &reading.head, isAtHead: false)) == true
        else { return .drain }
        return .send(reading)
    }

    /// Whether the conditions under which the pipeline has begun still hold in a later snapshot.
    private func mayContinue(with later: Snapshot) -> Bool {
        later.row.number == snapshot.row.number && later.settings == snapshot.settings && later.log == nil
            && !later.row.isPaused && (later.row.counters.dead == 0) == (snapshot.row.counters.dead == 0)
            && !isBisecting && !queues.consumers.isInterrupted(region)
    }
}
