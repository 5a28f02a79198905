private import HoldfastBytes
internal import HoldfastLMDB
private import HoldfastPlatform
package import HoldfastZstd
package import RegionFailover
package import ReplayFormat

/// A write transaction, through which every change to the store is made.
///
/// Its methods modify the memtable. The changes become durable, and visible to readers, only when the transaction
/// commits.
///
/// Several callers share one transaction, so there are two kinds of error. A method that rejects a call must do so
/// before it changes anything, and the transaction continues for the others. A storage failure is passed to
/// `abort(with:)`, which aborts the whole transaction.
package struct StoreTransaction: RowReader, ~Copyable {
    let core: StoreCore
    package var storeID: StoreID { core.superblock.store }
    package var lastRollback: Timestamp? { core.history.retained.lastRollback(of: storeID) }

    package var codec: FrameCodec { core.codec }

    init(_ core: StoreCore) {
        self.core = core
        core.beginTransaction()
        FaultPoint.reach(.begin)
    }

    /// The transaction's number: one more than that of the last one that committed.
    var number: UInt64 { core.lastTransaction + 1 }

    /// Marks the transaction as failed with `error`, unless it has already failed, and returns `error`.
    func abort(with error: HoldfastError) -> HoldfastError {
        core.running.failure = core.running.failure ?? error
        return error
    }

    /// Marks the transaction as failed because of an LMDB error.
    func abort(with error: LMDBError) -> HoldfastError { abort(with: HoldfastError(error)) }

    // MARK: Rows

    /// Creates a table, unless it exists.
    mutating func createTable(_ table: Table) {
        guard !core.rows.has(table) else { return }
        core.apply(RowChange(.make, table))
    }

    /// Stores a row: its fields and their checksum.
    package mutating func put(_ fields: consuming [UInt8], key: [UInt8], in table: Table) throws(HoldfastError) {
        try putRaw(Row.seal(fields, key: key, in: table), key: key, in: table)
    }

    /// Stores `value` under `key` without adding a checksum.
    mutating func putRaw(_ value: [UInt8], key: [UInt8], in table: Table) throws(HoldfastError) {
        if !core.replace(value, key: key, in: table) {
            core.apply(RowChange(try hasPair(key, in: table) ? .put : .add, table, key: key, value: value))
        }
        FaultPoint.reach(.put)
    }

    /// Appends a block to its queue's table; returns false if it overwrote a block whose damaged key equals its own.
    mutating func putBlock(
        _ header: BlockHeader,
        _ frame: [UInt8],
        in queue: QueueState
    ) throws(HoldfastError) -> Bool {
        let (key, table) = (Key.number(header.firstPosition), Table.queue(header.queue))
        var kind = RowChange.Kind.append
        if queue.lastKeyVerifiedAt != core.checkpointedRows.number {
            let last: [UInt8]?
            do throws(LMDBError) { last = try core.checkpointedRows.lastKey(in: table) } catch {
                throw abort(with: error)
            }
            if let last, !last.precedes(key) {
                try repairLastKey(last, of: queue)
                // The new block may replace the one with the wrong key.
                if last == key { kind = .put }
            } else {
                queue.lastKeyVerifiedAt = core.checkpointedRows.number
            }
        }
        core.apply(RowChange(kind, table, key: key, value: header.block(with: frame)))
        FaultPoint.reach(.put)
        return kind == .append
    }

    /// Restores the key of a queue's last block in the data file if damage has made that key too large.
    ///
    /// Otherwise the next checkpoint would sort new blocks before it, and they would appear to follow a gap.
    private mutating func repairLastKey(_ wrong: [UInt8], of queue: QueueState) throws(HoldfastError) {
        let table = Table.queue(queue.row.number)
        guard !core.isReplicated, core.memtable[table]?.pair(wrong) == nil,
            let bytes = try core.checkpointedRows.value(of: wrong, in: table),
            let block = try? VerifiedBlock(bytes, store: storeID, queue: queue.row.number, firstPosition: nil)
        else { return }
        let key = Key.number(block.header.firstPosition)
        guard key.precedes(wrong) else { return }
        try verifyPages()
        core.apply(RowChange(.delete, table, key: wrong))
        if block.header.lastPosition >= queue.row.headPosition { try putRaw(bytes, key: key, in: table) }
    }

    /// Deletes the key-value pair with this key, if it exists.
    package mutating func delete(_ key: [UInt8], in table: Table) throws(HoldfastError) {
        guard try hasPair(key, in: table) else { return }
        core.apply(RowChange(.delete, table, key: key))
        FaultPoint.reach(.delete)
    }

    /// Whether a table has a pair with this key.
    ///
    /// Throws if damage makes the pair refer to the pages of other values, which replacing or deleting it would free.
    private func hasPair(_ key: [UInt8], in table: Table) throws(HoldfastError) -> Bool {
        if let pair = core.memtable[table]?.pair(key) { return pair.value != nil }
        do throws(LMDBError) {
            return try core.checkpointedRows.hasVerifiedPair(key, in: table)
        } catch {
            throw abort(with: error)
        }
    }

    /// The verified fields of a row; nil if the row does not exist.
    package func row(_ key: [UInt8], in table: Table) throws(HoldfastError) -> [UInt8]? {
        let value: [UInt8]?
        do throws(HoldfastError) {
            value = try core.rows.value(of: key, in: table)
        } catch {
            throw abort(with: error)
        }
        guard let value else {
            try core.rows.verifyAbsence(of: key, in: table)
            return nil
        }
        return try table.fields(of: value.span, key: key)
    }

    /// Calls `body` with each pair from `start` on, until it returns false.
    package func scan(
        _ table: Table,
        from start: [UInt8],
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        do throws(HoldfastError) {
            try core.rows.scan(table, from: start, body)
        } catch {
            throw error.systemCall == nil ? error : abort(with: error)
        }
    }

    /// Deletes the first block of a queue, which the caller has just read at `position`.
    ///
    /// If the block can be found neither by its key nor as the table's first pair, the B-tree is out of order. The
    /// whole transaction is then aborted.
    mutating func deleteBlock(_ position: UInt64, of queue: UInt32) throws(HoldfastError) {
        let (key, table) = (Key.number(position), Table.queue(queue))
        var exists: Bool
        do throws(HoldfastError) {
            exists = try hasPair(key, in: table)
        } catch {
            throw blockRemovalError(error, at: position, in: table)
        }
        FaultPoint.reach(.blockDelete)
        if !exists { exists = try isFirst(key, in: table) }
        guard !exists else { return core.apply(RowChange(.deleteFirst, table, key: key)) }
        let error = HoldfastError(
            code: .damaged,
            message:
                "The keys of 'queue/\(queue)' are out of order at \(position). Nothing was changed. Keep a copy of the "
                + "store, and run 'holdfast check --level full'."
        )
        throw abort(with: error)
    }

    /// Adds the block's position to an error that says that the block's pages may belong to other values.
    private func blockRemovalError(_ error: HoldfastError, at position: UInt64, in table: Table) -> HoldfastError {
        guard error.code == .damaged else { return error }
        var error = error
        error.message = "The block at position \(position) of '\(table.name)' cannot be removed. " + error.message
        core.running.failure = error
        return error
    }

    /// Removes the first block of a queue, whose key may be damaged.
    ///
    /// A newer block can have the same key. So the block is removed by its physical order in the data file rather than
    /// by key. If changes in the memtable make that ambiguous, the transaction is retried after a checkpoint.
    mutating func deleteBlockWithDamagedKey(_ position: UInt64, of queue: UInt32) throws(HoldfastError) {
        let (key, table) = (Key.number(position), Table.queue(queue))
        try verifyPages()
        guard core.memtable.deletesInPhysicalOrder(key, in: table) else {
            let error = HoldfastError(
                code: .damaged,
                message:
                    "The block with the key \(position) in '\(table.name)' cannot be removed, because several keys are "
                    + "damaged. Nothing was changed. Keep a copy of the store, and run 'holdfast recover STORE --to NEW'."
            )
            core.running.needsCheckpoint = true
            throw abort(with: error)
        }
        do throws(LMDBError) {
            try core.checkpointedRows.verifyPair(behind: core.memtable[table]?.deletedFromFront ?? [], in: table)
        } catch {
            throw blockRemovalError(abort(with: error), at: position, in: table)
        }
        FaultPoint.reach(.blockDelete)
        core.apply(RowChange(.deleteFirst, table, key: key))
    }

    /// Whether a pair is the first of its table; a search can miss it if a damaged key is out of order.
    private func isFirst(_ key: [UInt8], in table: Table) throws(HoldfastError) -> Bool {
        try verifyPages()
        var isFirst = false
        try core.rows.scan(table, from: [], readsValues: false) { (found, _) throws(HoldfastError) in
            isFirst = found == key
            return false
        }
        return isFirst
    }

    // MARK: State

    /// How many changes the transaction holds.
    package var changeCount: Int { core.running.changeCount }

    /// Whether the transaction will be aborted.
    package var hasFailed: Bool { core.running.failure != nil }

    /// Forces a commit even without changes.
    package mutating func forceCommit() {
        core.running.changeCount += 1
        core.running.forcesCommit = true
    }

    /// Whether the transaction commits even without changes.
    package var forcesCommit: Bool { core.running.forcesCommit }

    /// Whether the previous process closed the store cleanly, as opposed to crashing.
    package var wasClosed: Bool { core.wasClosed }

    // MARK: End

    /// Writes the modified in-memory state, such as queue rows and the superblock, as the last step before the commit.
    mutating func prepareCommit() throws(HoldfastError) {
        if let failover = core.failover { try failover.store(&self) }
        try flushAllSingleWrites()
        for queue in core.running.touchedQueues where queue.isDirty && !queue.isRemoved {
            try put(queue.row.encoded(), key: queue.key, in: .regions)
            if queue.hasNewDepartures { try storeDepartures(of: queue) }
        }
        FaultPoint.reach(.regionRows)
        try storeDeduplicationRows()
        FaultPoint.reach(.seenRows)
        // An old store may lack some of the constant feature bits.
        if core.running.superblockChanged || ~core.superblock.incompatibleFeatures & Superblock.constantFeatures != 0 {
            core.superblock.incompatibleFeatures |= Superblock.constantFeatures
            for (name, fields) in core.superblock.encoded() {
                try put(fields, key: Key.text(name.rawValue), in: .superblock)
            }
            FaultPoint.reach(.superblock)
        }
        if core.running.retainedChangesAreDirty {
            for (key, fields) in core.history.retained.historyRows { try put(fields, key: key, in: .superblock) }
        }
        try finishRequeues()
        if core.running.eventsChanged {
            let key = Key.controller(ControllerRows.Name.events.rawValue)
            try put(ControllerRows.number(core.history.nextNumber), key: key, in: .controller)
        }
    }
}
