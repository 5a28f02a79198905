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
        guard try !isReadElsewhere(), try hasRoomForCopy() else { return false }
        core.journal.scheduleRemoval()
        defer { core.journal.scheduleCreation() }
        try transactor.forceCheckpoint()
        // Retiring the journal takes two commits, and a full disk can leave the second one pending.
        guard !core.hasUncheckpointedChanges else { return false }
        let pages = try core.checkpointedRows.pageBytes()
        let isReplaced = Result { () throws(HoldfastError) in try copyAndSwap(liveBytes: Int64(pages.live)) }
        if case .failure(let error) = isReplaced, error.code == .poisoned { throw error }
        try? FileSystem.remove(copyPath)
        core.space.replenish()
        guard try isReplaced.get() else { return false }
        core.copyWatch.restart()
        store.groupCommit.spaceRefusal.withLock { $0 = nil }
        store.groupCommit.hasRunOutOfSpace.withLock { $0 = false }
        store.options.logger.info(
            "The store was compacted",
            metadata: [
                "holdfast.freed_bytes": "\(pages.free)", "holdfast.live_bytes": "\(pages.live)",
                "holdfast.milliseconds": "\(System.elapsedMilliseconds - began)",
            ]
        )
        return true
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

    private func copyAndSwap(liveBytes: Int64) throws(HoldfastError) -> Bool {
        let created = try system { () throws(SystemError) in
            try core.space.makeFileForCopy(copyPath, bytes: liveBytes + Self.marginBytes)
        }
        guard let copy = created else {
            throw HoldfastError(
                code: .ioFailed,
                message: "This process cannot give a copy of data.mdb the same owner and group, so the copy could lock "
                    + "them out. The store is unchanged. Run the process, or 'holdfast compact', as that owner and "
                    + "group, or as root."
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
        guard isReplaced else { return false }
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
        closeOldFile(core.space.switchDataFile(to: copy))
        return true
    }

    /// Waits until the writer's own transaction is the only one; returns false if a read takes too long.
    private func waitForReads() -> Bool {
        for _ in 0..<Self.readWaitMilliseconds {
            if store.activeReads.load(ordering: .acquiring) == 0, core.environment.openTransactions == 1 { return true }
            _ = DispatchSemaphore(value: 0).wait(timeout: .now() + .milliseconds(1))
        }
        return false
    }

    /// Closes the old file, which frees its space.
    ///
    /// That is slow for a large file, so calls wait for it only if the next transaction may need the space. The call
    /// of `close()` is explicit, because in an optimised build the writer thread can hold the last reference.
    private func closeOldFile(_ old: File) {
        let hasRoom = core.space.bytesForCopy > 2 * StoreLimits.fanOutBytesMax
        guard hasRoom, !store.groupCommit.hasRunOutOfSpace.withLock({ $0 }) else { return old.close() }
        store.readQueue.async { old.close() }
    }
}
