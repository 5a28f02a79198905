private import HoldfastPlatform
public import ReplayFormat
public import ReplayStore

/// A batch or a probe that a region has received, whose writes are only available deduplicated.
///
/// Call one of its `apply` methods. Each passes you the writes that were not applied before, records their identities
/// and the sender's epoch, and tells the sender if your data lacks a write that it had confirmed, as after a restore.
///
/// ```swift
/// let response = try await receiver.receiveOnce(headers: headers, body: body, from: caller) { batch in
///     try await transaction { query in  // Yours: BEGIN, then COMMIT, or ROLLBACK after an error.
///         try await batch.apply(query: query) { new in try await store(new) }
///     }
/// }
/// ```
public struct ReceivedBatch: Sendable {
    private let writes: [OutstandingWrite]
    private let confirmed: WriteIdentity?
    private let epoch: UInt64
    private let rejectsOlderEpochs: Bool
    /// Called when the writes have been applied.
    private let report: @Sendable (Report) -> Void

    /// What the sender learns about the receiver's past.
    struct Report: Sendable {
        /// Whether the receiver lacks the write that it had confirmed.
        let isMissing: Bool
        /// The highest epoch that the receiver has seen.
        let epoch: UInt64?
    }

    init(
        _ writes: [OutstandingWrite],
        confirmed: WriteIdentity?,
        epoch: UInt64?,
        rejectsOlderEpochs: Bool,
        report: @escaping @Sendable (Report) -> Void
    ) {
        (self.writes, self.confirmed, self.rejectsOlderEpochs) = (writes, confirmed, rejectsOlderEpochs)
        // A sender that does not name its epoch counts as being in the first.
        (self.epoch, self.report) = (max(1, epoch ?? 1), report)
    }

    /// Wraps a batch that a ``ReplaySink`` or a ``ReplayTarget`` applies in the sender's own process.
    ///
    /// - Parameters:
    ///   - batch: The batch.
    ///   - rejectsOlderEpochs: Whether `apply` throws `staleEpoch` if a sender with a higher epoch has written.
    public init(_ batch: ReplayBatch, rejectsOlderEpochs: Bool = false) {
        let writes = batch.entries.map(\.write)
        self.init(writes, confirmed: batch.confirmed, epoch: batch.epoch, rejectsOlderEpochs: rejectsOlderEpochs) {
            report in
            if report.isMissing { batch.reportMissing() }
            batch.response?.withLock { $0.epoch = report.epoch }
        }
    }

    /// The epoch that ``AppliedTable`` must check.
    private var fencingEpoch: UInt64? { rejectsOlderEpochs ? epoch : nil }

    /// Applies the batch inside your transaction on SQLite or PostgreSQL, as ``AppliedTable`` does.
    ///
    /// - Parameters:
    ///   - query: Runs a statement in the transaction, and returns the first column of its rows, which is text.
    ///   - effect: Changes your data in the same transaction. It receives the new writes, in order, and is not called
    ///     for a probe.
    /// - Throws: The errors of ``AppliedTable``.
    public func apply(
        query: (_ statement: String) throws -> [String],
        effect: (_ new: [OutstandingWrite]) throws -> Void
    ) throws {
        let highest = try query(AppliedTable.statement(raisingEpochTo: epoch))
        let isMissing = try confirmed.map {
            try AppliedTable.lacks($0, rows: query(AppliedTable.statement(finding: $0)))
        }
        if !writes.isEmpty { try AppliedTable.apply(writes, epoch: fencingEpoch, query: query, effect: effect) }
        report(Report(isMissing: isMissing ?? false, epoch: highest.first.flatMap { UInt64($0) }))
    }

    /// Applies the batch inside your transaction, like the synchronous `apply`, with an asynchronous driver.
    public func apply(
        query: (_ statement: String) async throws -> [String],
        effect: (_ new: [OutstandingWrite]) async throws -> Void
    ) async throws {
        let highest = try await query(AppliedTable.statement(raisingEpochTo: epoch))
        var isMissing = false
        if let confirmed {
            isMissing = try AppliedTable.lacks(confirmed, rows: await query(AppliedTable.statement(finding: confirmed)))
        }
        if !writes.isEmpty { try await AppliedTable.apply(writes, epoch: fencingEpoch, query: query, effect: effect) }
        report(Report(isMissing: isMissing, epoch: highest.first.flatMap { UInt64($0) }))
    }

    /// Applies the batch to the state of a ledger, in one transaction with the identities.
    ///
    /// - Parameters:
    ///   - ledger: The ledger.
    ///   - effect: Receives the new writes in order, and the state. It must not wait, and is not called for a probe.
    /// - Throws: The errors of `AppliedLedger.apply`.
    public func apply(
        to ledger: AppliedLedger,
        _ effect: @escaping @Sendable (_ new: [OutstandingWrite], inout LedgerState) throws(HoldfastError) -> Void
    ) async throws(HoldfastError) {
        let isMissing = try await isMissing(in: ledger)
        if !writes.isEmpty { try await ledger.apply(writes, epoch: epoch(for: ledger), effect) }
        report(Report(isMissing: isMissing, epoch: ledger.highestEpoch))
    }

    /// Applies the batch to another system, and then records it in a ledger.
    ///
    /// After a crash between the two steps, the writes count as new again, so their effect must be idempotent.
    ///
    /// - Parameters:
    ///   - ledger: The ledger, which you back up and restore together with that system.
    ///   - effect: Receives the new writes in order, and is not called for a probe.
    /// - Throws: The errors of `effect` and of `AppliedLedger.apply`.
    public func apply(recordingIn ledger: AppliedLedger, _ effect: (_ new: [OutstandingWrite]) async throws -> Void)
        async throws
    {
        let isMissing = try await isMissing(in: ledger)
        if !writes.isEmpty {
            if let epoch = epoch(for: ledger) { try await ledger.admit(epoch) }
            let new = try await ledger.filter(writes)
            try await effect(new)
            try await ledger.record(new)
        }
        report(Report(isMissing: isMissing, epoch: ledger.highestEpoch))
    }

    /// The epoch to pass to a ledger, which always rejects a lower one than it has.
    private func epoch(for ledger: AppliedLedger) -> UInt64? {
        rejectsOlderEpochs || epoch > ledger.highestEpoch ? epoch : nil
    }

    private func isMissing(in ledger: AppliedLedger) async throws(HoldfastError) -> Bool {
        guard let confirmed else { return false }
        let (origin, incarnation, sequence) = (confirmed.origin, confirmed.incarnation, confirmed.sequence)
        let write = OutstandingWrite(origin: origin, incarnation: incarnation, sequence: sequence, key: [], value: [])
        do throws(HoldfastError) {
            return try await !ledger.filter([write]).isEmpty
        } catch {
            guard error.code == .identityBelowFloor else { throw error }
            return false
        }
    }
}
