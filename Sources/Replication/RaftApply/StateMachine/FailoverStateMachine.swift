internal import HoldfastBytes
private import HoldfastCore
package import HoldfastPlatform
private import HoldfastStoreTools
private import Logging
public import RegionFailover
internal import ReplayFormat
public import ReplayStore

/// The failover controller as a replicated state machine, which only the log can change.
///
/// Each batch of entries is applied in one transaction, which also stores the applied index, the hash of the last
/// command and the client sessions. The state machine is fail-stop: skipping an entry would make this replica diverge
/// from the others, so after an error it applies nothing more, and its calls throw that error.
public final class FailoverStateMachine: Sendable {
    /// The replica's directory.
    public let path: String
    /// The log's identity.
    public let cluster: [UInt8]
    let directory: ReplicaDirectory
    private let options: StoreOptions
    private let opened: Lock<Opened>

    /// The replica's open store, with its name in the directory and the in-memory state that was loaded from it.
    struct Opened: Sendable {
        var name: String
        var store: ReplayStore
        var state: ReplicaHolder
        /// Why the replica has stopped; nil while it runs.
        var failure: HoldfastError?
    }

    init(directory: ReplicaDirectory, cluster: [UInt8], options: StoreOptions, opened: Opened) {
        self.directory = directory
        path = directory.givenPath
        self.cluster = cluster
        self.options = options
        self.opened = Lock(opened)
    }

    // MARK: Closing

    /// Syncs everything to disk, and closes the replica.
    ///
    /// Calling it again does nothing.
    public func close() async {
        let (store, failure) = opened.withLock { opened in
            defer { opened.failure = opened.failure ?? Self.closed }
            return (opened.store, opened.failure)
        }
        // What has stopped the replica may have kept it from recording that.
        if let failure, failure.code != .closed, (try? store.checkUsable()) != nil,
            Self.recordedFailure(at: directory.path) == nil
        {
            directory.markStopped(failure)
        }
        try? await store.syncCommits()
        await store.close()
    }

    private static let closed = HoldfastError(code: .closed, message: "The replica has been closed. Open it again.")

    // MARK: Reading

    /// The current store; the installation of a snapshot replaces it.
    package var store: ReplayStore { opened.withLock { $0.store } }

    var holder: ReplicaHolder { opened.withLock { $0.state } }

    /// The name of the current store in the directory.
    var storeName: String { opened.withLock { $0.name } }

    /// Why the replica has stopped; nil while it runs.
    public var failure: HoldfastError? { opened.withLock { $0.failure } }

    /// The last command whose effects are visible to reads.
    ///
    /// An engine that asks where to resume the log needs ``RaftPlug/durableIndex`` instead.
    public var applied: AppliedPosition { holder.published.applied.position }

    /// The index of the last applied command, which is 0 for a restored state that no command has followed.
    var lastCommandIndex: UInt64 { holder.published.applied.lastCommandIndex }

    /// The failover machine as of the last entry applied; nil before the deployment is configured.
    public var machine: FailoverMachine? { holder.published.machine }

    /// The log's time, which is the latest timestamp of any applied command.
    public var time: Timestamp { holder.published.applied.time }

    /// The stored size of all queues as of the last entry applied.
    var queueBytes: UInt64 { holder.published.queueBytes }

    /// The command version that is in effect in the log.
    package var version: UInt32 { holder.published.applied.version }

    /// The statistics of every queue, sorted by the bytes of the region's name.
    ///
    /// - Throws: `HoldfastError`, with `closed`, `damaged` or `ioFailed`.
    public func statistics() async throws(HoldfastError) -> [QueueStatistics] { try await store.statistics() }

    // MARK: Applying

    /// Stops the replica: it applies nothing more, and its calls throw this error.
    ///
    /// If the error shows that the state is wrong, the replica's directory is marked, so that the next start sets the
    /// store aside and rebuilds the state from a snapshot or from the log. If no state has a majority, this one may be
    /// the best, so the mark keeps the replica from starting instead.
    @discardableResult
    public func stop(_ error: HoldfastError) -> HoldfastError {
        let error = error.at(path)
        let (isFirst, name) = opened.withLock { opened in
            defer { opened.failure = opened.failure ?? error }
            return (opened.failure == nil, opened.name)
        }
        guard isFirst, error.code != .closed else { return error }
        if error.code == .digestMismatch, error.field == HoldfastError.majorityField {
            try? directory.write(error.message, to: ReplicaDirectory.divergedMarker)
        } else if error.code == .needsSnapshot || error.code == .digestMismatch {
            if error.code == .digestMismatch { try? directory.markDiverged(name) }
            try? directory.markNeedsSnapshot("\(error)")
        }
        options.logger.critical(
            "The replica has stopped",
            metadata: ["holdfast.applied": "\(applied.index)", "holdfast.error": "\(error)"]
        )
        directory.markStopped(error)
        return error
    }

    /// Applies entries in order.
    ///
    /// On return, the effects have been committed, in one or more transactions, and are visible to reads. They can
    /// still be lost in a crash until ``sync()`` has returned their index. After a restart, ``applied`` is the last
    /// entry that survived, and the engine must redeliver every later one. A refused command is a normal outcome, not
    /// an error.
    ///
    /// - Parameter entries: The entries in increasing order of index; those at or below ``applied`` are skipped.
    /// - Returns: The outcome of each entry, in order.
    /// - Throws: `HoldfastError`, with `logConflict`, `unknownCommand`, `damaged`, `full`, `ioFailed` or `poisoned`.
    ///   The replica then stops. Every entry up to ``applied`` has been applied.
    package func apply(_ entries: [LogEntry]) async throws(HoldfastError) -> [AppliedEntry] {
        try await apply(entries, survivesFullDisk: false)
    }

    /// Applies one entry without a replica, for the benchmarks, which are a package of their own.
    @_spi(Benchmarks) public func apply(entry: LogEntry) async throws(HoldfastError) { _ = try await apply([entry]) }

    /// Applies entries in order, optionally treating a full disk as recoverable.
    ///
    /// With `survivesFullDisk`, a full disk throws without stopping the replica, and the caller can retry the entries
    /// after ``applied``.
    func apply(_ entries: [LogEntry], survivesFullDisk: Bool) async throws(HoldfastError) -> [AppliedEntry] {
        let (store, holder, failure) = opened.withLock { ($0.store, $0.state, $0.failure) }
        if let failure { throw failure }
        do throws(HoldfastError) {
            return try await Self.applyInBatches(entries, store, holder)
        } catch {
            if survivesFullDisk, error.isDiskFull, await holder.reload(from: store) { throw error }
            var error = error
            // Only this replica's copy is damaged, so report `needsSnapshot`: another member's snapshot can replace it.
            if error.code == .damaged { error.code = .needsSnapshot }
            throw stop(error)
        }
    }

    /// The limits on the bytes and the entries in one transaction.
    private static let batchBytesMax = 16 << 20
    private static let batchEntriesMax = 4096

    private static func applyInBatches(
        _ entries: [LogEntry],
        _ store: ReplayStore,
        _ holder: ReplicaHolder
    ) async throws(HoldfastError) -> [AppliedEntry] {
        var results: [AppliedEntry] = []
        var batch = Batch()
        var last = holder.published.applied
        for entry in entries {
            let command = XXH3.hash128(entry.command.span)
            guard entry.index > last.lastCommandIndex else {
                results += try await batch.commit(to: store, holder)
                guard entry.index < last.index || command == last.command else {
                    throw Self.logConflictError(at: entry.index)
                }
                results.append(AppliedEntry(index: entry.index, id: nil, outcome: .skipped))
                continue
            }
            let envelope: CommandEnvelope
            do throws(HoldfastError) {
                envelope = try CommandEnvelope(decoding: entry.command)
            } catch {
                // Commit the entries that precede the invalid one, then stop: skipping it would cause divergence.
                results += try await batch.commit(to: store, holder)
                throw error
            }
            let isDigest = envelope.kind == CommandEnvelope.checkDigest
            if isDigest || batch.bytes > batchBytesMax || batch.entries.count >= batchEntriesMax {
                results += try await batch.commit(to: store, holder)
            }
            let digest = isDigest ? try await ReplicaDigest.read(store).digest : nil
            batch.add((entry, command, envelope, digest))
            (last.index, last.command) = (entry.index, command)
        }
        return results + (try await batch.commit(to: store, holder))
    }

    private static func logConflictError(at index: UInt64) -> HoldfastError {
        HoldfastError(
            code: .logConflict,
            message:
                "The log's command at index \(index) differs from the one that this replica has applied: the engine "
                + "has lost or changed entries. The replica has stopped, and its store is unchanged. Check the "
                + "other members before you trust any of them."
        )
    }

    /// Makes everything that was applied before the call durable, and returns the last index that this covers.
    ///
    /// The engine may delete the entries up to this index.
    public func sync() async throws(HoldfastError) -> UInt64 {
        let (store, holder) = opened.withLock { ($0.store, $0.state) }
        let published = holder.published
        try await store.syncCommits()
        holder.durableIndex.withLock { $0 = max($0, published.coveredIndex) }
        return published.applied.index
    }

    /// The digest of the state after the last entry that was applied, as hexadecimal digits.
    ///
    /// The digest is equal on all replicas that have applied the same entries. It does not depend on how the entries
    /// were batched, or on the layout of the blocks on disk.
    public func digest() async throws(HoldfastError) -> (position: AppliedPosition, digest: String) {
        let read = try await ReplicaDigest.read(store)
        return (read.position, read.text)
    }

    /// The last 64 digests that entries of the log have stored, by index; each covers the state before its entry.
    ///
    /// - Throws: `HoldfastError`, with `closed`, `damaged` or `ioFailed`.
    public func storedDigests() async throws(HoldfastError) -> [UInt64: String] {
        try await store.read { (view) throws(HoldfastError) in try ReplicaDigest.stored(view) }
    }

    /// Returns the cached outcome of a proposal, or nil if the proposal has not been executed.
    ///
    /// `index` is the index of the proposal's entry. It is needed only if the proposal opens a session.
    func outcome(of id: ProposalID, at index: UInt64) async throws(HoldfastError) -> ProposalOutcome? {
        try await store.read { (view) throws(HoldfastError) in
            guard id.sequence > 0 else {
                let session = SessionID(index: index, nonce: id.session.nonce)
                let row = try view.row(RaftRows.sessionKey(session.bytes), in: .raft)
                return row.map { _ in .executed(FailoverOutcome.done.row.encoded()) }
            }
            guard let fields = try view.row(RaftRows.sessionKey(id.session.bytes), in: .raft) else {
                return .sessionExpired
            }
            guard id.sequence >= (try RaftRows.Session.read(fields)).respondedBelow else { return .sessionExpired }
            return try view.row(RaftRows.outcomeKey(id.session.bytes, id.sequence), in: .raft).map { .executed($0) }
        }
    }

    // MARK: Replacing the store

    /// Creates a temporary directory on the replica's disk.
    ///
    /// The caller must remove the directory. After a crash, the replica removes it at its next start.
    package func makeScratchDirectory() throws(HoldfastError) -> ScratchDirectory {
        try system { () throws(SystemError) in try ScratchDirectory(in: directory.path) }
    }

    /// Makes another store of the directory the current one, and removes the old one.
    func switchStore(to name: String) async throws(HoldfastError) {
        let next = try await Self.openStore(
            in: directory,
            named: name,
            opening: .existing,
            cluster: cluster,
            options: options
        )
        do throws(HoldfastError) {
            try directory.setCurrentStore(name)
        } catch {
            await next.store.close()
            // If the rename succeeded and only the directory sync failed, the next start may find either store. The
            // replica then stops, so that the old store does not change any more.
            throw isStoreCurrent ? error : stop(error)
        }
        let before = opened.withLock { $0.failure == nil ? exchange(&$0, with: next) : $0 }
        if let failure = before.failure {
            await next.store.close()
            throw failure
        }
        await before.store.close()
        // The old store may be too damaged to be recognised.
        directory.removeStore(before.name)
        directory.removeOthers(than: name, cluster: cluster)
    }

    /// Whether `CURRENT` can be read and names the open store.
    var isStoreCurrent: Bool { (try? directory.currentStoreName()) == storeName }
}

/// Entries that are applied in one transaction.
private struct Batch: Sendable {
    private(set) var entries: [ReplicaHolder.Item] = []
    private(set) var bytes = 0
    /// Whether the batch is cheap enough to be applied on the caller's thread.
    ///
    /// That thread may be an event loop. Only appends qualify, because the size of any other command says nothing about
    /// its cost: a few bytes can empty a long queue.
    private var isShort: Bool {
        bytes < AppendCall.inlineBytesMax && entries.allSatisfy { Self.isAppend($0.envelope) }
    }

    /// The bytes that an entry may add to the store.
    private static func size(_ entry: LogEntry, _ envelope: CommandEnvelope) -> Int {
        envelope.kind == CommittedAppend.kind ? CommittedAppend.storedBytesMax(envelope) : entry.command.count
    }

    private static func isAppend(_ envelope: CommandEnvelope) -> Bool {
        envelope.kind == CommittedAppend.kind || FailoverCommand.isAppend(kind: envelope.kind)
    }

    mutating func add(_ item: ReplicaHolder.Item) {
        entries.append(item)
        bytes += Self.size(item.entry, item.envelope)
    }

    /// Applies the entries in one transaction, and empties the batch.
    mutating func commit(
        to store: ReplayStore,
        _ holder: ReplicaHolder
    ) async throws(HoldfastError) -> [AppliedEntry] {
        guard !entries.isEmpty else { return [] }
        let (items, isShort) = (entries, isShort)
        self = Batch()
        // Request disk space only for appends and for commands above 4 KiB. All other commands write little, and must
        // be able to use the store's reserve when the disk is full.
        let puts = items.compactMap { entry, _, envelope, _ -> Int? in
            Self.isAppend(envelope) || entry.command.count > 4096 ? Self.size(entry, envelope) : nil
        }
        let applied = try await store.transact(adding: puts, isShort: isShort) { (transaction) throws(HoldfastError) in
            try holder.execute(items, &transaction)
        }
        holder.publish()
        return applied
    }
}
