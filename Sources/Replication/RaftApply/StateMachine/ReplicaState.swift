internal import HoldfastBytes
internal import HoldfastCore
internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The state of a replica in memory, including the changes of the current transaction.
///
/// Only the writer thread changes it. After an aborted transaction it is invalid, and must be loaded again.
struct ReplicaState: Sendable {
    var applied: RaftRows.Applied
    var sessions: SessionTable
    /// The failover machine of the store; nil before the first command that configures the deployment.
    var failover: FailoverState?
    /// The log indices at which the retained state digests were stored, oldest first.
    var digests: [UInt64] = []
    /// Whether a command has followed the last digest, other than those that an idle cluster executes too.
    var hasChangedSinceDigest = false
    /// The index of the last such command; until there is one, the applied index at which the state was loaded.
    var lastChangeIndex: UInt64
    /// The stored size of all queues.
    var queueBytes: UInt64
    var capacity: QueueCapacity
    var unqueued: [UnqueuedWrites]
    /// See `Superblock.processedIndex`.
    var processedIndex: UInt64

    /// Loads the state from the rows of a store.
    init(_ transaction: borrowing StoreTransaction) throws(HoldfastError) {
        applied = try RaftRows.Applied.read(try transaction.row(RaftRows.appliedKey, in: .raft))
        lastChangeIndex = applied.index
        queueBytes = transaction.queueBytes
        capacity = QueueCapacity(transaction)
        unqueued = transaction.unqueued
        processedIndex = transaction.processedIndex
        try Self.checkVersion(applied.version)
        sessions = try SessionTable(transaction, applied)
        var digests: [UInt64] = []
        try transaction.scan(.raft) { (key, _) throws(HoldfastError) in
            if case .digest(let index)? = try? RaftRows.decodeKey(key) { digests.append(index) }
            return true
        }
        self.digests = digests
        guard !transaction.regions.isEmpty else { return }
        let snapshot = try MachineRows.load(transaction.regions, rows: try transaction.machineRows())
        do throws(FailoverError) {
            failover = FailoverState(try FailoverMachine(restoring: snapshot), stored: snapshot, time: nil)
        } catch {
            var damaged = HoldfastError(error)
            damaged.code = .needsSnapshot
            throw damaged
        }
        transaction.failover = failover
    }

    /// Throws `unknownCommand` if the log uses rules for commands that this program does not know.
    static func checkVersion(_ version: UInt32) throws(HoldfastError) {
        guard version > FailoverCommand.versionMax else { return }
        throw HoldfastError(
            code: .unknownCommand,
            message:
                "The log uses version \(version), and this program knows versions up to \(FailoverCommand.versionMax). "
                + "The replica has stopped: use a newer version."
        )
    }

    /// Writes the applied index and the changed sessions, in the same transaction as the effects of the entries.
    mutating func store(_ transaction: inout StoreTransaction) throws(HoldfastError) {
        try transaction.flushAllSingleWrites()
        try sessions.store(&transaction)
        (applied.sum, applied.stagedBytes) = (sessions.sum, sessions.stagedBytes)
        try transaction.put(applied.encoded(), key: RaftRows.appliedKey, in: .raft)
        (failover, queueBytes) = (transaction.failover, transaction.queueBytes)
        capacity = QueueCapacity(transaction)
        unqueued = transaction.unqueued
    }

    // MARK: Applying

    /// The kinds of commands that an idle cluster executes too.
    static let idleKinds = [
        CommandEnvelope.openSession, CommandEnvelope.checkDigest, FailoverCommand.observe([]).kind,
    ]

    /// Executes the command of an entry.
    mutating func execute(
        _ item: ReplicaHolder.Item,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) -> AppliedEntry {
        let (entry, hash, envelope, digest) = item
        // A second execution of an entry would make this replica diverge, and would be stored.
        precondition(entry.index > applied.lastCommandIndex, "entry \(entry.index) is executed after \(applied.index)")
        let result: AppliedEntry
        if envelope.kind == CommittedAppend.kind {
            startNumbering(at: entry)
            try executeCommittedAppend(envelope, at: entry.index, &transaction)
            result = AppliedEntry(index: entry.index, id: nil, outcome: .executed([]))
        } else {
            // A command must see the same queues on each replica, wherever its transaction began.
            try transaction.flushAllSingleWrites()
            let hadSession = sessions.firstIndex != nil
            let outcome = try executeInSession(envelope, at: entry.index, digest: digest, &transaction)
            // The first session has a random nonce, which replaces a provisional one.
            if !hadSession, sessions.firstIndex != nil, hasProvisionalNonces { applied.numbering = nil }
            updateNumbering(after: envelope)
            result = AppliedEntry(index: entry.index, id: envelope.id, outcome: outcome)
        }
        if !Self.idleKinds.contains(envelope.kind) { (hasChangedSinceDigest, lastChangeIndex) = (true, entry.index) }
        applied.index = entry.index
        applied.term = entry.term
        applied.command = hash
        return result
    }

    /// Executes a ``CommittedAppend``.
    ///
    /// Its time comes from a single clock, so it neither moves the log's time nor makes other entries expire.
    private mutating func executeCommittedAppend(
        _ envelope: CommandEnvelope,
        at index: UInt64,
        _ transaction: inout StoreTransaction
    )
        throws(HoldfastError)
    {
        let append = try format("A committed append") { () throws(FormatError) in try CommittedAppend(envelope) }
        let time = append.hasPlausibleTime ? append.time : nil
        applied.numbering?.recordWrite(at: time, logTime: applied.time)
        transaction.hasDeliveryRules = applied.version >= FailoverCommand.deliveryVersion
        try transaction.appendCommitted(
            append.writes,
            to: append.regions,
            at: index,
            enqueuedAt: max(time ?? applied.time, applied.time),
            now: applied.time,
            numbering: applied.numbering,
            forgetsGaps: applied.version >= FailoverCommand.forgottenGapsVersion
        )
    }

    private var hasProvisionalNonces: Bool { applied.version >= FailoverCommand.provisionalNonceVersion }

    /// Derives a provisional nonce from an application's entry that precedes the first session after a restore.
    ///
    /// Clusters that were restored from one copy, such as the halves of a split shard, differ in nothing else until then.
    private mutating func startNumbering(at entry: LogEntry) {
        guard applied.numbering == nil, hasProvisionalNonces else { return }
        applied.numbering = Numbering(nonce: XXH3.hash64(entry.command.span) &+ entry.index)
    }

    /// Starts the numbering at the command that raises the version or follows a restore, and records new sessions.
    ///
    /// Existing deployments get a nonce too. Two with the same name would otherwise jump to nearly the same numbers
    /// whenever they restart together.
    private mutating func updateNumbering(after envelope: CommandEnvelope) {
        guard applied.version >= FailoverCommand.numberingVersion else { return }
        applied.numbering = applied.numbering ?? Numbering(nonce: envelope.id.session.nonce)
        guard envelope.kind == CommandEnvelope.openSession else { return }
        let payload = envelope.payload
        let wallTime =
            payload.count == 8 ? Timestamp(milliseconds: Int64(bitPattern: payload.span.bigEndian(at: 0))) : nil
        applied.numbering?.recordSession(openedAt: wallTime ?? applied.time)
    }

    private mutating func executeInSession(
        _ envelope: CommandEnvelope,
        at index: UInt64,
        digest: Hash128?,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) -> ProposalOutcome {
        if let refusal = clockStepError(for: envelope) {
            return .executed(FailoverOutcome.refused(refusal).row.encoded())
        }
        let now = applied.hasTime ? max(applied.time, envelope.now) : envelope.now
        (applied.time, applied.hasTime) = (now, true)
        if envelope.kind == CommandEnvelope.openSession {
            let session = SessionID(index: index, nonce: envelope.id.session.nonce)
            try sessions.open(session, &transaction)
            return .executed(FailoverOutcome.done.row.encoded())
        }
        if let known = try sessions.deduplicate(envelope, at: index, &transaction) { return known }
        var payload = envelope.payload
        if envelope.parts > 1 {
            guard envelope.id.part == envelope.parts - 1 else {
                return try sessions.stage(envelope, &transaction) ? .staged : .overloaded
            }
            guard let whole = try sessions.assemble(envelope, transaction) else { return .partMissing }
            payload = whole
        }
        let outcome: RaftRows.Outcome
        if envelope.kind == CommandEnvelope.checkDigest {
            guard let digest else { preconditionFailure("entry \(index) stores a digest, and none was made") }
            try storeDigest(digest, at: index, &transaction)
            outcome = FailoverOutcome.done.row
        } else {
            outcome = try decodeAndExecute(envelope, payload: payload, now: now, in: &transaction).row
        }
        try sessions.cacheOutcome(outcome, of: envelope.id, &transaction)
        return .executed(outcome.encoded())
    }

    /// Refuses a command whose time is too far ahead of the log's time.
    ///
    /// The refusal is not stored as the command's outcome, so that a retry with a correct time is executed.
    private func clockStepError(for envelope: CommandEnvelope) -> HoldfastError? {
        guard applied.hasTime else { return nil }
        let latest = applied.time.advanced(by: max(0, envelope.elapsedMilliseconds))
            .advanced(by: ReplicationLimits.clockStepMilliseconds)
        guard envelope.now > latest else { return nil }
        return HoldfastError(
            code: .clockStep,
            message:
                "The command's time is \(envelope.now.milliseconds) ms since 1970, which is more than "
                + "\(ReplicationLimits.clockStepMilliseconds) ms ahead of the log's time. Nothing changed: "
                + "check the clock of the member that proposed it."
        )
    }

    /// Stores a digest, and deletes the oldest ones beyond the limit.
    private mutating func storeDigest(
        _ digest: Hash128,
        at index: UInt64,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) {
        try transaction.put(digest.bytes, key: RaftRows.digestKey(index), in: .raft)
        digests.append(index)
        hasChangedSinceDigest = false
        while digests.count > ReplicationLimits.digestsMax {
            try transaction.delete(RaftRows.digestKey(digests.removeFirst()), in: .raft)
        }
    }

    /// Runs a command; returns a refusal as an outcome, and throws every other error, which stops the replica.
    private mutating func decodeAndExecute(
        _ envelope: CommandEnvelope,
        payload: [UInt8],
        now: Timestamp,
        in transaction: inout StoreTransaction
    ) throws(HoldfastError) -> FailoverOutcome {
        let decoded: FailoverCommand?
        do throws(FormatError) {
            // Do not decode a payload of a newer version, whose format is unknown; report it as an unknown command
            // below.
            let isKnown = envelope.kindVersion <= FailoverCommand.kindVersion
            decoded = isKnown ? try FailoverCommand.decode(kind: envelope.kind, payload) : nil
        } catch {
            throw HoldfastError(
                code: .damaged,
                message: "The command \(envelope.id) of the log cannot be read: \(error.description)."
            )
        }
        guard let command = decoded else {
            throw HoldfastError(
                code: .unknownCommand,
                message:
                    "The log has a command of the kind \(envelope.kind), version \(envelope.kindVersion), which this "
                    + "program does not know. The replica has stopped before it: use a newer version."
            )
        }
        let before = transaction.changeCount
        do throws(HoldfastError) {
            if case .raiseVersion(let version) = command {
                try Self.checkVersion(version)
                applied.version = max(applied.version, version)
                return .done
            }
            return try command.execute(in: &transaction, now: now, version: applied.version)
        } catch {
            guard error.isDeterministicRefusal, transaction.changeCount == before, !transaction.hasFailed else {
                throw error
            }
            return .refused(error)
        }
    }
}

extension HoldfastError {
    /// Whether the error is a deterministic refusal of the command, as opposed to a local failure of this replica.
    var isDeterministicRefusal: Bool {
        switch code {
        case .unknownRegion, .noSecondaryAvailable, .illegalTransition, .replayPending, .needsResync, .staleEpoch,
            .invalidConfiguration, .tooLarge, .identityBelowFloor, .identityConflict, .positionOutOfRange, .staleToken,
            .notConfigured, .orderUnknown:
            true
        // An error that names no limit counts as local, because stopping is safe and diverging is not.
        case .full: limit?.isDeterministic ?? false
        default: false
        }
    }
}
