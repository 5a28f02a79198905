private import HoldfastBytes
internal import HoldfastJournal
private import HoldfastLMDB
private import HoldfastPlatform
internal import Logging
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
// of the data file, and `nextMemtable`, which will overlay the new one. If the checkpoint succeeds, `nextMemtable`
// becomes the memtable and the checkpointed journal records are freed. If it fails without changing the data file,
// `nextMemtable` is discarded, and nothing is lost.

extension StoreCore {
    /// Why a transaction is not durable.
    struct PersistFailure: Error {
        var error: HoldfastError
        /// Whether the transaction may have reached the disk despite the error.
        var isOutcomeUnknown = false
    }

    /// The maximum size of a replica's memtable; after a crash, its changes are reapplied from the replicated log.
    static var replicaMemtableBytesMax: Int { 32 << 20 }

    /// Makes the current transaction durable, through either the journal or a checkpoint.
    ///
    /// A replica may keep the changes only in memory, because the replicated log has them. `onlyRemoves` allows the
    /// transaction to use the space that is reserved for acknowledgements. `inDataFile` forces a checkpoint, so that
    /// this transaction and all earlier ones are in the data file on return.
    func persist(onlyRemoves: Bool, inDataFile: Bool) throws(PersistFailure) {
        guard running.changeCount > 0 || hasUncheckpointedChanges else { return }
        // LMDB's last commit must be our last checkpoint or the one in progress. Anything else means that another
        // process has written to the file.
        let last = try? environment.information().lastTransaction
        guard last == checkpointedRows.number || last == checkpointNumber else {
            throw PersistFailure(error: space.files.foreignWriterError, isOutcomeUnknown: true)
        }
        if copyWatch.takeFinishedCopy() { space.unshareInBackground() }
        if !inDataFile {
            if isReplicated, memtable.size <= Self.replicaMemtableBytesMax { return commitToMemtable() }
            if try commitToJournal(onlyRemoves: onlyRemoves) { return }
        }
        if backgroundCheckpoint != nil {
            try finishCheckpoint(waits: true)
            // The finished checkpoint has freed journal records, so try the journal again.
            if !inDataFile, try commitToJournal(onlyRemoves: onlyRemoves) { return }
        }
        try checkpoint(keepsJournal: !journal.isRemovalScheduled, maySpendReserve: onlyRemoves)
    }

    /// Writes the running transaction to the journal; false if it needs a checkpoint instead.
    private func commitToJournal(onlyRemoves: Bool) throws(PersistFailure) -> Bool {
        if hasBypassedJournal {
            // Another program that is copying the store may have read the data file before the previous transaction,
            // which bypassed the journal. Journalling this transaction could put it in the copy without its
            // predecessor.
            guard !copyWatch.isCopying() else { return false }
            hasBypassedJournal = false
        }
        guard journal.id == nil || !copyWatch.isCopyingJournal() else { return false }
        do throws(JournalError) {
            if try !writeJournalRecord(onlyRemoves: onlyRemoves, staysInFile: true) {
                guard journal.isFileFull, !copyWatch.isCopying(),
                    try writeJournalRecord(onlyRemoves: onlyRemoves, staysInFile: false)
                else { return false }
            }
        } catch {
            try checkpointAfterJournalFailure(error)
            return true
        }
        FaultPoint.reach(.journalRecord)
        commitToMemtable()
        return true
    }

    private func writeJournalRecord(onlyRemoves: Bool, staysInFile: Bool) throws(JournalError) -> Bool {
        try journal.write(
            running.changes,
            transaction: lastTransaction + 1,
            after: checkpointNumber,
            onlyRemoves: onlyRemoves,
            staysInFile: staysInFile
        )
    }

    /// The number of the last checkpoint, or of the one that is running.
    private var checkpointNumber: UInt64 {
        backgroundCheckpoint == nil ? checkpointedRows.number : checkpointedRows.number + 1
    }

    /// Falls back to a checkpoint and retires the journal after a journal write has failed.
    ///
    /// It is unknown whether the record reached the disk, and a successful checkpoint makes that irrelevant.
    private func checkpointAfterJournalFailure(_ cause: JournalError) throws(PersistFailure) {
        options.logger.warning("The journal has failed, and is removed", metadata: ["holdfast.error": "\(cause)"])
        do throws(PersistFailure) {
            try checkpoint(keepsJournal: false)
        } catch {
            // The checkpoint failed, but recovery may still find the record in the journal, so the outcome is unknown.
            throw PersistFailure(error: .commitOutcomeUnknown(error.error), isOutcomeUnknown: true)
        }
    }

    /// Writes a checkpoint synchronously, which also commits the current transaction.
    ///
    /// If `keepsJournal` is false, the journal is removed, and on return the data file alone is the complete store.
    func checkpoint(keepsJournal: Bool, maySpendReserve: Bool = true) throws(PersistFailure) {
        try finishCheckpoint(waits: true)
        let hasNewJournal = !copyWatch.isCopying() && keepsJournal && !isReplicated && journal.createIfDue()
        if hasNewJournal {
            copyWatch.startWatching()
            copyWatch.discardOwnEvents()
        }
        do throws(PersistFailure) {
            setJournalID(keepsJournal ? journal.id : nil)
            try writeCheckpoint(maySpendReserve: maySpendReserve)
        } catch {
            // Keep the new journal files if the commit may be on disk: its superblock would refer to the journal, so
            // recovery would need them.
            if hasNewJournal, !error.isOutcomeUnknown { journal.remove() }
            throw error
        }
        hasBypassedJournal = keepsJournal && journal.id != nil
        guard !keepsJournal else { return journal.free(through: journal.lastRecord) }
        if superblock.journal != nil {
            // Write a second checkpoint so that neither of LMDB's two meta pages refers to the journal. If the newer
            // page is damaged later, the older one must not refer to deleted files.
            setJournalID(nil)
            do throws(PersistFailure) {
                try writeCheckpoint(maySpendReserve: maySpendReserve)
            } catch {
                // The transaction is already durable, so ignore a failure such as a full disk. The next checkpoint
                // overwrites the older meta page.
                if error.isOutcomeUnknown { throw error }
            }
        }
        journal.remove()
        copyWatch.discardOwnEvents()
    }

    /// Checkpoints and retires the journal after its files were removed or replaced externally.
    ///
    /// Nothing is lost, because the memtable holds every change in the journal. Later transactions create a new
    /// journal.
    func retireLostJournal() throws(PersistFailure) {
        options.logger.warning("Files of the journal were removed or replaced, so its changes go to the data file")
        space.reserveSpaceForRemoval(pending: memtable.size)
        try checkpoint(keepsJournal: false)
    }

    /// Whether a checkpoint is needed to make the data file self-contained.
    var hasUncheckpointedChanges: Bool { !memtable.isEmpty || superblock.journal?.id != nil }

    /// Writes the final checkpoint when the store closes; returns false if that fails.
    ///
    /// After a failure the journal keeps its records, and they are replayed when the store is next opened.
    func writeFinalCheckpoint() -> Bool {
        guard hasUncheckpointedChanges else { return true }
        space.reserveSpaceForRemoval(pending: memtable.size)
        do throws(PersistFailure) {
            try finishCheckpoint(waits: true)
            do throws(HoldfastError) { try mergeAllSmallBlocks() } catch { throw PersistFailure(error: error) }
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
    private func setJournalID(_ id: JournalMetadata.ID?) {
        for row in journalRows(id, after: lastTransaction + 1) { apply(row) }
    }

    /// Returns the superblock rows that tell recovery where to resume after a checkpoint of all changes up to
    /// `transaction`.
    ///
    /// `id`: The journal that gets the later changes; nil if there is none.
    private func journalRows(_ id: JournalMetadata.ID?, after transaction: UInt64) -> [RowChange] {
        guard id != nil || superblock.journal != nil else { return [] }
        let before = superblock.journal?.id
        superblock.journal = JournalMetadata(id: id, record: journal.lastRecord, transaction: transaction)
        return superblock.encoded().filter { $0.0 == .journal || $0.0 == .format && id != before }.map { name, fields in
            let key = Key.text(name.rawValue)
            return RowChange(.put, .superblock, key: key, value: Row.seal(fields, key: key, in: .superblock))
        }
    }

    private func writeCheckpoint(maySpendReserve: Bool) throws(PersistFailure) {
        let last = checkpointedRows.number
        do throws(Checkpoint.Failure) {
            let databases = try Checkpoint.write(
                memtable,
                deleting: removedTables,
                after: last,
                databases: checkpointedRows.databases,
                environment: environment
            )
            removedTables = []
            do throws(LMDBError) { try checkpointedRows.renew(databases) } catch { throw .commit(error) }
        } catch {
            let failure = persistFailure(for: error, after: last)
            // On a full disk, retry with the pages that are pinned for an external copy, and then with the reserve.
            guard failure.error.code == .full,
                copyWatch.releasePinnedPages() || maySpendReserve && failure.error.isDiskFull && space.spendReserve()
            else { throw failure }
            return try writeCheckpoint(maySpendReserve: maySpendReserve)
        }
        completeCheckpoint()
    }

    private func persistFailure(for failure: Checkpoint.Failure, after last: UInt64) -> PersistFailure {
        switch failure {
        case .foreignWriter: return PersistFailure(error: space.files.foreignWriterError, isOutcomeUnknown: true)
        case .aborted(let error): return PersistFailure(error: error)
        case .commit(let error):
            if let full = space.outOfSpaceError(for: error, after: last) { return PersistFailure(error: full) }
            return PersistFailure(error: .commitOutcomeUnknown(HoldfastError(error)), isOutcomeUnknown: true)
        }
    }

    // MARK: Background checkpoints

    /// Whether a background checkpoint is due and can be started.
    var isCheckpointDue: Bool {
        backgroundCheckpoint == nil && journal.needsCheckpoint && memtable.tables.allSatisfy(canCheckpointInBackground)
    }

    /// Whether a background checkpoint can write the changes of a table.
    ///
    /// It cannot create a table, because readers would have no handle for it until the checkpoint is published. Nor can
    /// it append blocks to a table whose last key is damaged and sorts after them: the memtable orders the new blocks
    /// after that key, but LMDB would put them before it. In both cases a transaction checkpoints synchronously once
    /// the journal is full.
    private func canCheckpointInBackground(_ table: Table, _ changes: Memtable.Changes) -> Bool {
        guard checkpointedRows.databases[table] != nil else { return false }
        guard let first = changes.appended.first else { return true }
        do throws(LMDBError) {
            return try checkpointedRows.lastKey(in: table)?.precedes(first.key) ?? true
        } catch {
            return false
        }
    }

    /// Starts a background checkpoint of all changes so far.
    func startBackgroundCheckpoint(timedBy disk: DiskWatch) {
        var changes = memtable
        for row in journalRows(journal.id, after: lastTransaction) { changes.apply(row) }
        // Called for its side effect: if another program is copying the store, this pins the current commit's pages.
        _ = copyWatch.isCopying()
        do throws(SystemError) {
            backgroundCheckpoint = try BackgroundCheckpoint(
                changes,
                through: journal.lastRecord,
                after: checkpointedRows.number,
                databases: checkpointedRows.databases,
                environment: environment,
                disk: disk
            )
        } catch {
            // No thread could be started; the next transaction tries again.
            return
        }
        beginBackgroundCheckpoint()
        space.isCheckpointRunning = true
    }

    /// Adopts the result of the background checkpoint if it has finished, or waits for it if `waits` is true.
    func finishCheckpoint(waits: Bool) throws(PersistFailure) {
        guard let backgroundCheckpoint, waits || backgroundCheckpoint.isFinished else { return }
        self.backgroundCheckpoint = nil
        space.isCheckpointRunning = false
        do throws(Checkpoint.Failure) {
            try backgroundCheckpoint.wait()
            do throws(LMDBError) { try checkpointedRows.renew(checkpointedRows.databases) } catch {
                throw .commit(error)
            }
        } catch {
            let failure = persistFailure(for: error, after: checkpointedRows.number)
            guard !failure.isOutcomeUnknown else { throw failure }
            // Nothing is lost, because the journal still has every change. The next synchronous checkpoint tries again
            // and retires the journal.
            abortBackgroundCheckpoint()
            options.logger.warning(
                "A checkpoint has failed; the journal keeps its changes",
                metadata: ["holdfast.error": "\(failure.error)"]
            )
            return journal.scheduleRemoval()
        }
        completeBackgroundCheckpoint()
        journal.free(through: backgroundCheckpoint.lastRecord)
    }
}

extension HoldfastError {
    fileprivate static func commitOutcomeUnknown(_ error: Self) -> Self {
        var mapped = error
        mapped.code = .ioFailed
        mapped.message = "A commit failed, so it is unknown whether it reached the disk. " + mapped.message
        return mapped
    }
}
