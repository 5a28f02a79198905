internal import Dispatch
private import Glibc
private import HoldfastLMDB
internal import HoldfastPlatform
private import Logging
private import Synchronization

/// Replaces the data file of an open store with a compact copy, on the writer thread and between two transactions.
///
/// The invariant is that both files hold the complete store, with the same rows, from before the rename until the
/// directory has been synced. The journal is retired first, and no transaction runs in the meantime. It therefore does
/// not matter which of the files a crash leaves, or which one a reader in another process has opened.
struct DataFileSwap {
    let store: ReplayStore
    let transactor: Transactor
    let waitsForReaders: Bool

    /// The space that the copy gets beyond the live pages, whose size is an estimate.
    private static let marginBytes: Int64 = 64 << 10
    /// How long to wait for the reads of this process, before the compaction is postponed.
    private static let readWaitMilliseconds = 250

    private var core: StoreCore { transactor.core }
    private var copyPath: String { store.files.directory + DataFile.compactName }

    /// Returns false if the compaction was postponed.
    func run() throws(HoldfastError) -> Bool {
        let began = System.elapsedMilliseconds
        try store.checkUsable()
        guard try !isReadElsewhere(), try hasRoomForCopy(), let pages = try swapWithoutJournal() else { return false }
        store.options.logger.info(
            "The store was compacted",
            metadata: [
                "holdfast.freed_bytes": "\(pages.free)", "holdfast.live_bytes": "\(pages.live)",
                "holdfast.milliseconds": "\(System.elapsedMilliseconds - began)",
            ]
        )
        return true
    }

    /// Retires the journal for the time of the swap, and returns the old file's page sizes; nil if it was postponed.
    private func swapWithoutJournal() throws(HoldfastError) -> (live: UInt64, free: UInt64)? {
        let hadJournal = core.journal.id != nil
        // Freeing large files is slow, and delays the syncs of other files, so it begins when the writer has finished.
        // The call of `close()` is explicit, because in an optimised build this thread can hold the last reference.
        var oldFiles: [File] = []
        defer { store.runOnReader { [oldFiles] in for old in oldFiles { old.close() } } }
        core.journal.scheduleRemoval()
        defer { restoreJournal(atOnce: hadJournal) }
        try transactor.forceCheckpoint()
        // Retiring the journal takes two commits, and a full disk can leave the second one pending.
        guard !core.hasUncheckpointedChanges else { return nil }
        let pages = try core.checkpointedRows.pageBytes()
        let swapped = Result { () throws(HoldfastError) in try copyAndSwap(liveBytes: Int64(pages.live)) }
        if case .failure(let error) = swapped, error.code == .poisoned { throw error }
        try? FileSystem.remove(copyPath)
        if case .success(let old?) = swapped { oldFiles = retire(old) }
        core.space.replenish()
        guard try swapped.get() != nil else { return nil }
        core.copyWatch.restart()
        store.groupCommit.spaceRefusal.withLock { $0 = nil }
        store.groupCommit.hasRunOutOfSpace.withLock { $0 = false }
        return pages
    }

    /// Lets the next checkpoint create a journal, and writes that checkpoint if `atOnce` is true.
    ///
    /// A program that lists the directory of an idle store, and then copies the files, would otherwise miss the journal
    /// that the next write creates. After a failure, a later checkpoint tries again.
    private func restoreJournal(atOnce: Bool) {
        core.journal.scheduleCreation()
        if atOnce, core.journal.id == nil, (try? store.checkUsable()) != nil { try? transactor.forceCheckpoint() }
    }

    private func isReadElsewhere() throws(HoldfastError) -> Bool {
        if core.copyWatch.isCopying() || waitsForReaders && core.copyWatch.hasReaders { return true }
        return try system { () throws(SystemError) in try core.environment.isOpenElsewhere(in: store.files.directory) }
    }

    /// Returns false if a new backlog has made the store too large; throws `full` if the disk has no room for a copy.
    private func hasRoomForCopy() throws(HoldfastError) -> Bool {
        let liveBytes = try core.checkpointedRows.pageBytes().live
        guard liveBytes <= CompactionTrigger.liveBytesMax else { return false }
        let needed = Int64(liveBytes) + Self.marginBytes
        guard needed - core.journal.diskBytes > core.space.bytesForCopy else { return true }
        throw .diskFull(
            in: store.files.directory,
            "A compact copy of the store needs \(needed >> 10) KiB. The store is unchanged, and reuses its free pages. "
                + "Free that much space, or stop the process and compact the store to another disk with --to."
        )
    }

    /// Returns the old data file; nil if the compaction was postponed.
    private func copyAndSwap(liveBytes: Int64) throws(HoldfastError) -> File? {
        let created = try system { () throws(SystemError) in
            try core.space.makeFileForCopy(copyPath, bytes: liveBytes + Self.marginBytes)
        }
        guard let copy = created else {
            throw HoldfastError(
                code: .ioFailed,
                message: "This process cannot give a copy of data.mdb the same owner and group, so the copy could lock "
                    + "them out. The store is unchanged. If they need no access, run 'chown -R \(geteuid()):\(getegid())' "
                    + "on the store's directory as root; the next attempt follows within six minutes. Otherwise run "
                    + "the process as that owner and group."
            )
        }
        FaultPoint.reach(.swapAllocate)
        try CompactCopy.write(core.environment, from: core.space.file, to: copy)
        // It is opened now, because a lack of descriptors after the rename would poison the store.
        let parent = try system { () throws(SystemError) in try File(store.files.directory, O_RDONLY | O_DIRECTORY) }
        let isReplaced = try store.opened.withLock { (opened) throws(HoldfastError) in
            guard let directory = opened?.directory, waitForReads(), try !isReadElsewhere() else { return false }
            if let gone = store.files.missingFileError { throw gone }
            try system { () throws(SystemError) in try directory.replaceDataFile(of: store.files, with: copy) }
            FaultPoint.reach(.swapRename)
            do throws(HoldfastError) {
                try core.reopenDataFile()
            } catch {
                opened = nil
                throw store.groupCommit.poison(error, store.options.logger)
            }
            return true
        }
        guard isReplaced else { return nil }
        do throws(SystemError) {
            do throws(SystemError) {
                try parent.sync()
            } catch {
                // Unlike an I/O error, a lack of space does not discard the rename, so a second sync is conclusive.
                guard HoldfastError(error).isDiskFull else { throw error }
                try parent.sync()
            }
        } catch {
            // A power cut could bring the old file back, so no later write would be durable.
            throw store.groupCommit.poison(HoldfastError(error), store.options.logger)
        }
        FaultPoint.reach(.swapSync)
        return core.space.switchDataFile(to: copy)
    }

    /// Waits until the writer's own transaction is the only one; returns false if a read takes too long.
    private func waitForReads() -> Bool {
        for _ in 0..<Self.readWaitMilliseconds {
            if store.activeReads.load(ordering: .acquiring) == 0, core.environment.openTransactions == 1 { return true }
            _ = DispatchSemaphore(value: 0).wait(timeout: .now() + .milliseconds(1))
        }
        return false
    }

    /// Returns the unlinked files that can be closed in the background: the old data file, and its reserve.
    ///
    /// If the next transaction may need the space, it closes the data file at once instead, and calls wait for that.
    private func retire(_ old: File) -> [File] {
        let hasRoom = core.space.bytesForCopy > 2 * StoreLimits.fanOutBytesMax
        guard hasRoom, !store.groupCommit.hasRunOutOfSpace.withLock({ $0 }) else {
            old.close()
            return []
        }
        return [old, core.space.unlinkOversizedReserve()].compactMap(\.self)
    }
}
