private import Glibc
private import Synchronization

/// A crash injection point, at which a test can kill the process to check the state that it leaves on disk.
///
/// The library calls ``reach(_:)`` at each step. Normally, this costs only one relaxed load. A process can be killed
/// only if the environment names a point and the program calls ``arm()``, which only the worker of the crash tests
/// does. The function has package access, so other packages cannot call it. The tool does not call it either, which a
/// test checks.
///
/// Each case describes what has just been done.
package enum FaultPoint: String, Sendable, CaseIterable {
    // MARK: A transaction

    /// A write transaction has begun.
    case begin
    /// A key-value pair has been written in the open transaction.
    case put
    /// A key-value pair has been removed in the open transaction.
    case delete
    /// A block has been appended to a queue, and the queue's counters have been updated to include it.
    case blockPut
    /// A block whose entries have left the queue has been deleted.
    case blockDelete
    /// Small blocks have been replaced by one block, in the transaction.
    case blocksMerge
    /// All blocks of a queue have been removed at once.
    case queueEmpty
    /// The rows that record received write identities, for deduplication, have been written in the transaction.
    case seenRows
    /// The regions' rows, which hold their queue counters, have been written in the transaction.
    case regionRows
    /// The superblock has been written in the transaction.
    case superblock
    /// The rows with the failover machine's state have been written in the transaction.
    case controllerRow
    /// An event of the failover history has been written in the transaction.
    case event
    /// A region's queue has been created.
    case regionAdd
    /// A region's queue has been removed.
    case regionRemove
    /// All changes of the transaction have been made, but not committed.
    case commitBefore
    /// The transaction has been committed, but the store operation has not returned to its caller.
    case commitAfter

    // MARK: The journal

    /// The files of a journal have been created, but the data file does not refer to them yet.
    case journalMake
    /// A transaction is durable as a journal record, but the store operation has not returned to its caller.
    case journalRecord
    /// All journal records have been committed to the data file, but the journal's files still exist.
    case journalEnd

    // MARK: Entries have left a queue, but the transaction is not committed yet

    /// Entries have been acknowledged.
    case acknowledge
    /// Entries have been drained.
    case drain
    /// Entries have been dropped to meet a limit on entries or bytes, and recorded in the table `lost`.
    case drop
    /// Entries have been dropped because they exceeded the age limit, and recorded in the table `lost`.
    case expire
    /// Entries have been parked as dead letters.
    case park
    /// Dead letters have been queued again.
    case retry
    /// Dead letters have been discarded.
    case discard
    /// Entries that an operator selected have been removed from their queue.
    case removal
    /// A range of damaged or missing entries has been recorded in the table `lost`.
    case quarantine

    // MARK: Space

    /// Disk space has been preallocated beyond the end of the data file.
    case preallocate
    /// The disk space that is reserved so that acknowledgements succeed on a full disk has been allocated.
    case reserveTake
    /// The disk space that was preallocated beyond the end of the data file has been released.
    case spaceGiveBack

    // MARK: Creating, opening and closing a store

    /// The directory of a new store has been created.
    case directoryMake
    /// The directory's LOCK file is locked.
    case lockTake
    /// The disk space of LMDB's lock file has been allocated.
    case lockFileMake
    /// The incomplete file of a killed compaction has been removed.
    case leftoverRemove
    /// LMDB has the data file open.
    case environmentOpen
    /// The store's rows have been read.
    case storeLoad
    /// The tables of a new store have been created, but not committed.
    case tablesMake
    /// The directory entries of a new store's files have been synced.
    case namesSync
    /// The directory entry of a new store's directory has been synced.
    case parentSync
    /// The LOCK file records that the directory has a store.
    case storeNote
    /// The last transaction before closing a store has ended.
    case close

    // MARK: Writing a new data file: compact, backup, restore, load

    /// The new data file is marked incomplete.
    case buildBegin
    /// A batch of key-value pairs has been committed to the new data file.
    case buildFlush
    /// The superblock has been committed to the new file, which is still incomplete.
    case buildFinish
    /// The new file has been extended to its full length.
    case buildLengthen
    /// LMDB has synced the new file.
    case buildSync
    /// The whole new file has been synced, including its size.
    case buildFileSync
    /// The new file has been verified.
    case buildProve
    /// The mark that flags the new data file as incomplete has been removed.
    case buildComplete
    /// Both meta pages of the new file refer to a complete store.
    case buildCompleteAgain
    /// The directory entries of the new file and of its directory have been synced.
    case buildNamesSync
    /// The destination directory of a copy has been locked and found to be empty.
    case copyLock
    /// An in-place compaction has completed its compacted copy, beside the old data file.
    case compactCopy
    /// The compacted copy has replaced the old data file.
    case compactRename
    /// The directory entry of the compacted copy has been synced.
    case compactSync
    /// Other files of the old store have been removed.
    case compactRemove
    /// A compression dictionary has been trained, but not used yet.
    case dictionaryTrain
    /// A copy of a compression dictionary has been written in the transaction.
    case dictionaryPut
    /// A load, which builds a new store from a dump, has created its directory and data file.
    case loadBegin
    /// The load of a dump has written a block of queue entries to the new data file.
    case loadBlock
    /// The load of a dump has written a table row to the new data file.
    case loadRow
    /// The load of a dump has written everything, but the store is still marked incomplete.
    case loadFinish
    /// A backup is complete.
    case backup
    /// A restored store is complete.
    case restore

    // MARK: The automatic compaction of an open store

    /// The file for the copy has its disk space, which may be that of the reserve.
    case swapAllocate
    /// The copy has been written, but neither synced nor verified.
    case swapCopy
    /// The copy has replaced the data file, and the directory has not been synced.
    case swapRename
    /// The store uses the new data file, whose directory entry has been synced.
    case swapSync

    // MARK: Recovering a damaged file into a new store

    /// All readable data has been read, but nothing written.
    case recoverRead
    /// A region's queue has been written.
    case recoverQueue
    /// The new store is complete.
    case recover

    /// Reports that execution has reached `point`; an armed process logs the point, and may be killed here.
    package static func reach(_ point: FaultPoint) {
        if armed.load(ordering: .relaxed) { visit(point) }
    }

    /// Logs the point, and kills the process if this is the visit that `HOLDFAST_FAULT` names.
    ///
    /// It is never inlined, so that `reach(_:)` compiles to only a load and a branch.
    @inline(never) private static func visit(_ point: FaultPoint) {
        watch.withLock { watch in
            try? watch.log?.write(Array((point.rawValue + "\n").utf8))
            guard watch.point == point else { return }
            watch.left -= 1
            // SIGKILL ends the process at once, so `kill` does not return.
            if watch.left == 0 { _ = kill(getpid(), SIGKILL) }
        }
    }

    /// Enables fault injection in this process if `HOLDFAST_FAULT` or `HOLDFAST_FAULT_LOG` is set.
    ///
    /// `HOLDFAST_FAULT=name:count` kills the process with SIGKILL the `count`th time that it reaches the point.
    /// `HOLDFAST_FAULT_LOG=file` appends the name of each point that is reached to a file, one per line.
    ///
    /// - Returns: False if a variable has an invalid value; nothing is armed then.
    package static func arm() -> Bool {
        var wanted = Watch()
        if let text = System.variable("HOLDFAST_FAULT") {
            let parts = text.split(separator: ":", omittingEmptySubsequences: false)
            guard parts.count == 2, let point = FaultPoint(rawValue: String(parts[0])), let count = Int(parts[1]),
                count > 0
            else { return false }
            (wanted.point, wanted.left) = (point, count)
        }
        if let path = System.variable("HOLDFAST_FAULT_LOG") {
            guard let file = try? File(appendingTo: path) else { return false }
            wanted.log = file
        }
        guard wanted.point != nil || wanted.log != nil else { return true }
        watch.withLock { $0 = wanted }
        armed.store(true, ordering: .releasing)
        return true
    }

    /// The fault injection settings: the point at which to kill the process, and the file in which to log points.
    private struct Watch: Sendable {
        var point: FaultPoint?
        /// The number of visits to `point` until the kill.
        var left = 0
        var log: File?
    }

    private static let armed = Atomic<Bool>(false)
    private static let watch = Lock(Watch())
}
