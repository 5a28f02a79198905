private import Bytes
internal import Journal
private import LMDB
internal import Logging
private import Platform
internal import ReplayFormat

// How a transaction becomes durable.
//
// A small transaction is appended to the write-ahead journal as one record, which costs one sync. A large one is
// committed by a checkpoint, an LMDB transaction that costs two syncs and copies every B-tree page above the changed
// rows. A checkpoint writes all changes since the previous one. The invariant is that the data file always holds the
// state after some transaction, and that replaying the later journal records on top of it yields the last committed
// state. A replica's store has no journal, because the replicated log serves that purpose.
//
// When a journal file fills up, a background thread checkpoints a frozen copy of the memtable while transactions
// continue. Until it finishes, each new change is applied to two memtables: `memtable`, which overlays the old commit
// of the data file, and `later`, which will overlay the new one. If the checkpoint succeeds, `later` becomes the
// memtable and the checkpointed journal records are freed. If it fails without changing the data file, `later` is
// discarded, and nothing is lost.

extension StoreCore {
    /// Why a transaction is not durable.
    struct PersistFailure: Error {
        var error: HoldfastError
        /// Whether the transaction may have reached the disk despite the error.
        var isOutcomeUnknown = false
    }

    /// The maximum size of a replica's memtable; after a crash, its changes are reapplied from the replicated log.
    static var replicaBytesMax: Int { 32 << 20 }

    /// Makes the current transaction durable, through either the journal or a checkpoint.
    ///
    /// A replica may keep the changes only in memory, because the replicated log has them. `onlyRemoves` allows the
    /// transaction to use the space that is reserved for acknowledgements. `inDataFile` forces a checkpoint, so that
    /// this transaction and all earlier ones are in the data file on return.
    func persist(onlyRemoves: Bool, inDataFile: Bool) throws(PersistFailure) {
        guard changes > 0 || isAhead else { return }
        // LMDB's last commit must be our last checkpoint or the one in progress. Anything else means that another
        // process has written to the file.
        let last = try? environment.information().lastTransaction
        guard last == stored.number || last == checkpointNumber else {
            throw PersistFailure(error: space.place.foreignWriter, isOutcomeUnknown: true)
        }
        if !inDataFile {
            if isReplicated, memtable.size <= Self.replicaBytesMax { return keep() }
            if try record(onlyRemoves: onlyRemoves) { return }
        }
        if running != nil {
            try finishCheckpoint(waits: true)
            // The finished checkpoint has freed journal records, so try the journal again.
            if !inDataFile, try record(onlyRemoves: onlyRemoves) { return }
        }
        try checkpoint(keepsJournal: !journal.isInTheWay, maySpendReserve: onlyRemoves)
    }

    /// Writes the running transaction to the journal; false if it needs a checkpoint instead.
    private func record(onlyRemoves: Bool) throws(PersistFailure) -> Bool {
        if hasBypassedJournal {
            // Another program that is copying the store may have read the data file before the previous transaction,
            // which bypassed the journal. Journalling this transaction could put it in the copy without its
            // predecessor.
            guard !copies.isCopying() else { return false }
            hasBypassedJournal = false
        }
        do throws(JournalError) {
            if try !write(onlyRemoves: onlyRemoves, staysInFile: true) {
                guard journal.isFileFull, !copies.isCopying(), try write(onlyRemoves: onlyRemoves, staysInFile: false)
                else { return false }
            }
        } catch {
            try checkpointInDoubt(error)
            return true
        }
        FaultPoint.reach(.journalRecord)
        keep()
        return true
    }

    private func write(onlyRemoves: Bool, staysInFile: Bool) throws(JournalError) -> Bool {
        try journal.write(
            recent,
            lastTransaction + 1,
            after: checkpointNumber,
            onlyRemoves: onlyRemoves,
            staysInFile: staysInFile
        )
    }

    /// The number of the last checkpoint, or of the one that is running.
    private var checkpointNumber: UInt64 { running == nil ? stored.number : stored.number + 1 }

    /// Falls back to a checkpoint and retires the journal after a journal write has failed.
    ///
    /// It is unknown whether the record reached the disk, and a successful checkpoint makes that irrelevant.
    private func checkpointInDoubt(_ cause: JournalError) throws(PersistFailure) {
        options.logger.warning("The journal has failed, and is removed", metadata: ["holdfast.error": "\(cause)"])
        do throws(PersistFailure) {
            try checkpoint(keepsJournal: false)
        } catch {
            // The checkpoint failed, but recovery may still find the record in the journal, so the outcome is unknown.
            throw PersistFailure(error: .unknownCommit(error.error), isOutcomeUnknown: true)
        }
    }

    /// Writes a checkpoint synchronously, which also commits the current transaction.
    ///
    /// If `keepsJournal` is false, the journal is removed, and on return the data file alone is the complete store.
    func checkpoint(keepsJournal: Bool, maySpendReserve: Bool = true) throws(PersistFailure) {
        try finishCheckpoint(waits: true)
        let hasNewJournal = !copies.isCopying() && keepsJournal && !isReplicated && journal.makeWhereDue()
        if hasNewJournal {
            copies.begin()
            copies.forget()
        }
        do throws(PersistFailure) {
            noteJournal(keepsJournal ? journal.id : nil)
            try writeCheckpoint(maySpendReserve: maySpendReserve)
        } catch {
            // Keep the new journal files if the commit may be on disk: its superblock would refer to the journal, so
            // recovery would need them.
            if hasNewJournal, !error.isOutcomeUnknown { journal.remove() }
            throw error
        }
        hasBypassedJournal = keepsJournal && journal.id != nil
        guard !keepsJournal else { return journal.free(through: journal.last) }
        if superblock.journal != nil {
            // Write a second checkpoint so that neither of LMDB's two meta pages refers to the journal. If the newer
            // page is damaged later, the older one must not refer to deleted files.
            noteJournal(nil)
            do throws(PersistFailure) {
                try writeCheckpoint(maySpendReserve: maySpendReserve)
            } catch {
                // The transaction is already durable, so ignore a failure such as a full disk. The next checkpoint
                // overwrites the older meta page.
                if error.isOutcomeUnknown { throw error }
            }
        }
        journal.remove()
        copies.forget()
    }

    /// Checkpoints and retires the journal after its files were removed or replaced externally.
    ///
    /// Nothing is lost, because the memtable holds every change in the journal. Later transactions create a new
    /// journal.
    func replaceJournal() throws(PersistFailure) {
        options.logger.warning("Files of the journal were removed or replaced, so its changes go to the data file")
        space.makeRoomToRemove(pending: memtable.size)
        try checkpoint(keepsJournal: false)
    }

    /// Whether a checkpoint is needed to make the data file self-contained.
    var isAhead: Bool { !memtable.isEmpty || superblock.journal?.id != nil }

    /// Writes the final checkpoint when the store closes; returns false if that fails.
    ///
    /// After a failure the journal keeps its records, and they are replayed when the store is next opened.
    func end() -> Bool {
        guard isAhead else { return true }
        space.makeRoomToRemove(pending: memtable.size)
        do throws(PersistFailure) {
            try finishCheckpoint(waits: true)
            do throws(HoldfastError) { try mergeAll() } catch { throw PersistFailure(error: error) }
            try checkpoint(keepsJournal: false)
            return true
        } catch {
            options.logger.warning(
                "The store was closed with changes in its journal: they are applied when it is next opened",
                metadata: ["holdfast.error": "\(error.error)"]
            )
            return false
        }
    }

    /// Records in the superblock the ID of the journal that will hold the changes after the current transaction.
    private func noteJournal(_ id: JournalMetadata.ID?) {
        for row in journalRows(id, after: lastTransaction + 1) { change(row) }
    }

    /// Returns the superblock rows that tell recovery where to resume after a checkpoint of all changes up to
    /// `transaction`.
    ///
    /// `id`: The journal that gets the later changes; nil if there is none.
    private func journalRows(_ id: JournalMetadata.ID?, after transaction: UInt64) -> [RowChange] {
        guard id != nil || superblock.journal != nil else { return [] }
        let before = superblock.journal?.id
        superblock.journal = JournalMetadata(id: id, record: journal.last, transaction: transaction)
        return superblock.encoded().filter { $0.0 == .journal || $0.0 == .format && id != before }.map { name, fields in
            let key = Key.text(name.rawValue)
            return RowChange(.put, .superblock, key: key, value: Row.seal(fields, key: key, in: .superblock))
        }
    }

    private func writeCheckpoint(maySpendReserve: Bool) throws(PersistFailure) {
        let last = stored.number
        do throws(Checkpoint.Failure) {
            let databases = try Checkpoint.write(memtable, after: last, stored.databases, environment)
            do throws(LMDBError) { try stored.renew(databases) } catch { throw .commit(error) }
        } catch {
            let failure = failure(error, after: last)
            // On a full disk, retry with the pages that are pinned for an external copy, and then with the reserve.
            guard failure.error.code == .full,
                copies.giveWay() || maySpendReserve && failure.error.isDiskFull && space.spendReserve()
            else { throw failure }
            return try writeCheckpoint(maySpendReserve: maySpendReserve)
        }
        completeCheckpoint()
    }

    private func failure(_ failure: Checkpoint.Failure, after last: UInt64) -> PersistFailure {
        switch failure {
        case .foreignWriter: return PersistFailure(error: space.place.foreignWriter, isOutcomeUnknown: true)
        case .dropped(let error): return PersistFailure(error: error)
        case .commit(let error):
            if let full = space.full(error, after: last) { return PersistFailure(error: full) }
            return PersistFailure(error: .unknownCommit(HoldfastError(error)), isOutcomeUnknown: true)
        }
    }

    // MARK: Background checkpoints

    /// Whether a background checkpoint is due and can be started.
    var isCheckpointDue: Bool { running == nil && journal.needsCheckpoint && memtable.tables.allSatisfy(fitsBeside) }

    /// Whether a background checkpoint can write the changes of a table.
    ///
    /// It cannot create a table, because readers would have no handle for it until the checkpoint is published. Nor can
    /// it append blocks to a table whose last key is damaged and sorts after them: the memtable orders the new blocks
    /// after that key, but LMDB would put them before it. In both cases a transaction checkpoints synchronously once
    /// the journal is full.
    private func fitsBeside(_ table: Table, _ changes: Memtable.Changes) -> Bool {
        guard stored.databases[table] != nil else { return false }
        guard let first = changes.added.first else { return true }
        do throws(LMDBError) {
            return try stored.lastKey(in: table)?.precedes(first.key) ?? true
        } catch {
            return false
        }
    }

    /// Starts a background checkpoint of all changes so far.
    func startCheckpoint(timedBy disk: DiskWatch) {
        var changes = memtable
        for row in journalRows(journal.id, after: lastTransaction) { changes.apply(row) }
        // Called for its side effect: if another program is copying the store, this pins the current commit's pages.
        _ = copies.isCopying()
        do throws(SystemError) {
            running = try RunningCheckpoint(
                changes,
                through: journal.last,
                after: stored.number,
                stored.databases,
                environment,
                disk
            )
        } catch {
            // No thread could be started; the next transaction tries again.
            return
        }
        beginLater()
        space.isInUse = true
    }

    /// Adopts the result of the background checkpoint if it has finished, or waits for it if `waits` is true.
    func finishCheckpoint(waits: Bool) throws(PersistFailure) {
        guard let running, waits || running.hasEnded else { return }
        self.running = nil
        space.isInUse = false
        do throws(Checkpoint.Failure) {
            try running.wait()
            do throws(LMDBError) { try stored.renew(stored.databases) } catch { throw .commit(error) }
        } catch {
            let failure = failure(error, after: stored.number)
            guard !failure.isOutcomeUnknown else { throw failure }
            // Nothing is lost, because the journal still has every change. The next synchronous checkpoint tries again
            // and retires the journal.
            dropLater()
            options.logger.warning(
                "A checkpoint has failed; the journal keeps its changes",
                metadata: ["holdfast.error": "\(failure.error)"]
            )
            return journal.makeWay()
        }
        completeBackgroundCheckpoint()
        journal.free(through: running.record)
    }
}

extension HoldfastError {
    /// The error for a commit whose outcome is unknown.
    fileprivate static func unknownCommit(_ error: Self) -> Self {
        var mapped = error
        mapped.code = .ioFailed
        mapped.message = "A commit failed, so it is unknown whether it reached the disk. " + mapped.message
        return mapped
    }
}
