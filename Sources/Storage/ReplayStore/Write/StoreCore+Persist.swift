private import Bytes
internal import Journal
private import LMDB
internal import Logging
private import Platform
internal import ReplayFormat

// How a transaction becomes durable.
//
// A small transaction becomes a record of the journal, with one sync. A checkpoint is a transaction of LMDB, with two
// syncs and copies of all tree pages above the changed rows. It writes all changes since the last checkpoint. So the
// data file always has the state of the store after one transaction, and the later records of the journal can be
// applied to it.
//
// Once the journal has enough for a checkpoint, a thread of its own writes it, and transactions go on. Their changes go
// both to `tail`, which replaces the data file's rows until the checkpoint has ended, and to `later`, which does so
// afterwards.

extension StoreCore {
    /// Why a transaction is not durable.
    struct PersistFailure: Error {
        var error: HoldfastError
        /// Whether the transaction may be on the disk nevertheless.
        var isOutcomeUnknown = false
    }

    /// The most bytes of changes that a replica keeps only in memory; after a crash it reads them again from its log.
    static var replicaBytesMax: Int { 32 << 20 }

    /// Makes the running transaction durable.
    ///
    /// A replica can keep it in memory, since its log has it.
    ///
    /// `onlyRemoves`: Whether the transaction may use the space that is kept for acknowledgements.
    /// `inDataFile`: Whether this transaction and all before it must be in the data file on return.
    func persist(onlyRemoves: Bool, inDataFile: Bool) throws(PersistFailure) {
        guard changes > 0 || isAhead else { return }
        // The last commit is the last checkpoint or the running one. Otherwise another process has changed the file.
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
            // Now the journal may have room.
            if !inDataFile, try record(onlyRemoves: onlyRemoves) { return }
        }
        try checkpoint(keepsJournal: !journal.isInTheWay)
    }

    /// Writes the running transaction to the journal; false if it needs a checkpoint instead.
    private func record(onlyRemoves: Bool) throws(PersistFailure) -> Bool {
        if hasBypassedJournal {
            // A running copy may have read the data file before the last transaction. If it then found this one in the
            // journal, it would contain this transaction without its predecessor.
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

    /// Writes a checkpoint and ends the journal, after a write to the journal has failed.
    ///
    /// Nobody knows whether the journal has the record.
    private func checkpointInDoubt(_ cause: JournalError) throws(PersistFailure) {
        options.logger.warning("The journal has failed, and is removed", metadata: ["holdfast.error": "\(cause)"])
        do throws(PersistFailure) {
            try checkpoint(keepsJournal: false)
        } catch {
            // The next opening may find the record in the journal, even if the checkpoint failed.
            throw PersistFailure(error: .unknownCommit(error.error), isOutcomeUnknown: true)
        }
    }

    /// Writes all changes since the last checkpoint to the data file.
    ///
    /// `keepsJournal`: Whether the journal stays in use. If not, it is removed, and the data file alone is the complete
    /// store on return.
    func checkpoint(keepsJournal: Bool) throws(PersistFailure) {
        try finishCheckpoint(waits: true)
        let hasNewJournal = !copies.isCopying() && keepsJournal && !isReplicated && journal.makeWhereDue()
        if hasNewJournal {
            copies.begin()
            copies.forget()
        }
        do throws(PersistFailure) {
            noteJournal(keepsJournal ? journal.id : nil)
            try writeCheckpoint()
        } catch {
            // Keep the new files if the commit may be on the disk: the next opening needs each file that it names.
            if hasNewJournal, !error.isOutcomeUnknown { journal.remove() }
            throw error
        }
        hasBypassedJournal = keepsJournal && journal.id != nil
        guard !keepsJournal else { return journal.free(through: journal.last) }
        if superblock.journal != nil {
            // Write a second checkpoint, so that neither meta page names the journal. If the newest one is damaged
            // later, the one before it must not name removed files.
            noteJournal(nil)
            do throws(PersistFailure) {
                try writeCheckpoint()
            } catch {
                // The transaction is already durable. If the disk is full, the next checkpoint does this.
                if error.isOutcomeUnknown { throw error }
            }
        }
        journal.remove()
        copies.forget()
    }

    /// Writes everything to the data file, because somebody has removed or replaced files of the journal.
    ///
    /// All of the journal's changes are in memory too. The next transactions create a new journal.
    func replaceJournal() throws(PersistFailure) {
        options.logger.warning("Files of the journal were removed or replaced, so its changes go to the data file")
        space.makeRoomToRemove(pending: memtable.size)
        try checkpoint(keepsJournal: false)
    }

    /// Whether the data file lacks some changes, or names a journal.
    var isAhead: Bool { !memtable.isEmpty || superblock.journal?.id != nil }

    /// Writes everything to the data file, so that it alone is the complete store; false if this fails.
    ///
    /// After a failure the journal keeps its records, and the next opening writes them to the data file.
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
                "The store was closed with changes in its journal: the next opening moves them to the data file",
                metadata: ["holdfast.error": "\(error.error)"]
            )
            return false
        }
    }

    /// Notes in the superblock which journal has the changes after the running transaction.
    private func noteJournal(_ id: JournalMetadata.ID?) {
        for row in journalRows(id, after: lastTransaction + 1) { change(row) }
    }

    /// The rows of the superblock for a checkpoint of all changes up to `transaction`.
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

    private func writeCheckpoint() throws(PersistFailure) {
        let last = stored.number
        do throws(Checkpoint.Failure) {
            let databases = try Checkpoint.write(memtable, after: last, stored.databases, environment)
            do throws(LMDBError) { try stored.renew(databases) } catch { throw .commit(error) }
        } catch {
            let failure = failure(error, after: last)
            // A full disk may need the pages that are kept for a copy.
            guard failure.error.code == .full, copies.giveWay() else { throw failure }
            return try writeCheckpoint()
        }
        settle()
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

    // MARK: Beside other transactions

    /// Whether it is time for a checkpoint beside the next transactions, and possible.
    var isCheckpointDue: Bool { running == nil && journal.needsCheckpoint && memtable.tables.allSatisfy(fitsBeside) }

    /// Whether a checkpoint beside transactions can write the changes of a table.
    ///
    /// Readers would not know a new table before the checkpoint has ended. And if a damaged key in the data file is
    /// greater than those of new blocks, the checkpoint puts these before it, but until then they are behind it. In both
    /// cases a transaction makes the checkpoint, when the journal is full.
    private func fitsBeside(_ table: Table, _ changes: Memtable.Changes) -> Bool {
        guard stored.databases[table] != nil else { return false }
        guard let first = changes.added.first else { return true }
        do throws(LMDBError) {
            return try stored.lastKey(in: table)?.precedes(first.key) ?? true
        } catch {
            return false
        }
    }

    /// Starts a checkpoint of all changes so far beside the next transactions.
    func startCheckpoint() {
        var changes = memtable
        for row in journalRows(journal.id, after: lastTransaction) { changes.apply(row) }
        // During a copy, LMDB must not overwrite the pages of the present commit.
        _ = copies.isCopying()
        do throws(SystemError) {
            running = try RunningCheckpoint(
                changes,
                through: journal.last,
                after: stored.number,
                stored.databases,
                environment
            )
        } catch {
            // The system has no thread now, so the next transaction tries again.
            return
        }
        beginLater()
        space.isInUse = true
    }

    /// Takes over the checkpoint that runs beside the transactions, if it has ended.
    ///
    /// `waits`: Whether to wait until it has ended.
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
            // Nothing is lost, since the journal has everything. When it is full, a checkpoint tries again and ends it.
            dropLater()
            options.logger.warning(
                "A checkpoint has failed; the journal keeps its changes",
                metadata: ["holdfast.error": "\(failure.error)"]
            )
            return journal.makeWay()
        }
        settleLater()
        journal.free(through: running.record)
    }
}

extension HoldfastError {
    /// The error for a commit whose outcome is unknown.
    fileprivate static func unknownCommit(_ error: Self) -> Self {
        var mapped = error
        mapped.code = .ioFailed
        mapped.message = "A commit failed, so nobody knows whether it is on the disk. " + mapped.message
        return mapped
    }
}
