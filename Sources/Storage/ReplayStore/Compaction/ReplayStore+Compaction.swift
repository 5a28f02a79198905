internal import Dispatch
private import HoldfastPages
internal import HoldfastPlatform
private import Logging
private import ReplayFormat

// An open store returns the space of a delivered backlog by itself. This file has the part that runs beside the
// store's calls: deciding that a compaction is due, and verifying the old file. `DataFileSwap` has the part for which
// they wait.

extension ReplayStore {
    /// The number of attempts for which an open descriptor of the data file postpones a compaction: ten minutes.
    ///
    /// It is limited because the count of those descriptors can be too high; see ``CopyWatch/hasReaders``.
    private static let postponementsMax = 60

    /// The state that is carried from one check to the next.
    private struct Compactor {
        var trigger: CompactionTrigger
        var postponements = 0
        let failures = LogThrottle()
    }

    /// Starts the task that checks the data file periodically; it does not keep the store open.
    func startCompactor() -> Task<Void, Never> {
        Task.detached { [weak self, trigger = options.compaction] in
            var compactor = Compactor(trigger: trigger)
            while (try? await SharedTimer.sleep(milliseconds: Int64(trigger.checkMilliseconds))) != nil {
                await self?.compactIfDue(&compactor)
            }
        }
    }

    private func compactIfDue(_ compactor: inout Compactor) async {
        do throws(HoldfastError) {
            guard try await isCompactionDue(&compactor.trigger) else { return }
            let isDone = try await compact(waitsForReaders: compactor.postponements < Self.postponementsMax)
            compactor.postponements = isDone ? 0 : compactor.postponements + 1
            if compactor.postponements == 2 {
                options.logger.notice("The compaction of the store is postponed while a reader or a copy uses it")
            }
        } catch {
            guard error.code != .closed, error.code != .poisoned else { return }
            // Back off, because each attempt makes calls wait. An attempt that finds no room for the copy ends before
            // that, and the next one can succeed once the queues are shorter.
            if !error.isDiskFull { compactor.trigger.backOff() }
            guard compactor.failures.admit() != nil else { return }
            options.logger.warning(
                error.isDiskFull
                    ? "The store has no room to compact itself"
                    : "The store cannot compact itself. If this persists, stop the process and run 'holdfast compact'",
                metadata: ["holdfast.error": "\(error)"]
            )
        }
    }

    /// Checks the file's size, then the queues' sizes, and then the free list, so that a small store is not read.
    private func isCompactionDue(_ trigger: inout CompactionTrigger) async throws(HoldfastError) -> Bool {
        let (fileBytes, diskFreeBytes) = await measureDisk()
        guard trigger.isSparse(liveBytes: 0, freeBytes: fileBytes, diskFreeBytes: diskFreeBytes) else {
            return trigger.isDue(isSparse: false)
        }
        // Delivered blocks keep their pages until the next checkpoint, so the free list would not show them yet.
        let (queueBytes, hasChanges) = try await read { (view) throws(HoldfastError) in
            (min(fileBytes, try view.regionRows().reduce(0) { $0 &+ $1.1.storedBytes }), !view.memtable.isEmpty)
        }
        let maybeSparse = trigger.isSparse(
            liveBytes: queueBytes,
            freeBytes: fileBytes - queueBytes,
            diskFreeBytes: diskFreeBytes
        )
        guard trigger.isDue(isSparse: maybeSparse) else { return false }
        if hasChanges { try await syncCommits() }
        let pages = try await pageBytes()
        return trigger.isSparse(liveBytes: pages.live, freeBytes: pages.free, diskFreeBytes: diskFreeBytes)
    }

    /// Returns the size of the data file, and the free space that the store can use.
    private func measureDisk() async -> (fileBytes: UInt64, freeBytes: UInt64) {
        // A quota or a limit of the process does not show in the free space of the file system.
        let isFull = groupCommit.hasRunOutOfSpace.withLock { $0 }
        return await waitingForDisk { [path = files.path] in
            let freeBytes = isFull ? 0 : (try? FileSystem.freeBytes(at: path)) ?? .max
            return (UInt64((try? FileSystem.size(of: path)) ?? 0), freeBytes)
        }
    }

    /// Replaces the data file with a copy that has no free pages, while the store stays open.
    ///
    /// `waitsForReaders`: Whether to postpone it for any program that has the file open, since the space would not be
    /// returned before that program closes it. A copy and a reader that uses LMDB's lock file always postpone it.
    ///
    /// - Returns: False if the compaction was postponed.
    /// - Throws: `poisoned` if the store cannot continue with the new file. After other errors it keeps the old one.
    package func compact(waitsForReaders: Bool = true) async throws(HoldfastError) -> Bool {
        try checkUsable()
        // The read pins the pages of its commit and of all later ones.
        try await read { [path = files.path] (_) throws(HoldfastError) in try CompactCopy.prepareSource(path) }
        let result = await withCheckedContinuation {
            (waiting: CheckedContinuation<Result<Bool, HoldfastError>, Never>) in
            var control = GroupCommit.Control(run: { _ in nil }, complete: { _ in })
            control.afterBatch = { transactor in
                let swap = DataFileSwap(store: self, transactor: transactor, waitsForReaders: waitsForReaders)
                waiting.resume(returning: Result { () throws(HoldfastError) in try swap.run() })
            }
            if let error = groupCommit.submit(bytes: .max, { $0.controls.append(control) }) {
                waiting.resume(returning: .failure(error))
            }
        }
        return try result.mapError { $0.at(path) }.get()
    }
}
