internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// Delivery to a ``NegotiatingTarget``, with a sliding window of batches in flight.
//
// The invariant: a batch either begins at the head of the queue, or names its predecessor, which the receiver must
// apply first. Outcomes are handled in the order of the batches, so only a contiguous prefix is acknowledged. The first
// failure cancels all later batches, and the replay starts again at the head (go-back-N).

extension RegionReplay {
    /// A batch in flight.
    private struct Flight: Sendable {
        let batch: ReplayBatch
        let sent: LinkTuning.Sent
        let started: Int64
        /// Whether the batch reached the end of the queue when it was read.
        let isLast: Bool
        /// The batch's share of the process-wide memory budget, which is held for as long as the batch is in memory.
        let reservation: FlightBudget.Reservation?
        let result = SendResult()

        /// Whether the send has succeeded; nil while it is still running.
        var isDelivered: Bool? { result.attempt.withLock { $0?.outcome.isDelivered } }
    }

    private final class SendResult: Sendable {
        /// The outcome and the duration of the send; nil while it is still running.
        let attempt = Lock<Attempt?>(nil)
        let features = Lock(ReceiverFeatures())
    }

    /// The entries that were read from the queue for the next batch, and the memory reserved for them.
    struct Reading {
        var head: ReplayStore.Head
        var reservation: FlightBudget.Reservation?
        /// The position after the queue's last entry.
        var end: UInt64
    }

    /// What the pipeline does next.
    private enum Next {
        case send(Reading)
        /// Decide again whether to send after this time, or earlier if the queue changes or a send ends.
        case wait(milliseconds: Int64)
        /// Start no further batch before those in flight have ended.
        case drain
    }

    private enum Event: Sendable { case sendEnded, waitEnded }

    /// The interval at which acknowledgements are coalesced while other batches are in flight.
    ///
    /// Each acknowledgement costs a commit, or on replicas a round trip to the log, and delays the next batch.
    private static let acknowledgeEveryMilliseconds: Int64 = 40
    /// How late `holdfast replay` may notice a pause or new settings while batches are in flight.
    private static let snapshotReuseMilliseconds: Int64 = 100

    /// Reads the next batch, within the limits of congestion control, of the receiver's body size and of the memory
    /// budget.
    ///
    /// `position`: The start of a pipelined batch; nil for the head of the queue. For a pipelined batch, the result is
    /// nil if the budget is exhausted.
    func readBatch(
        from position: UInt64?,
        _ allowance: CongestionControl.Allowance,
        _ snapshot: Snapshot,
        _ progress: Progress
    )
        async throws(HoldfastError) -> Reading?
    {
        let sizeMax = progress.tuning.sizeMax(at: elapsed)
        var entries = min(allowance.entries, Int(snapshot.settings.batchEntriesMax))
        var bytes = max(1, min(allowance.bytes, sizeMax ?? .max))
        var reservation: FlightBudget.Reservation?
        if position != nil || isGrown(min(allowance.entries, Int(clamping: snapshot.row.entries)), snapshot) {
            let wanted = (entries: allowance.entries, bytes: min(bytes, FlightBudget.regionSizeMax))
            reservation = FlightBudget.shared.reserve(LinkTuning.size(entries: wanted.entries, bytes: wanted.bytes))
            if reservation != nil { (entries, bytes) = wanted } else if position != nil { return nil }
        }
        var head = try await queues.readHead(region, from: position, entriesMax: entries, bytesMax: bytes)
        // A single entry that is larger than `bytes` exceeds the memory reservation. Do not pipeline it; it is sent
        // once it is at the head of the queue.
        if position != nil, head.entries.count == 1, head.entries.rawBytes > bytes { return nil }
        if let sizeMax { head.entries = head.entries.prefix(size: sizeMax) }
        return Reading(head: head, reservation: reservation, end: snapshot.row.nextPosition)
    }

    /// The number of entries to which batches have grown; nil if they must stay within the batch size in the settings.
    func grownEntries(_ snapshot: Snapshot, _ progress: Progress) -> Int? {
        // The stored settings do not record whether the user set the batch size. So the default value allows growth,
        // and any other value is a fixed limit.
        let mayGrow =
            pipelineTarget(snapshot) != nil && snapshot.settings.batchEntriesMax == progress.tuning.growth.base
        return mayGrow && !isBisecting(snapshot, progress) ? progress.tuning.growth.entries : nil
    }

    /// The target, if it supports pipelining and the queue allows it.
    func pipelineTarget(_ snapshot: Snapshot) -> (any NegotiatingTarget)? {
        snapshot.allowsPipelining ? target as? any NegotiatingTarget : nil
    }

    /// Whether the replay is bisecting a rejected batch in order to find the entry that the region rejects.
    func isBisecting(_ snapshot: Snapshot, _ progress: Progress) -> Bool {
        snapshot.settings.attemptsMax != nil && snapshot.row.headPosition <= progress.suspectThrough
    }

    private func isGrown(_ entries: Int, _ snapshot: Snapshot) -> Bool { entries > snapshot.settings.batchEntriesMax }

    /// Sends the head of the queue and the batches that follow it, until none is in flight or one has failed.
    func runPipeline(
        _ first: Reading,
        to target: any NegotiatingTarget,
        claim: UInt64,
        _ snapshot: Snapshot,
        _ progress: inout Progress
    ) async throws(HoldfastError) {
        var next = Next.send(first)
        var flights: [Flight] = []
        let failure: HoldfastError? = await withTaskGroup(of: Event.self) { group in
            defer { group.cancelAll() }
            var (isWaiting, version, acknowledgedAt) = (false, snapshot.version, elapsed)
            var recent = (snapshot: snapshot, at: elapsed)
            var unmeasured = (entries: 0, since: elapsed)
            do throws(HoldfastError) {
                while true {
                    if case .send(let reading) = next {
                        let flight = prepare(reading, after: flights.last, claim: claim, snapshot, &progress)
                        flights.append(flight)
                        let interruption = recoveryWaiter(&progress)
                        group.addTask { await self.sendPipelined(flight, to: target, snapshot, interruption) }
                    } else {
                        if case .wait(let milliseconds) = next, !isWaiting {
                            isWaiting = true
                            group.addTask { [version] in
                                await self.waitForChange(after: version, atMost: milliseconds)
                                return .waitEnded
                            }
                        }
                        let event = await queues.withStoreReleased(.send(hasFailed: progress.pace.failures > 0)) {
                            await group.next()
                        }
                        if event == .waitEnded { isWaiting = false }
                    }
                    let outcomes = flights.map(\.isDelivered)
                    let isDue = elapsed - acknowledgedAt >= Self.acknowledgeEveryMilliseconds
                    if outcomes[0] == true, isDue || outcomes.contains(false) || !outcomes.contains(nil) {
                        unmeasured.entries += try await acknowledgeDelivered(&flights, snapshot, &progress)
                        acknowledgedAt = elapsed
                    }
                    // Responses come in bursts, so measure the throughput over a polling interval instead of for each
                    // batch.
                    if unmeasured.entries > 0,
                        flights.isEmpty || elapsed - unmeasured.since >= Self.pollIntervalMilliseconds
                    {
                        updateThroughput(of: unmeasured.entries, sentAt: unmeasured.since, &progress)
                        unmeasured = (0, elapsed)
                    }
                    guard let oldest = flights.first, oldest.isDelivered != false
                    else { return nil }
                    version = queues.signal.version(of: region)
                    next = await planNextBatch(after: flights, snapshot, &recent, progress)
                    if case .drain = next, oldest.isDelivered == true {
                        next = .wait(milliseconds: max(1, acknowledgedAt + Self.acknowledgeEveryMilliseconds - elapsed))
                    }
                }
            } catch {
                return error
            }
        }
        if let failure { throw failure }
        guard let failed = flights.first, let attempt = failed.result.attempt.withLock({ $0 }) else { return }
        // Release the later batches and their memory reservations now, because handling the failure may wait for the
        // store.
        flights = []
        if hasMetRequestLimit(attempt, failed.batch, progress) {
            progress.tuning.renegotiate()
        } else {
            progress.tuning.failed(failed.sent, attempt.outcome, after: attempt.milliseconds, at: elapsed)
        }
        progress.attemptsAt = failed.batch.first
        guard case .refused(let reason) = attempt.outcome, !failed.sent.isPlain else {
            return try await handleOutcome(of: attempt, batch: failed.batch, snapshot: snapshot, progress: &progress)
        }
        // The receiver may have refused the batch's size or encoding, so do not blame an entry yet. If one is at fault,
        // the receiver will also refuse a batch that is not enlarged, compressed or pipelined.
        progress.attempts += 1
        progress.pace.recordRejection()
        startBackoff(&progress, atMost: 0, after: reason)
    }

    private func prepare(
        _ reading: Reading,
        after previous: Flight?,
        claim: UInt64,
        _ snapshot: Snapshot,
        _ progress: inout Progress
    ) -> Flight {
        let entries = reading.head.entries
        let isRepeated = entries.firstPosition <= progress.sentThrough
        let attempt = previous == nil ? Int(progress.attempts) + 1 : isRepeated ? 2 : 1
        let batch = batch(of: reading.head, attempt: attempt, claim: claim)
        let sent = progress.tuning.prepareSend(
            entries,
            after: previous?.batch.through,
            isGrown: isGrown(entries.count, snapshot),
            isPlain: isBisecting(snapshot, progress),
            at: elapsed
        )
        reading.reservation?.shrink(to: sent.size)
        return Flight(
            batch: batch,
            sent: sent,
            started: beginSend(batch, &progress),
            isLast: batch.through + 1 >= reading.end,
            reservation: reading.reservation
        )
    }

    private func sendPipelined(
        _ flight: Flight,
        to target: any NegotiatingTarget,
        _ snapshot: Snapshot,
        _ interruption: (@Sendable () async -> Void)?
    ) async -> Event {
        let outcome = await send.run(flight.batch, timeout: Int64(snapshot.settings.timeoutMilliseconds), interruption)
        {
            let features = try await target.send(flight.batch, flight.sent.options)
            flight.result.features.withLock { $0 = features }
        }
        let attempt = Attempt(outcome: outcome, started: flight.started, milliseconds: elapsed - flight.started)
        flight.result.attempt.withLock { $0 = attempt }
        return .sendEnded
    }

    /// Acknowledges the leading delivered batches of `flights` with one command, removes them from the list, and
    /// returns the number of their entries.
    private func acknowledgeDelivered(_ flights: inout [Flight], _ snapshot: Snapshot, _ progress: inout Progress)
        async throws(HoldfastError) -> Int
    {
        let done = Array(flights.prefix { $0.isDelivered == true })
        guard let last = done.last else { return 0 }
        try await acknowledge(last.batch, &progress)
        for flight in done {
            guard let attempt = flight.result.attempt.withLock({ $0 }) else { continue }
            await recordDelivery(flight.batch, attempt, &progress)
            progress.tuning.succeeded(
                flight.sent,
                flight.result.features.withLock { $0 },
                after: attempt.milliseconds,
                timeout: snapshot.settings.timeoutMilliseconds,
                at: elapsed
            )
        }
        defer { flights.removeFirst(done.count) }
        return done.reduce(0) { $0 + $1.sent.entries }
    }

    /// Decides whether to send another batch behind those in flight, and if so, reads it from the queue.
    ///
    /// After anything unusual, such as a pause or a store error, it starts no more batches, and leaves the condition to
    /// the replay's main loop.
    ///
    /// `recent`: The last snapshot of the queue, and when it was read.
    private func planNextBatch(
        after flights: [Flight],
        _ initial: Snapshot,
        _ recent: inout (snapshot: Snapshot, at: Int64),
        _ progress: Progress
    ) async -> Next {
        guard let last = flights.last, !isEnding, !flights.contains(where: { $0.isDelivered == false }),
            flights.drop(while: { $0.isDelivered == true }).count < progress.tuning.window,
            flights.reduce(0, { $0 + $1.sent.size }) < FlightBudget.regionSizeMax
        else { return .drain }
        let allowance = progress.pace.allowance(at: elapsed, grownTo: grownEntries(initial, progress))
        let (spacing, sinceLast) = (progress.tuning.spacingMilliseconds, elapsed - last.started)
        let delay = max(allowance.waitMilliseconds, last.isLast ? spacing - sinceLast : 0)
        guard delay <= 0 else { return .wait(milliseconds: min(Self.pollIntervalMilliseconds, delay)) }
        // Reuse a recent snapshot of another process's store: taking one scans its journal, which is slower than the
        // interval between batches.
        let isReused = queues.ownStore == nil && elapsed - recent.at < Self.snapshotReuseMilliseconds
        if !isReused {
            guard let snapshot = try? await snapshot() else { return .drain }
            recent = (snapshot, elapsed)
            publish(progress, snapshot)
        }
        let (snapshot, position) = (recent.snapshot, last.batch.through + 1)
        guard !queues.consumers.isInterrupted(region), !isBisecting(snapshot, progress),
            snapshot.row.number == initial.row.number,
            snapshot.settings == initial.settings, !snapshot.row.isPaused, snapshot.allowsPipelining,
            snapshot.row.counters.dead == initial.row.counters.dead
        else { return .drain }
        // The appends of another process cause no signal, so poll for them, less often as the queue stays idle.
        let idle = Next.wait(milliseconds: min(Self.pollIntervalMilliseconds, max(spacing, sinceLast) / 2))
        guard isReused || position < snapshot.row.nextPosition else { return idle }
        guard var reading = try? await readBatch(from: position, allowance, snapshot, progress) else { return .drain }
        guard !reading.head.entries.isEmpty else { return idle }
        if let keys = progress.parked?.keys, !keys.isEmpty {
            reading.head.entries = reading.head.entries.prefix { !keys.contains($0.write.key) }
        }
        let isContiguous = reading.head.queue == last.batch.queue && reading.head.entries.firstPosition == position
        return isContiguous ? .send(reading) : .drain
    }
}
