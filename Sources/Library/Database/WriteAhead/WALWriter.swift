internal import HoldfastPlatform
internal import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Runs the primary's requests with group commit.
///
/// All requests that arrive during one round trip to the store share the next database transaction and append.
final class WALWriter: RegionWorker {
    /// The outcome of each request of a transaction, by the bytes of its ID; a postponed request has none.
    private typealias Results = [[UInt8]: (keyHash: Int64, outcome: WALRequest.Outcome)]

    /// The state that the writer's loop keeps from one transaction to the next.
    private struct LoopState {
        /// Whether the store is known to use write-ahead replication.
        var isStarted = false
        var fence: UInt64 = 0
        /// The maximum number of requests per transaction.
        ///
        /// It is halved if a batch can never fit into a queue, and grows again with each commit.
        var requestsMax = WALWriter.requestsMax
    }

    private static let requestsMax = 4096
    /// The maximum total size of the writes in one transaction, in bytes; a larger write gets a transaction of its own.
    private static let bytesMax = 4 << 20
    private static let retryMilliseconds: Int64 = 100
    private static let catchUpMilliseconds: Int64 = 1000

    let failure = Lock<(any Error)?>(nil)
    let stop = WorkerStop()
    private let connection: WALConnection
    private let link: any ControllerLink
    private let logger: Logger
    let pendingRequests = Lock<[WALRequest]>([])
    private let outageLogThrottle = LogThrottle()
    private let blockage = Lock(WriterBlockage())

    init(_ connection: WALConnection, _ link: any ControllerLink, _ logger: Logger) {
        (self.connection, self.link, self.logger) = (connection, link, logger)
    }

    private var region: RegionID { connection.region }
    var time: any TimeSource { connection.time }

    /// For how long the writer has had requests without confirming any; nil below one second, which is ordinary.
    var blockedMilliseconds: UInt32? {
        let age = blockage.withLock { $0.milliseconds(at: time.elapsedMilliseconds) }
        return age >= 1000 ? UInt32(clamping: age) : nil
    }

    /// Always true: a request is in the log before it is confirmed, so a switchover has nothing to wait for.
    func isDrained() -> Bool { true }

    func leaseWhileUnfit() async throws -> Lease? {
        guard let failure = connection.health.failure else { return nil }
        // Keep track of the primary, so that clients are sent to the successor instead of waiting here.
        guard let lead = try? await link.lead(), lead.region != region else {
            throw HoldfastError.cannotCommit(in: region, failure)
        }
        fail(pendingRequests.withLock { exchange(&$0, with: []) }, with: .notPrimary(region, lead), refusedAttempts: 0)
        return Lease(lead: lead, validMilliseconds: 0, againMilliseconds: 250, closing: nil, asksDrained: false)
    }

    /// Queues a request, and waits for its outcome.
    func submit(_ request: WALRequest, within milliseconds: Int64) async throws -> ReplicatedDatabase.Confirmation {
        pendingRequests.withLock { $0.append(request) }
        stop.wakeUps.wake(region)
        if let result = await request.result(within: milliseconds) { return try result.get() }
        let cause =
            (failure.withLock { $0 } ?? request.transientError).map { "\($0)" }
            ?? (Task.isCancelled ? "its task was cancelled" : "the database or the store has not responded in time")
        guard request.attempts > 0 else { throw HoldfastError.notAttempted(in: region, cause) }
        throw HoldfastError.unconfirmed(primary: nil, cause)
    }

    func work() async {
        async let _: Void = DatabaseMonitor(connection: connection, logger: logger).run()
        var state = LoopState()
        defer {
            for request in pendingRequests.withLock({ exchange(&$0, with: []) }) {
                request.finish(.failure(HoldfastError.unconfirmed(primary: nil, "the service is shutting down")))
            }
        }
        while !Task.isCancelled {
            let (version, isLast) = (stop.wakeUps.version(of: nil), stop.wakeUps.isEnded)
            var batch: [WALRequest] = []
            do {
                if !state.isStarted {
                    // Check that the database is usable before starting the write-ahead log, because starting it locks
                    // out the processes that still use an outbox.
                    _ = try await connection.readCursor()
                    try await link.startWAL()
                    state.isStarted = true
                }
                batch = takeBatch(requestsMax: state.requestsMax)
                if !batch.isEmpty { try await commit(batch, fence: &state.fence) }
                state.requestsMax = min(state.requestsMax + state.requestsMax / 8 + 1, Self.requestsMax)
                failure.withLock { $0 = nil }
                if outageLogThrottle.end() { logger.notice("Writes reach the write-ahead log again") }
                guard batch.isEmpty else { continue }
                if isLast { return }
                await waitForRequests(after: version)
            } catch {
                failure.withLock { $0 = error }
                if isLast, batch.isEmpty { return }
                await recover(from: error, batch: batch, state: &state)
            }
        }
    }

    private func takeBatch(requestsMax: Int) -> [WALRequest] {
        pendingRequests.withLock { waiting in
            var (batch, bytes): ([WALRequest], Int) = ([], 0)
            waiting = waiting.filter { request in
                guard batch.count < requestsMax, request.millisecondsUntilDue <= 0 else { return true }
                bytes += request.write.rawBytes
                guard batch.isEmpty || bytes <= Self.bytesMax else { return true }
                if request.beginAttempt() { batch.append(request) }
                return false
            }
            return batch
        }
    }

    /// Returns when a request arrives, or the backoff of a postponed one ends.
    private func waitForRequests(after version: UInt64) async {
        guard let left = pendingRequests.withLock({ $0.map(\.millisecondsUntilDue).min() }) else {
            return await stop.wakeUps.wait(for: nil, after: version)
        }
        await stop.wakeUps.wait(for: nil, after: version, atMost: left, by: time)
    }

    // MARK: One transaction

    /// Applies the requests (R2), appends their entries (R3), and reports their outcomes only after the commit (R4).
    private func commit(_ batch: [WALRequest], fence: inout UInt64) async throws {
        blockage.withLock { $0.beginTransaction(at: time.elapsedMilliseconds) }
        let results = try await connection.transaction { transaction in
            let start = transaction.cursor
            // The append stays off the driver's executor, where a later statement could block the tasks that it starts.
            let (entries, results) = try await withTaskExecutorPreference(connection.backend.executor) {
                let (applied, results) = try await apply(batch, in: &transaction)
                let hasSequences = try await transaction.save(applied)
                if hasSequences, !applied.isEmpty { try await transaction.checkSequences() }
                return (applied.map(\.entry), results)
            }
            // Append even if there are no entries. If the store accepts the append, that proves that this region was
            // the primary and had the latest state when it found the batch's duplicates and rejections.
            var append = WALCommand.Append(
                region: region,
                log: start.log,
                base: start.position,
                head: transaction.cursor.position,
                fence: fence,
                raisesFence: results.values.contains { (try? $0.outcome.get()) == nil }
            )
            do {
                fence = try await link.append(append, entries)
            } catch let error as HoldfastError where error.code == .staleToken {
                // The fence is stale because another process has rejected a request. That may have been a client's
                // retry of a request in this batch whose submitter has timed out, which must then not commit (R10).
                fence = error.count ?? 0
                guard !batch.contains(where: \.isAbandoned) else { throw error }
                // Retry the append with the new fence in this transaction, whose lock on the position row keeps the
                // other process from raising the fence again.
                append.fence = fence
                fence = try await link.append(append, entries)
            }
            return results
        }
        var postponed: [WALRequest] = []
        var hasConfirmed = false
        for request in batch {
            // A request that shares its ID with one for another key gets its own outcome from the next transaction.
            if case (request.keyHash, let result)? = results[request.idBytes] {
                if (try? result.get())?.isRepeated == false, !request.isAbandoned { hasConfirmed = true }
                request.finish(result)
            } else {
                postponed.append(request)
            }
        }
        if !postponed.isEmpty { requeue(postponed) }
        endTransaction(hasConfirmed ? .confirmed : postponed.isEmpty ? .inconclusive : .failed)
    }

    private func endTransaction(_ outcome: WriterBlockage.Outcome) {
        blockage.withLock { $0.endTransaction(outcome, at: time.elapsedMilliseconds) }
    }

    private func apply(_ batch: [WALRequest], in transaction: inout WALTransaction) async throws
        -> (applied: [AppliedRequest], results: Results)
    {
        let known = try await connection.known(among: batch)
        let index = transaction.cursor.position.index
        var (applied, results): ([AppliedRequest], Results) = ([], [:])
        for request in batch {
            let id = request.idBytes
            func finish(_ outcome: WALRequest.Outcome) { results[id] = (request.keyHash, outcome) }
            guard results[id] == nil else { continue }
            if let found = known[id] {
                finish(
                    found.isRepeated(by: request)
                        ? .success(.init(index: index, result: found.result, isRepeated: !request.wasApplied))
                        : .failure(HoldfastError.reusedRequestID)
                )
                continue
            }
            guard applied.isEmpty || !request.mustRunFirst else { continue }
            switch try await apply(request, in: &transaction) {
            case .applied(let one):
                request.wasApplied = true
                finish(.success(.init(index: one.entry.position.index, result: one.result, isRepeated: false)))
                applied.append(one)
            case .rejected(let error):
                // The request may fail only because the writes before it have not committed, as a new value of an enum
                // does. It is therefore rejected only at the start of a transaction, and otherwise leads the next one.
                if applied.isEmpty { finish(.failure(error)) }
                request.mustRunFirst = true
            case .postponed(let error): request.postpone(after: error)
            }
        }
        return (applied, results)
    }

    private func apply(_ request: WALRequest, in transaction: inout WALTransaction) async throws
        -> WALTransaction.Outcome
    {
        if let abort = request.abort, abort.cursor ?? transaction.cursor == transaction.cursor {
            return .rejected(abort.error)
        }
        let entry = WALEntry(
            request.write,
            request: request.id,
            origin: region,
            after: transaction.cursor,
            at: time.wallMilliseconds
        )
        do {
            return try await transaction.apply(entry, isNew: true)
        } catch let aborted as WALTransaction.Aborted {
            switch (aborted.kind, (request.transientError as? WALTransaction.Aborted)?.kind) {
            case (.rejected, _): (request.abort, request.mustRunFirst) = ((aborted.cause, transaction.cursor), true)
            // After corruption, the client should try another region. A function that ends the transaction twice
            // probably does so itself, so each further attempt would commit its changes again.
            case (.corrupt, _), (.unnoticed, .unnoticed):
                request.abort = (HoldfastError.unconfirmed(primary: nil, "\(aborted)"), nil)
            default: request.postpone(after: aborted)
            }
            throw aborted
        }
    }

    // MARK: Failures

    /// Fails the requests of a rolled-back transaction if a retry cannot help, and otherwise requeues them.
    private func recover(from error: any Error, batch: [WALRequest], state: inout LoopState) async {
        let refusal = error as? HoldfastError
        // The store's refusals and outages have reports of their own, so only an error of the database counts.
        endTransaction((error as? WALTransaction.Aborted)?.kind == .transient ? .failed : .inconclusive)
        if let drawn = error as? WALTransaction.DrawnSequence {
            // Only a transaction with a single request shows which one has drawn from the sequence.
            if batch.count == 1 { batch[0].abort = (drawn.refusal, nil) } else { state.requestsMax = 1 }
            return requeue(batch)
        }
        if let refusal, batch.count > 1, refusal.neverFits || refusal.code == .tooLarge {
            state.requestsMax = batch.count / 2
            return requeue(batch)
        }
        if let refusal, !batch.isEmpty, [.staleEpoch, .full, .tooLarge].contains(refusal.code) {
            // If the batches were halved, this is the request that did not fit.
            state.requestsMax = Self.requestsMax
            return fail(batch, with: refusal, refusedAttempts: 1)
        }
        requeue(batch)
        if error is WALTransaction.Aborted || refusal?.code == .staleToken { return }
        // `notConfigured` means that the store was replaced by a new one, in which the write-ahead log must be started
        // again.
        if refusal?.code == .notConfigured { state.isStarted = false }
        // The database is behind the log's head, as is usual for a new primary. Leave the connection to the replay, for
        // up to a second, so that the database can catch up.
        if let refusal, refusal.code == .replayPending, !batch.isEmpty, let head = refusal.count,
            let applied = try? await connection.readCursor().position.index, applied < head
        {
            let reached = try? await connection.wait(for: head, atMost: Self.catchUpMilliseconds)
            if reached ?? 0 >= head { return }
        }
        if outageLogThrottle.admit() != nil {
            logger.warning(
                "Writes cannot reach the write-ahead log; retrying",
                metadata: ["holdfast.region": "\(region)", "holdfast.error": "\(error)"]
            )
        }
        try? await time.sleep(milliseconds: Self.retryMilliseconds)
    }

    private func requeue(_ batch: [WALRequest]) {
        pendingRequests.withLock { $0 = (batch + $0).filter { !$0.isAbandoned } }
    }

    private func fail(_ batch: [WALRequest], with refusal: HoldfastError, refusedAttempts: Int) {
        let primary = refusal.code == .staleEpoch ? refusal.region : nil
        let error = primary.map { HoldfastError(code: .notLeader, message: refusal.message, region: $0) } ?? refusal
        for request in batch {
            // The store may have accepted an earlier attempt of the same request, whose outcome is then unknown.
            let isCertain = request.attempts <= refusedAttempts
            request.finish(.failure(isCertain ? error : .unconfirmed(primary: primary, refusal.message)))
        }
    }
}
