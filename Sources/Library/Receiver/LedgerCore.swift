internal import HoldfastLMDB
internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// An open ledger: its file, and its state in memory as of the last commit.
///
/// A transaction changes the state in place, because a copy would cost time for each gap in the applied identities. If
/// it fails, the cache is emptied, and loaded again from the file.
struct LedgerCore: Sendable {
    static let dataFileName = "ledger.mdb"

    let environment: Environment
    let file: File
    let pageSize: Int
    let tables: LedgerTables
    /// A cache of the applied identities, loaded per origin on first use.
    private var applied: AppliedSet
    private(set) var epoch: FencingEpoch
    /// The ID of the LMDB transaction that this state reflects.
    private var lastTransaction: UInt64
    /// The error that all later calls throw once the ledger is poisoned; nil while it works.
    private(set) var poison: HoldfastError?
    /// The identities of the files when they were opened, to detect that they were moved or replaced.
    private let openFiles: OpenFiles
    private let limits: AppliedSet.Limits

    init(
        _ environment: Environment,
        _ file: File,
        _ tables: LedgerTables,
        epoch: FencingEpoch,
        last: UInt64,
        limits: AppliedSet.Limits
    ) throws(HoldfastError) {
        self.environment = environment
        self.file = file
        self.tables = tables
        self.epoch = epoch
        lastTransaction = last
        openFiles = OpenFiles(file, of: "ledger", kept: "applied")
        self.limits = limits
        pageSize = try engine { () throws(LMDBError) in try environment.pageSize() }
        applied = AppliedSet(origins: [], limits: limits)
    }

    // MARK: Transactions

    /// Runs `body` with the new writes, and commits its changes and their identities in one transaction.
    mutating func apply<Value>(
        _ writes: [OutstandingWrite],
        epoch sender: UInt64?,
        _ body: ([OutstandingWrite], inout LedgerState) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        let storedEpoch = epoch
        do throws(HoldfastError) {
            return try runTransaction(writes, epoch: sender, body)
        } catch {
            epoch = storedEpoch
            applied = AppliedSet(origins: [], limits: limits)
            throw error
        }
    }

    private mutating func runTransaction<Value>(
        _ writes: [OutstandingWrite],
        epoch sender: UInt64?,
        _ body: ([OutstandingWrite], inout LedgerState) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        if let error = openFiles.missingFileError { throw error }
        let lmdb = try engine { () throws(LMDBError) in try environment.beginWrite() }
        try checkNoForeignWriter(lastTransaction: lmdb.number - 1)
        let isHigher = try sender.map { (sender) throws(HoldfastError) in try epoch.admit(sender) } ?? false
        try loadIdentities(for: writes, in: lmdb)
        let new = try Self.select(try applied.insert(writes.map(\.identity)), from: writes)
        var state = LedgerState(lmdb, tables.state)
        let value = try body(new, &state)
        try storeIdentities(in: &state)
        if isHigher {
            let fields = Key.number(epoch.highest)
            let sealed = Row.seal(fields, key: LedgerRow.epochKey, in: LedgerTable.ledger)
            try state.put(sealed, for: LedgerRow.epochKey, in: tables.ledger)
        }
        if let failure = state.failure { throw failure }
        guard state.changeCount > 0 else { return value }
        try commit(state)
        return value
    }

    /// Runs `body` with the receiver's key-value state as of the last commit.
    mutating func read<Value>(
        _ body: (borrowing LedgerState) throws(HoldfastError) -> Value
    ) throws(HoldfastError) -> Value {
        try body(LedgerState(try beginRead(), tables.state))
    }

    /// Returns the writes that have not been applied, in order; of several with the same identity, only the first.
    mutating func filter(_ writes: [OutstandingWrite]) throws(HoldfastError) -> [OutstandingWrite] {
        // The caller is about to apply the new writes, so check that the ledger has not been moved or replaced.
        if let error = openFiles.missingFileError { throw error }
        try loadIdentities(for: writes, in: try beginRead())
        var seen: Set<WriteIdentity> = []
        let new = try applied.unapplied(writes.map(\.identity)).filter { seen.insert(writes[$0].identity).inserted }
        return try Self.select(new, from: writes)
    }

    private mutating func beginRead() throws(HoldfastError) -> Transaction {
        let lmdb = try engine { () throws(LMDBError) in try environment.beginRead() }
        try checkNoForeignWriter(lastTransaction: lmdb.number)
        return lmdb
    }

    /// Poisons the ledger and throws if another process has committed to the file, which makes the cache stale.
    private mutating func checkNoForeignWriter(lastTransaction last: UInt64) throws(HoldfastError) {
        guard last != lastTransaction else { return }
        let foreign = openFiles.foreignWriterError
        poison = .ledgerPoisoned(by: foreign)
        throw foreign
    }

    // MARK: Identities

    /// Returns the writes at the indices `new`.
    private static func select(_ new: [Int], from writes: [OutstandingWrite]) throws(HoldfastError)
        -> [OutstandingWrite]
    {
        if new.count < writes.count { try checkIdentityConflicts(in: writes, new: new) }
        return new.map { writes[$0] }
    }

    /// Refuses two different writes with the same identity, because only the first would be applied.
    private static func checkIdentityConflicts(in writes: [OutstandingWrite], new: [Int]) throws(HoldfastError) {
        var first: [WriteIdentity: Int] = [:]
        for index in new { first[writes[index].identity] = index }
        for (index, write) in writes.enumerated() {
            guard let earlier = first[write.identity], writes[earlier] != write else { continue }
            throw .appliedConflict(write.identity, index: index, earlier: earlier)
        }
    }

    /// Loads the applied identities of the writes' origins into the cache, unless they are there already.
    ///
    /// It throws if there are more writes than one call may have.
    private mutating func loadIdentities(for writes: [OutstandingWrite], in lmdb: borrowing Transaction)
        throws(HoldfastError)
    {
        try StoreLimits.checkCall(writes.count)
        let wanted = Set(writes.map(\.origin))
        var missing = wanted.subtracting(applied.origins ?? [])
        if missing.isEmpty { return }
        if missing.count + (applied.origins?.count ?? 0) > limits.origins {
            // The cache would have too many origins. Every row is on disk, so evict them all and reload those that are
            // needed.
            applied = AppliedSet(origins: [], limits: limits)
            missing = wanted
        }
        for origin in missing { try applied.load(origin, try rows(of: origin, lmdb)) }
    }

    private func rows(of origin: RegionID, _ lmdb: borrowing Transaction) throws(HoldfastError) -> [AppliedRow] {
        var rows: [AppliedRow] = []
        let floorKey = Key.seenFloor(origin)
        if let value = try engine({ () throws(LMDBError) in try lmdb.value(of: floorKey, in: tables.applied) }) {
            rows.append(try Self.decodeRow(key: floorKey, value: value.span))
        }
        let start = Key.seenRange(origin, incarnation: 0, first: 0)
        let prefix = start.dropLast(16)
        try lmdb.scan(tables.applied, from: start) { (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix) else { return false }
            rows.append(try Self.decodeRow(key: key, value: value))
            return true
        }
        return rows
    }

    private static func decodeRow(key: [UInt8], value: Span<UInt8>) throws(HoldfastError) -> AppliedRow {
        let pair = try decodingLedger("A row of applied writes") { () throws(FormatError) in try AppliedPair(key, value)
        }
        switch pair {
        case .range(let origin, let incarnation, let first, let last):
            return AppliedRow(origin: origin, incarnation: incarnation, first: first, last: last)
        case .floor(let origin, let incarnation, let sequence):
            return .floor(origin, SeenRanges.Number(incarnation: incarnation, sequence: sequence))
        }
    }

    /// Writes the changes of the cached set of applied identities to the ledger's table `applied`.
    private mutating func storeIdentities(in state: inout LedgerState) throws(HoldfastError) {
        let changes = applied.takeChanges()
        for key in changes.removed { try state.delete(Self.key(of: key), in: tables.applied) }
        for row in changes.stored {
            let key = Self.key(of: row.key)
            let fields =
                switch row.key.kind {
                case .range: SeenRow.last(row.last)
                case .floor: SeenRow.floor(row.key.incarnation, row.last)
                }
            try state.put(Row.seal(fields, key: key, in: LedgerTable.applied), for: key, in: tables.applied)
        }
    }

    private static func key(of key: AppliedRow.Key) -> [UInt8] {
        switch key.kind {
        case .range: Key.seenRange(key.origin, incarnation: key.incarnation, first: key.first)
        case .floor: Key.seenFloor(key.origin)
        }
    }

    // MARK: Committing

    private mutating func commit(_ state: consuming LedgerState) throws(HoldfastError) {
        try extendFile(changes: state.changeCount, bytes: state.bytesWritten)
        let last = lastTransaction
        do throws(LMDBError) {
            try state.commit()
            lastTransaction = try environment.information().lastTransaction
        } catch {
            var mapped = HoldfastError(error)
            // If the last transaction ID is unchanged, LMDB wrote no meta page, so nothing of this transaction is
            // stored.
            let isUnwritten = (try? environment.information().lastTransaction) == last
            if isUnwritten, mapped.code == .full, !environment.isPanicked { throw mapped }
            mapped.code = .poisoned
            mapped.message =
                "A commit failed, and it is unknown whether it is on the disk. The ledger refuses all further calls. "
                + "Close it, open it again, and apply the same writes again: those that were stored are not applied "
                + "twice."
            poison = mapped
            throw mapped
        }
    }

    /// Extends the file to the largest size that a transaction can need, as a sparse file.
    ///
    /// LMDB does not write pages that a transaction has allocated and freed again. So the file could end before its
    /// last page, which would look like a truncated file.
    private func extendFile(changes: Int, bytes: Int) throws(HoldfastError) {
        let used = Int(try engine { () throws(LMDBError) in try environment.usedBytes() })
        // Estimate the worst case: each change copies the pages on the path to its leaf, splits some of them, and adds
        // to LMDB's list of free pages.
        let end = used + 2 * bytes + (changes + 1) * Self.pagesPerChange * pageSize
        let limit = System.fileSizeMax
        guard Int64(end) <= limit else {
            throw .full(
                nil,
                limit: .fileSize,
                "The ledger would grow beyond \(limit) bytes, the process's limit on the size of files. Nothing was "
                    + "stored. Raise the limit ('ulimit -f')."
            )
        }
        let size = Int(try system { () throws(SystemError) in try file.size() })
        if size < end {
            try system { () throws(SystemError) in
                try file.truncate(to: min(Int64(end + Self.growthStepBytes), limit))
            }
        } else if size > end + Self.surplusBytesMax {
            try system { () throws(SystemError) in try file.truncate(to: Int64(end)) }
        }
    }

    private static let pagesPerChange = 8
    private static let growthStepBytes = 1 << 20
    private static let surplusBytesMax = 64 << 20
}

/// The open tables of a ledger.
struct LedgerTables: Sendable {
    var ledger: Database
    var applied: Database
    var state: Database
}
