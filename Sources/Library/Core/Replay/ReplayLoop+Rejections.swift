private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

extension ReplayLoop {
    /// A series of entries that the region rejected and that became dead letters, with no delivery between them.
    struct Rejections: Sendable {
        var count: UInt64
        /// The position of the last entry in this series.
        var through: UInt64
        /// How many of the queue's dead letters had been retried or dropped when `count` was computed; if that number
        /// changes, `count` is recomputed from the store.
        var resolvedCount: UInt64
    }

    /// Handles a rejected batch: bisects it to find the bad entry, or counts an attempt if it has only one entry.
    ///
    /// After the last attempt, it pauses the replay or parks the entry, as the settings say.
    func handleRejection(of batch: ReplayBatch, reason: SendFailure) async throws(HoldfastError) {
        // The snapshot can be older than the acknowledgement of the previous batch.
        let counted = (batch.first == snapshot.row.headPosition ? snapshot.row.attempts : 0) + 1
        // The count of attempts is stored after every rejection anyway.
        if snapshot.settings.attemptsMax == nil || batch.entries.count == 1 {
            let isFirst = deliveries.failure?.position != batch.first
            await store(reason, at: batch.first, isUrgent: isFirst || counted == snapshot.settings.attemptsMax)
        }
        guard let most = snapshot.settings.attemptsMax else {
            pace.recordFailure(at: elapsed)
            let longest = snapshot.settings.backoffMaxMilliseconds(after: pace.failures)
            startBackoff(atMost: longest, after: reason)
            guard snapshot.countedRejection.map({ reason.text.contains($0) }) ?? true else { return }
            return try await recordAttempts(counted, of: batch)
        }
        if batch.first > suspectThrough { acceptsOthers = false }
        suspectThrough = batch.through
        guard batch.entries.count == 1 else {
            // Bisect the batch without a backoff, and without reducing the rate. Rejections count towards the attempt
            // limit only once the batch is a single entry.
            pace.recordRejection()
            return reportFailure(reason)
        }
        if acceptsOthers {
            // The region accepts other entries, so this entry is at fault. Retry soon: a long backoff would only delay
            // the entries behind it.
            pace.recordRejection()
            startBackoff(atMost: pace.quickBackoffMilliseconds(after: 1), after: reason)
        } else {
            pace.recordFailure(at: elapsed)
            startBackoff(atMost: snapshot.settings.backoffMaxMilliseconds(after: counted), after: reason)
        }
        guard counted >= most else { return try await recordAttempts(counted, of: batch) }
        switch snapshot.settings.exhaustion {
        case .halt:
            wait.skip()
            replay.log(
                .error,
                "The replay is paused: an entry reached the attempt limit",
                at: batch.first,
                reason.summary
            )
            try await recordAttempts(counted, of: batch)
            let why = "position \(batch.first) was refused \(counted) times: \(reason.summary)"
            try await queues.commit(.pause(region, reason: why, until: nil))
        case .park, .parkKey:
            try await park(batch, after: counted, reason)
        }
    }

    /// Makes a dead letter of the only entry of a batch.
    private func park(_ batch: ReplayBatch, after attempts: UInt32, _ reason: SendFailure) async throws(HoldfastError) {
        try await checkDeadLetterLimits()
        // Pause the replay, if that is due, before parking the entry, so that a crash between the two steps cannot skip
        // the pause.
        let resolvedCount = snapshot.row.counters.retried &+ snapshot.row.counters.dropped
        try await pauseIfAllAreRejected(batch, resolvedCount: resolvedCount, reason: reason.summary)
        let parking = ParkedEntries(
            queue: batch.queue,
            positions: batch.first...batch.through,
            cause: .attempts,
            attempts: attempts,
            reason: reason.text
        )
        // An entry of the primary's backlog stays queued, and is sent again after the backoff.
        guard try await queues.park(parking, batch.entries, of: region) > 0 else { return }
        parked?.add(batch.entries)
        replay.log(.error, "Entries were parked as dead letters", at: batch.first, reason.summary)
        wait.skip()
    }

    private func recordAttempts(_ attempts: UInt32, of batch: ReplayBatch) async throws(HoldfastError) {
        let place = FailoverCommand.QueuePlace(queue: batch.queue, position: batch.first)
        try await queues.commit(.setAttempts(region, at: place, attempts))
    }

    /// The circuit breaker's threshold: after this many consecutive dead letters, the region is presumed at fault.
    ///
    /// Typical causes are an expired token and a wrong address. The replay is then paused. After a resume, it continues
    /// to park refused entries, and pauses again only after ten times as many.
    private static let rejectionsMax: UInt64 = 4

    /// Pauses the replay if the region seems to refuse every entry, including the batch that is about to be parked.
    ///
    /// The number of consecutive rejections is derived from the dead letters just before the head of the queue, so that
    /// it survives a restart.
    private func pauseIfAllAreRejected(_ batch: ReplayBatch, resolvedCount: UInt64, reason: String)
        async throws(HoldfastError)
    {
        let known = rejections.flatMap { $0.resolvedCount == resolvedCount ? $0 : nil }
        let before = try await refusedInRow(before: batch.first, known: known)
        let series = Rejections(count: before + 1, through: batch.through, resolvedCount: resolvedCount)
        rejections = series
        var most = Self.rejectionsMax
        while most < series.count { most *= 10 }
        guard series.count == most else { return }
        let message = "The replay is paused: the region rejected several entries in a row"
        replay.log(.error, message, at: batch.first, reason, series.count)
        let why =
            "the region refused \(series.count) different writes in a row, so the region itself is probably at "
            + "fault: an expired token, a wrong address, a missing schema. Those \(series.count) are dead letters; "
            + "all others wait. Once the region works, queue them again with 'holdfast dlq retry STORE --region "
            + "\(region) --all', then resume. If the writes are at fault, resume: up to \(most * 10) in a row are "
            + "parked then. The last error: \(reason)"
        try await queues.commit(.pause(region, reason: why, until: nil))
    }

    /// The number of entries directly before `position` that were rejected and became dead letters, with no delivered
    /// entry between them.
    ///
    /// `known`: An earlier result, at whose end the search stops.
    private func refusedInRow(before position: UInt64, known: Rejections?) async throws(HoldfastError) -> UInt64 {
        try await queues.read { [region] (view) throws(HoldfastError) in
            var count: UInt64 = 0
            for earlier in (1..<position).reversed() {
                if let known, known.through == earlier { return count + known.count }
                var found: DeadLetter?
                try view.deadLetters(of: region, from: earlier) { letter in
                    found = letter
                    return false
                }
                guard let letter = found, letter.position == earlier else { break }
                if letter.cause == .attempts, !letter.isParkedByOperator { count += 1 }
            }
            return count
        }
    }
}
