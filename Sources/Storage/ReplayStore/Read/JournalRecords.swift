internal import HoldfastJournal
internal import ReplayFormat

/// Replays the journal records that have not been checkpointed to the data file.
enum JournalRecords {
    /// Replays the journal into a new memtable, and returns it with the number of the last record.
    ///
    /// `note` is the data file's record of its journal. `besideWriter` says whether another process may be writing the
    /// journal. A large transaction bypasses the journal, so if that process has committed one since `note` was read,
    /// the later records depend on a commit that this reader does not see. Replay stops at that gap in the transaction
    /// numbers, which keeps the snapshot consistent.
    ///
    /// - Throws: `damaged` if a record is damaged, a file is missing, or the data file is older than the journal.
    static func replay(
        _ note: JournalMetadata,
        in directory: String,
        besideWriter: Bool
    ) throws(HoldfastError) -> (memtable: Memtable, last: UInt64) {
        var memtable = Memtable()
        var last = note.record
        guard let id = note.id else { return (memtable, last) }
        var skipped: UInt64?
        let end: JournalEnd
        do {
            end = try Journal.read(
                in: directory,
                id: JournalID(high: id.high, low: id.low),
                after: note.record,
                besideWriter: besideWriter
            ) { number, _, content in
                var changes: [RowChange] = []
                let transaction = try RowChange.read(content.span) { changes.append($0) }
                let expected = (memtable.transaction ?? note.transaction) &+ 1
                guard transaction <= expected else {
                    skipped = expected
                    return
                }
                for change in changes { memtable.apply(change) }
                (last, memtable.transaction) = (number, transaction)
            }
        } catch {
            switch error as? JournalError {
            case .system(let error): throw HoldfastError(error)
            case .missing(let path) where besideWriter: throw .journalFileRemoved(path)
            case .missing: throw .incompleteJournal("\(error)", in: directory)
            case .wrongSize(_, let size, let expected) where size < expected:
                throw .incompleteJournal("\(error)", in: directory)
            default: throw .unreadableJournal("\(error)", in: directory)
            }
        }
        if let skipped {
            guard !besideWriter else { return (memtable, last) }
            throw .unreadableJournal(
                "data.mdb is older than the journal, and lacks transaction \(skipped)",
                in: directory
            )
        }
        switch end {
        case .clean: return (memtable, last)
        case .torn:
            memtable.isUnfinished = true
            return (memtable, last)
        case .damaged(let damage): throw .unreadableJournal(damage, in: directory)
        case .gone(let number): throw .unreadableJournal("record \(number) is missing", in: directory)
        }
    }
}

extension HoldfastError {
    /// The error for a journal file that was removed while a process has the store open.
    fileprivate static func journalFileRemoved(_ path: String) -> Self {
        HoldfastError(
            code: .inUse,
            message:
                "The file '\(path)' was removed while a process has the store open. That process still has every change in "
                + "memory, and writes it to data.mdb with its next change, or when it closes the store. Do not kill it. "
                + "Then try again."
        )
    }

    /// The error for a journal whose files may still be complete elsewhere, so that a recovery is the last resort.
    fileprivate static func incompleteJournal(_ what: String, in directory: String) -> Self {
        HoldfastError(
            code: .damaged,
            message:
                "The journal in '\(directory)' cannot be read: \(what). Nothing was changed. First fetch all files "
                + "journal.* from where data.mdb came from, because they have the newest writes. If that store has "
                + "been in use since, copy it again. Only if the files are gone, run 'holdfast recover STORE --to "
                + "NEW', which makes a store without those writes."
        ).because(.incompleteJournal)
    }

    /// The error for a journal with a damaged record.
    fileprivate static func unreadableJournal(_ damage: JournalDamage, in directory: String) -> Self {
        let next = damage.next.map { "; the next readable record is \($0)" } ?? "; no later record is readable"
        let place = "at byte \(damage.offset) of '\(damage.path)'"
        return .unreadableJournal("record \(damage.number) is damaged, \(place)\(next)", in: directory)
    }

    fileprivate static func unreadableJournal(_ what: String, in directory: String) -> Self {
        HoldfastError(
            code: .damaged,
            message:
                "The journal in '\(directory)' cannot be read: \(what). Nothing was changed. Keep a copy of the "
                + "directory. 'holdfast recover STORE --to NEW' copies all readable data to a new store."
        ).because(.pages)
    }
}
