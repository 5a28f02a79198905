internal import HoldfastBytes
internal import ReplayFormat
internal import ReplayStore

/// The client sessions of a replica, which deduplicate retried commands.
///
/// A client that loses a response cannot know whether its command was committed, so it proposes the command again, and
/// the log may then contain it several times. This table uses Raft's client-session technique to turn that
/// at-least-once delivery into at-most-once execution. Every command carries a session ID and a sequence number. The
/// first copy is executed, and its outcome is cached under that pair; later copies get the cached outcome and are not
/// executed. The invariant is that a command's effects and its cached outcome are written in the same transaction, and
/// that an outcome is deleted only when its sequence number can never be executed again. Neither a crash nor a retry
/// through another member can therefore execute a command twice.
///
/// Two mechanisms bound the table. Each command carries a low-water mark, `respondedBelow`: outcomes below it are
/// deleted, and commands below it get `sessionExpired`. Commands that are `ReplicationLimits.sessionWindow` or more
/// above the mark get `overloaded`. In addition, opening a session beyond `ReplicationLimits.sessionsMax` evicts the
/// least recently used one. A session ID contains the log index that opened it, so a late duplicate cannot recreate an
/// evicted session.
///
/// The sessions are replicated state. They are stored in the table `raft`, and snapshots and digests include them.
/// Eviction goes by log index, never by a clock, so every replica evicts the same session at the same entry.
struct SessionTable: Sendable {
    private struct Session: Sendable {
        var row: RaftRows.Session
        /// The sequence numbers whose outcomes are cached.
        var outcomes: Set<UInt64> = []
        /// For each split command whose last part has not arrived, by sequence number, the numbers of the stored parts.
        var parts: [UInt64: Set<UInt32>] = [:]
        var isDirty = false

        /// A placeholder that is used during loading, when a session's outcomes or parts are read before its own row.
        static var placeholder: Self { Self(row: RaftRows.Session(respondedBelow: 1, lastIndex: 0)) }
    }

    private var sessions: [SessionID: Session] = [:]
    /// The sum of the hashes of all session, outcome and part rows, which is stored with the applied index.
    private(set) var sum: Hash128
    /// The total size in bytes of the stored parts of incomplete commands, which is saved with the applied index.
    private(set) var stagedBytes: UInt64
    /// The index that opened the oldest session which this table has had since it was loaded.
    private(set) var firstIndex: UInt64?

    /// Loads the sessions from the rows of a store.
    init(_ transaction: borrowing StoreTransaction, _ applied: RaftRows.Applied) throws(HoldfastError) {
        (sum, stagedBytes) = (applied.sum, applied.stagedBytes)
        try transaction.forEachRaftRow { (subject, _, fields) throws(HoldfastError) in
            switch subject {
            case .session(let bytes):
                let row = try RaftRows.Session.read(fields)
                // Set only `row`, because the scan may already have loaded parts and outcomes of this session.
                sessions[SessionID(bytes), default: .placeholder].row = row
            case .outcome(let bytes, let sequence):
                sessions[SessionID(bytes), default: .placeholder].outcomes.insert(sequence)
            case .part(let bytes, let sequence, let part):
                sessions[SessionID(bytes), default: .placeholder].parts[sequence, default: []].insert(part)
            case .applied, .digest: break
            }
        }
        firstIndex = sessions.keys.min()?.index
    }

    // MARK: Commands

    /// Opens a session, and evicts the least recently used one if the table is full.
    mutating func open(_ session: SessionID, _ transaction: inout StoreTransaction) throws(HoldfastError) {
        if sessions.count >= ReplicationLimits.sessionsMax,
            let oldest = sessions.min(by: { ($0.value.row.lastIndex, $0.key) < ($1.value.row.lastIndex, $1.key) })
        {
            try raiseLowWaterMark(of: oldest.key, to: .max, &transaction)
            try delete(RaftRows.sessionKey(oldest.key.bytes), &transaction)
            sessions[oldest.key] = nil
        }
        assert(sessions[session] == nil, "the session \(session) is opened twice")
        let row = RaftRows.Session(respondedBelow: 1, lastIndex: session.index)
        sessions[session] = Session(row: row)
        firstIndex = firstIndex ?? session.index
        try put(row.encoded(), key: RaftRows.sessionKey(session.bytes), &transaction)
    }

    /// Checks whether a command is a duplicate, and advances its session's low-water mark.
    ///
    /// - Returns: The cached outcome of a duplicate, `sessionExpired` or `overloaded`; nil if the caller must execute
    ///   the command.
    mutating func deduplicate(
        _ envelope: CommandEnvelope,
        at index: UInt64,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) -> ProposalOutcome? {
        let id = envelope.id
        guard sessions[id.session] != nil else { return .sessionExpired }
        sessions[id.session]?.row.lastIndex = index
        sessions[id.session]?.isDirty = true
        try raiseLowWaterMark(of: id.session, to: envelope.respondedBelow, &transaction)
        guard let session = sessions[id.session], id.sequence >= session.row.respondedBelow else {
            return .sessionExpired
        }
        if session.outcomes.contains(id.sequence) {
            let key = RaftRows.outcomeKey(id.session.bytes, id.sequence)
            guard let fields = try transaction.row(key, in: .raft) else { throw Self.missingRowError(key) }
            let outcome = try format("An outcome") { () throws(FormatError) in
                try RaftRows.Outcome(decoding: fields.span)
            }
            return .executed(outcome.encoded())
        }
        let isInside = id.sequence - session.row.respondedBelow < ReplicationLimits.sessionWindow
        return isInside ? nil : .overloaded
    }

    /// Caches the outcome of a command, and deletes its staged parts.
    mutating func cacheOutcome(
        _ outcome: RaftRows.Outcome,
        of id: ProposalID,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) {
        assert(sessions[id.session] != nil, "\(id) was executed without a session")
        try removeParts(of: id.sequence, id.session, &transaction)
        let key = RaftRows.outcomeKey(id.session.bytes, id.sequence)
        try put(outcome.encoded(), key: key, &transaction)
        sessions[id.session]?.outcomes.insert(id.sequence)
    }

    // MARK: Parts

    /// Stages one part of a multi-part command; returns false if that would exceed the limit on staged bytes.
    mutating func stage(
        _ envelope: CommandEnvelope,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) -> Bool {
        let id = envelope.id
        if sessions[id.session]?.parts[id.sequence]?.contains(id.part) == true { return true }
        let bytes = UInt64(envelope.payload.count)
        guard stagedBytes + bytes <= UInt64(ReplicationLimits.stagedBytesMax) else { return false }
        let key = RaftRows.partKey(id.session.bytes, id.sequence, id.part)
        try put(envelope.payload, key: key, &transaction)
        stagedBytes += bytes
        sessions[id.session]?.parts[id.sequence, default: []].insert(id.part)
        return true
    }

    /// The complete payload of a command whose last part has arrived; nil if other parts are missing.
    func assemble(
        _ envelope: CommandEnvelope,
        _ transaction: borrowing StoreTransaction
    ) throws(HoldfastError) -> [UInt8]? {
        let id = envelope.id
        let staged = sessions[id.session]?.parts[id.sequence] ?? []
        guard (0..<envelope.parts - 1).allSatisfy(staged.contains) else { return nil }
        var payload: [UInt8] = []
        for part in 0..<(envelope.parts - 1) {
            let key = RaftRows.partKey(id.session.bytes, id.sequence, part)
            guard let fields = try transaction.row(key, in: .raft) else { throw Self.missingRowError(key) }
            payload += fields
        }
        return payload + envelope.payload
    }

    private mutating func removeParts(
        of sequence: UInt64,
        _ session: SessionID,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) {
        guard let parts = sessions[session]?.parts.removeValue(forKey: sequence) else { return }
        for part in parts.sorted() {
            let key = RaftRows.partKey(session.bytes, sequence, part)
            let fields = try delete(key, &transaction)
            stagedBytes -= UInt64(fields.count)
        }
    }

    // MARK: Rows

    /// Writes the rows of the sessions that changed.
    mutating func store(_ transaction: inout StoreTransaction) throws(HoldfastError) {
        for id in sessions.keys.sorted() {
            guard let session = sessions[id], session.isDirty else { continue }
            let key = RaftRows.sessionKey(id.bytes)
            try subtractFromChecksum(key, &transaction)
            try put(session.row.encoded(), key: key, &transaction)
            sessions[id]?.isDirty = false
        }
    }

    /// Raises a session's low-water mark to `sequence`, and deletes the outcomes and staged parts below it.
    private mutating func raiseLowWaterMark(
        of id: SessionID,
        to sequence: UInt64,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) {
        guard let session = sessions[id], sequence > session.row.respondedBelow else { return }
        for outcome in session.outcomes.filter({ $0 < sequence }).sorted() {
            try delete(RaftRows.outcomeKey(id.bytes, outcome), &transaction)
            sessions[id]?.outcomes.remove(outcome)
        }
        for staged in session.parts.keys.filter({ $0 < sequence }).sorted() {
            try removeParts(of: staged, id, &transaction)
        }
        sessions[id]?.row.respondedBelow = sequence
    }

    private mutating func put(
        _ fields: [UInt8],
        key: [UInt8],
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) {
        try transaction.put(fields, key: key, in: .raft)
        sum = sum &+ RaftRows.hash(key, fields)
    }

    /// Subtracts a row from the checksum of the sessions; the caller overwrites or deletes the row.
    @discardableResult
    private mutating func subtractFromChecksum(
        _ key: [UInt8],
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) -> [UInt8] {
        guard let fields = try transaction.row(key, in: .raft) else { throw Self.missingRowError(key) }
        sum = sum &- RaftRows.hash(key, fields)
        return fields
    }

    @discardableResult
    private mutating func delete(
        _ key: [UInt8],
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) -> [UInt8] {
        let fields = try subtractFromChecksum(key, &transaction)
        try transaction.delete(key, in: .raft)
        return fields
    }

    private static func missingRowError(_ key: [UInt8]) -> HoldfastError {
        HoldfastError(
            code: .needsSnapshot,
            message:
                "The row \(key.hex) of the table 'raft' is missing. The replica has stopped, and will fetch a "
                + "snapshot from another member when it is restarted."
        )
    }
}

extension SessionID {
    var bytes: RaftRows.SessionBytes { (index, nonce) }

    init(_ bytes: RaftRows.SessionBytes) { self.init(index: bytes.high, nonce: bytes.low) }
}
