private import HoldfastBytes
internal import HoldfastJournal
private import HoldfastPlatform
internal import Logging
internal import ReplayFormat

/// The write-ahead journal of a standalone store, which commits each small transaction with one write and one sync.
///
/// A record is a redo entry: the transaction's number, followed by its row changes. It is synced before the transaction
/// is reported as committed, and it stays until a checkpoint has made the same changes durable in the data file. Every
/// committed transaction is therefore in the data file or in the journal.
///
/// The files are created only after the first few small transactions, so a short session creates none. Large
/// transactions bypass the journal and are committed by a checkpoint, as are all transactions while there is no
/// journal.
struct StoreJournal: ~Copyable {
    private let directory: String
    private let limits: Journal.Limits
    private let logger: Logger
    private let failures = LogThrottle()
    private var journal: Journal?
    /// How many small transactions still go to the data file before a journal is created; nil if none will be created.
    private var transactionsUntilCreation: Int?
    /// A reusable buffer for everything in a record except the values.
    private var headerBuffer: [UInt8] = []
    /// The number of the last record.
    var lastRecord: UInt64 = 0

    /// Whether the last write was declined because the record did not fit into the active file.
    private(set) var isFileFull = false
    /// Whether the next checkpoint must remove the journal's files, for a compaction or because the disk is full.
    private(set) var isRemovalScheduled = false

    /// Creates a journal without files.
    ///
    /// `isReplica`: Whether the store belongs to a replica, which needs no journal.
    init(in directory: String, isReplica: Bool, options: StoreOptions) {
        self.directory = directory
        limits = Journal.Limits(fileSizeBytes: options.journalFileBytes)
        logger = options.logger
        transactionsUntilCreation = isReplica ? nil : options.transactionsBeforeJournal
    }

    /// The journal's identity; nil if there are no files.
    var id: JournalMetadata.ID? {
        switch journal {
        case .some(let journal): JournalMetadata.ID(high: journal.id.high, low: journal.id.low)
        case nil: nil
        }
    }

    /// The maximum total size of the values in a record.
    ///
    /// A larger transaction is cheaper to write directly to the data file.
    private static let recordSizeMax = 256 << 10

    /// Whether the next transaction, unless it is large, takes only one write and one sync.
    var hasRoom: Bool {
        switch journal {
        case .some(let journal): journal.hasRoom(contentSize: AppendCall.inlineBytesMax + 16 << 10)
        case nil: false
        }
    }

    /// Whether a journal file was removed or replaced externally.
    var hasLostFile: Bool {
        switch journal {
        case .some(let journal): journal.hasLostFile
        case nil: false
        }
    }

    // MARK: Records

    /// Writes and syncs a transaction's changes as one record; returns false if they need a checkpoint instead.
    ///
    /// `commit` is the number of the last checkpoint, or of the one in progress. `onlyRemoves` allows the record to use
    /// the file that is reserved for acknowledgements. `staysInFile` forbids moving on to another file and overwriting
    /// it; if that would have been necessary, ``isFileFull`` is set.
    mutating func write(
        _ changes: [RowChange],
        transaction: UInt64,
        after commit: UInt64,
        onlyRemoves: Bool,
        staysInFile: Bool
    ) throws(JournalError) -> Bool {
        isFileFull = false
        // Loop by index, since an iterator would copy each change.
        guard let left = transactionsUntilCreation,
            changes.indices.reduce(0, { $0 + changes[$1].value.count }) <= Self.recordSizeMax
        else { return false }
        guard var journal = journal.take() else {
            transactionsUntilCreation = max(0, left - 1)
            return false
        }
        journal.beginRecord()
        headerBuffer.removeAll(keepingCapacity: true)
        headerBuffer.append(bigEndian: transaction)
        journal.add(headerBuffer.span)
        for index in changes.indices {
            let added = headerBuffer.count
            changes[index].encodeHeader(to: &headerBuffer)
            journal.add(headerBuffer.span.extracting(added...))
            let value = changes[index].value
            journal.add(value.span)
        }
        do throws(JournalError) {
            lastRecord = try journal.write(
                mark: Self.commitTag(commit),
                usesReserve: onlyRemoves,
                staysInFile: staysInFile
            )
        } catch {
            self.journal = consume journal
            isFileFull = error == .full && staysInFile
            guard case .failed = error else { return false }
            throw error
        }
        self.journal = consume journal
        return true
    }

    /// Returns the tag that is stored in each journal record written after LMDB commit `commit`: that number's low 32
    /// bits.
    ///
    /// If the data file has lost its `journal` row, recovery uses these tags to decide which records to replay.
    static func commitTag(_ commit: UInt64) -> UInt32 { UInt32(truncatingIfNeeded: commit) }

    // MARK: Checkpoints

    /// Creates the journal's files if there are none and enough small transactions have run.
    ///
    /// Call it before the checkpoint that will first refer to the journal.
    ///
    /// - Returns: Whether files were created.
    mutating func createIfDue() -> Bool {
        guard id == nil, transactionsUntilCreation == 0 else { return false }
        guard !FileSystem.copiesOnWrite(at: directory) else {
            logger.notice("The store has no journal on a copy-on-write file system: small writes are slower")
            transactionsUntilCreation = nil
            return false
        }
        do throws(JournalError) {
            journal = try Journal.create(in: directory, first: lastRecord + 1, limits: limits, prefersDirect: true)
            FaultPoint.reach(.journalMake)
            return true
        } catch {
            // Without a journal, every transaction is a checkpoint.
            if failures.admit() != nil {
                logger.notice("The store goes on without a journal", metadata: ["holdfast.error": "\(error)"])
            }
            // The cause can be temporary, such as a full disk or too many open files.
            transactionsUntilCreation = Self.transactionsBeforeRetry
            return false
        }
    }

    /// Whether a checkpoint is due because a journal file has filled up.
    var needsCheckpoint: Bool {
        switch journal {
        case .some(let journal): !isRemovalScheduled && journal.hasFullFile
        case nil: false
        }
    }

    /// Allows the records up to `number` to be overwritten; they must already be durable in the data file.
    mutating func free(through number: UInt64) {
        guard var journal = journal.take() else { return }
        journal.free(through: number)
        self.journal = consume journal
    }

    /// Marks the journal for removal at the next checkpoint, so that the data file can use its space on a full disk.
    ///
    /// A new journal is created after another 1,000 small transactions.
    mutating func scheduleRemoval() {
        isRemovalScheduled = id != nil
        if transactionsUntilCreation != nil { transactionsUntilCreation = Self.transactionsBeforeRetry }
    }

    /// Ends the delay that ``scheduleRemoval()`` has begun, so that the next checkpoint creates a journal.
    mutating func scheduleCreation() { if transactionsUntilCreation != nil { transactionsUntilCreation = 0 } }

    /// The disk space that the journal's files occupy, in bytes.
    var diskBytes: Int64 { id == nil ? 0 : Int64(limits.files * limits.fileSizeBytes) }

    private static let transactionsBeforeRetry = 1000

    /// Removes the journal's files; all their records must already be durable in the data file.
    mutating func remove() {
        isRemovalScheduled = false
        if journal.take() != nil { FaultPoint.reach(.journalEnd) }
        do throws(JournalError) {
            try Journal.removeFiles(in: directory)
        } catch {
            logger.notice(
                "The files of a closed journal could not be removed",
                metadata: ["holdfast.error": "\(error)"]
            )
        }
    }
}
