internal import HoldfastJournal
package import ReplayFormat

/// The readable changes in the journal of a damaged store.
///
/// The row `journal` normally says which journal belongs to the data file, and where its new records begin. In a damaged
/// file, that row can be missing or from an older commit. The journal in the directory is therefore read whatever the
/// row says, and the store's identity in its blocks shows whether it belongs to this store.
package struct SalvagedJournal {
    /// What the readable part of the data file says about its journal.
    package struct Evidence {
        /// The newest version of the row `journal` that was found.
        package var row: JournalMetadata?
        /// Whether `row`, or its absence, is certainly that of the data file's last commit.
        package var isRowCurrent: Bool
        /// The number of the data file's last commit; nil if a meta page is damaged.
        package var commit: UInt64?
        package var store: StoreID?

        package init(row: JournalMetadata?, isRowCurrent: Bool, commit: UInt64?, store: StoreID?) {
            self.row = row
            self.isRowCurrent = isRowCurrent
            self.commit = commit
            self.store = store
        }

        /// Whether the data file's last commit is known to include the record with this mark and content.
        fileprivate func includes(mark: UInt32, content: [UInt8]) -> Bool {
            if let row, let transaction = try? RowChange.read(content.span, { _ in }), transaction <= row.transaction {
                return true
            }
            guard let commit, row == nil || !isRowCurrent else { return false }
            return Int32(bitPattern: mark &- StoreJournal.commitTag(commit)) < 0
        }
    }

    /// The changes after the data file's last commit, in order.
    package private(set) var changes: [RowChange] = []
    /// The number of records that have those changes.
    package private(set) var records = 0
    /// The changes that were checkpointed, in order; they are a second copy of the data file's newest pairs.
    package private(set) var checkpointedChanges: [RowChange] = []
    /// The number of records that have the checkpointed changes.
    package private(set) var checkpointedRecords = 0
    /// A description of each part that is missing, or could not be read or used.
    package private(set) var losses: [String] = []

    package init(in directory: String, _ evidence: Evidence) {
        let headers = Journal.identities(in: directory)
        let named = evidence.row?.id.map { JournalID(high: $0.high, low: $0.low) }
        let found = headers.compactMap(\.self)
        if let named, found.isEmpty || found.contains(named) {
            add(
                Journal.salvage(
                    in: directory,
                    id: named,
                    after: evidence.row?.record,
                    isCheckpointed: evidence.includes
                ),
                following: evidence.isRowCurrent ? evidence.row?.transaction : nil
            )
        } else if let id = found.first {
            if named != nil {
                losses.append("the files that data.mdb refers to have been replaced by another journal's")
            }
            addUnnamed(Journal.salvage(in: directory, id: id, after: nil, isCheckpointed: evidence.includes), evidence)
        } else if !headers.isEmpty {
            losses.append("no file has a readable header, so its records cannot be verified")
        }
    }

    /// `transaction`: The last transaction in the data file, if that is certain.
    private mutating func add(_ remains: JournalSalvage, following transaction: UInt64? = nil) {
        losses += remains.losses.map(\.description)
        var last = transaction
        for record in remains.records {
            do throws(FormatError) {
                let number = try RowChange.read(record.content.span) { changes.append($0) }
                records += 1
                // A large transaction bypasses the journal, so an older copy of the data file lacks it.
                if let previous = last, number > previous &+ 1, losses.isEmpty {
                    losses.append("transaction \(previous + 1) is missing, because data.mdb is older than the journal")
                }
                last = last.map { max($0, number) }
            } catch {
                losses.append("record \(record.number): \(error.description)")
            }
        }
        checkpointedChanges = Self.changes(in: remains.checkpointed)
        checkpointedRecords = remains.checkpointed.count
    }

    /// Adds a journal that the row does not name, unless it may belong to another store.
    private mutating func addUnnamed(_ remains: JournalSalvage, _ evidence: Evidence) {
        // A crash during the creation or the removal of a journal leaves some of its files, without new records.
        if evidence.isRowCurrent, remains.records.isEmpty { return }
        let stores = Set(
            Self.changes(in: remains.checkpointed + remains.records).compactMap {
                try? BlockHeader(verifying: $0.value.span).store
            }
        )
        let unused = "\(remains.checkpointed.count + remains.records.count) intact records were not used"
        if let store = evidence.store, let other = stores.first(where: { $0 != store }) {
            losses.append("\(unused), because they belong to the store \(other), and data.mdb to \(store)")
        } else if evidence.isRowCurrent, stores.isEmpty {
            losses.append("\(unused), because data.mdb does not refer to them, and they may belong to another store")
        } else {
            if evidence.isRowCurrent {
                losses.append("the records are newer than data.mdb, and the changes between the two are missing")
            }
            add(remains)
        }
    }

    private static func changes(in records: [(number: UInt64, content: [UInt8])]) -> [RowChange] {
        var changes: [RowChange] = []
        for record in records { _ = try? RowChange.read(record.content.span) { changes.append($0) } }
        return changes
    }
}
