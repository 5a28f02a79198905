internal import LMDB
internal import Logging
internal import Platform
private import RegionFailover

/// Executes the batches that ``GroupCommit`` forms, one transaction at a time.
///
/// For each batch it reserves disk space, applies the controls and then the appends to the memtable, makes the changes
/// durable with one journal record or one checkpoint, publishes them to readers, and only then resumes the callers. It
/// also starts background checkpoints and adopts their results between transactions.
///
/// The invariant is that no caller sees a success before its changes are durable, which for a replica means that the
/// replicated log has them. A call that is rejected before it changes anything fails alone. Any other error rolls back
/// the transaction and fails every call in it. If the outcome of a commit is unknown, the state in memory may no longer
/// match the disk, so the store is poisoned and must be reopened.
///
/// The class is `@unchecked Sendable` because it runs on either the writer thread or a caller's thread, and the
/// compiler cannot see that every use goes through the lock ``GroupCommit/transactor``.
final class Transactor: @unchecked Sendable {
    /// The results of a transaction.
    private struct Ended {
        var refusals: [HoldfastError?] = []
        var outcomes: [GroupCommit.Outcome] = []
        /// How long the commit took; nil if nothing changed.
        var commitNanoseconds: UInt64?
    }

    private struct Failure {
        var error: HoldfastError
        /// Whether the state of the disk is unknown.
        var isOutcomeUnknown = false
    }

    private let groupCommit: GroupCommit
    let core: StoreCore
    private let metrics = StoreMetrics()
    /// The number of callers that the current batch has resumed, most of which will submit again at once.
    private var resumedCallers = 0
    /// How long the last commit took.
    private var commitNanoseconds: UInt64 = 0
    /// An estimate of the commit latency on an otherwise idle disk; nil before the first commit.
    private var usualNanoseconds: UInt64?

    init(_ groupCommit: GroupCommit, _ core: StoreCore) {
        self.groupCommit = groupCommit
        self.core = core
    }

    /// Runs transactions on this thread until the store is closed.
    static func run(_ groupCommit: GroupCommit, _ core: StoreCore) {
        let transactor = Transactor(groupCommit, core)
        groupCommit.transactor.withLock { $0 = transactor }
        while let work = groupCommit.take() { groupCommit.perform(work, isOnCallersThread: false) }
        groupCommit.transactor.withLock { $0 = nil }
    }

    /// The commit latency up to which a caller may run the transaction itself and block a cooperative pool thread.
    private static let ledNanosecondsMax: UInt64 = 500_000

    /// The batching parameters for the next transaction.
    struct Next {
        /// Whether a caller may run the next transaction on its own thread.
        var canBeLed = false
        /// The number of callers that were just resumed and may submit again at once.
        var callers = 0
        /// The monotonic deadline, in nanoseconds, at which the next transaction stops waiting for the resumed callers.
        var waitsUntil: UInt64 = 0
    }

    private var canBeLed: Bool {
        guard usualNanoseconds ?? 0 < Self.ledNanosecondsMax else { return false }
        return core.isReplicated ? core.memtable.size < StoreCore.replicaBytesMax / 2 : core.journal.hasRoom
    }

    // MARK: Transactions

    /// Runs one batch, and then starts a background checkpoint if one is due.
    func perform(_ work: GroupCommit.Work, isOnCallersThread: Bool) -> Next {
        groupCommit.disk.beginTransaction(isOnCallersThread: isOnCallersThread)
        resumedCallers = 0
        runAll(work)
        for index in work.controls.indices { work.controls[index].afterBatch?(self) }
        // Small blocks are normally merged before a checkpoint. A batch that only removes data skips the merge, which
        // would temporarily need more space.
        if core.isCheckpointDue, !core.isMergeDue || work.onlyRemoves, groupCommit.staged.withLock({ $0.poison == nil })
        {
            core.startCheckpoint(timedBy: groupCommit.disk)
        }
        let now = System.monotonicNanoseconds
        groupCommit.disk.endTransaction(at: now)
        return Next(canBeLed: canBeLed, callers: resumedCallers, waitsUntil: now + 2 * commitNanoseconds)
    }

    /// Runs the batch as one transaction, or call by call if the disk is nearly full.
    private func runAll(_ work: GroupCommit.Work) {
        if let poison = groupCommit.staged.withLock({ $0.poison }) { return refuse(work, poison) }
        guard core.space.watch.isUnchanged() || findFiles(for: work) else { return }
        guard finishCheckpoint(waits: false, work) else { return }
        let adding = work.controls.filter { !$0.puts.isEmpty }
        guard !work.appends.isEmpty || !adding.isEmpty else { return run(work) }
        if makeRoom(for: work, adding) { return run(work) }
        if core.running != nil {
            // Once the background checkpoint has finished, its changes no longer need reserved space.
            guard finishCheckpoint(waits: true, work) else { return }
            if makeRoom(for: work, adding) { return run(work) }
        }
        // The disk is full. Run the work that frees space first, and then each remaining call in its own transaction.
        groupCommit.hasRunOutOfSpace.withLock { $0 = true }
        core.journal.makeWay()
        _ = core.copies.giveWay()
        let removing = work.controls.filter(\.puts.isEmpty)
        if !removing.isEmpty { run(GroupCommit.Work(controls: removing + [Self.checkpoint])) }
        if core.space.mayHaveFreed || !core.memtable.isEmpty || core.journal.isInTheWay {
            // Run another checkpoint. LMDB can reuse a removed page only one transaction later, and pending changes
            // need less space than was reserved for them.
            run(GroupCommit.Work(controls: [Self.checkpoint]))
            core.space.mayHaveFreed = false
        }
        for control in adding {
            switch core.space.makeRoom(for: [], [control], pending: core.memtable.size) {
            case .none(let error):
                groupCommit.spaceRefusal.withLock { $0 = error }
                control.end(error)
            case .reserved, .tight: run(GroupCommit.Work(controls: [control]))
            }
        }
        for (call, waiting) in zip(work.appends.calls, work.appends.waiting) {
            var append = GroupCommit.Appends()
            append.add(call, waiting)
            // Run the call even without disk space, because it may need none, for example if it has only duplicates.
            if case .none(let error) = core.space.makeRoom(for: [call], [], pending: core.memtable.size) {
                core.spaceRefusal = error
            }
            groupCommit.spaceRefusal.withLock { $0 = core.spaceRefusal }
            run(GroupCommit.Work(appends: append))
            core.spaceRefusal = nil
        }
    }

    /// Reserves disk space for all of the work; false if there is not enough.
    private func makeRoom(for work: GroupCommit.Work, _ adding: [GroupCommit.Control]) -> Bool {
        guard case .reserved = core.space.makeRoom(for: work.appends.calls, adding, pending: core.memtable.size) else {
            return false
        }
        groupCommit.spaceRefusal.withLock { $0 = nil }
        return true
    }

    /// Adopts the result of the background checkpoint if it has finished, or waits for it if `waits` is true.
    ///
    /// Returns false if the checkpoint's outcome is unknown, in which case the store is poisoned and `work` is
    /// rejected.
    private func finishCheckpoint(waits: Bool, _ work: GroupCommit.Work) -> Bool {
        do throws(StoreCore.PersistFailure) {
            try core.finishCheckpoint(waits: waits)
            return true
        } catch {
            refuse(work, groupCommit.poison(error.error, core.options.logger))
            return false
        }
    }

    /// Checks that the store's files are still at their paths; rejects `work` and returns false if they are not.
    ///
    /// A missing journal file is harmless, because the memtable is then checkpointed to the data file.
    private func findFiles(for work: GroupCommit.Work) -> Bool {
        if let gone = core.space.place.gone {
            refuse(work, gone)
            return false
        }
        do throws(StoreCore.PersistFailure) {
            if core.journal.hasLostFile { try core.replaceJournal() }
            core.space.watch.noteFound()
            return true
        } catch {
            refuse(work, error.isOutcomeUnknown ? groupCommit.poison(error.error, core.options.logger) : error.error)
            return false
        }
    }

    /// Writes all changes so far to the data file.
    func forceCheckpoint() throws(HoldfastError) {
        let failure = Lock<HoldfastError?>(nil)
        var control = Self.checkpoint
        control.end = { error in failure.withLock { $0 = error } }
        runAll(GroupCommit.Work(controls: [control]))
        if let error = failure.withLock({ $0 }) { throw error }
    }

    /// An operation that only rewrites the superblock, in order to force a checkpoint.
    private static let checkpoint = GroupCommit.Control(
        isCheckpoint: true,
        run: { transaction in
            transaction.core.superblockChanged = true
            transaction.core.changes += 1
            return nil
        },
        end: { _ in }
    )

    /// Runs one transaction and delivers its results.
    ///
    /// `isRepeated` is true for the single retry of a transaction that needed a checkpoint first.
    private func run(_ work: GroupCommit.Work, isRepeated: Bool = false) {
        if let poison = groupCommit.staged.withLock({ $0.poison }) { return refuse(work, poison) }
        if work.onlyRemoves, !core.space.makeRoomToRemove(pending: core.memtable.size) {
            guard finishCheckpoint(waits: true, work) else { return }
            core.space.makeRoomToRemove(pending: core.memtable.size)
        }
        let started = System.monotonicNanoseconds
        var ended = Ended()
        if let failure = attempt(work, &ended) {
            if core.needsCheckpoint, !failure.isOutcomeUnknown, !isRepeated {
                reload()
                run(GroupCommit.Work(controls: [Self.checkpoint]))
                return run(work, isRepeated: true)
            }
            // The transaction failed, or its outcome is unknown: every caller in it gets the error.
            if failure.isOutcomeUnknown { groupCommit.poison(failure.error, core.options.logger) } else { reload() }
            return refuse(work, failure.error)
        }
        if let nanoseconds = ended.commitNanoseconds {
            commitNanoseconds = nanoseconds
            // Track the minimum: one fast commit lowers the estimate at once, but a slow one raises it by at most an
            // eighth. Only a commit that is far too slow for a caller's thread moves the next one off it at once.
            let usual = usualNanoseconds ?? nanoseconds
            usualNanoseconds = min(nanoseconds, max(usual + usual / 8, nanoseconds / 256))
            metrics.committed(
                calls: work.controls.count + work.appends.count,
                nanoseconds: System.monotonicNanoseconds - started,
                syncNanoseconds: nanoseconds
            )
        }
        resumeCallers(work, ended)
    }

    /// Applies the work in one transaction, and commits it.
    ///
    /// If this returns nil, the changes are durable. A replica may hold them only in memory, because its log has them.
    private func attempt(_ work: GroupCommit.Work, _ ended: inout Ended) -> Failure? {
        do throws(HoldfastError) {
            var transaction = StoreTransaction(core)
            for control in work.controls {
                ended.refusals.append(control.run(&transaction))
                if let failure = core.failure { throw failure }
            }
            transaction.findRoomForAll(work.appends.calls)
            ended.outcomes.reserveCapacity(work.appends.count)
            while ended.outcomes.count < work.appends.count {
                let positions = transaction.appendSingles(work.appends.calls, from: ended.outcomes.count)
                for position in positions {
                    ended.outcomes.append(.single(position: position, transaction: transaction.number))
                }
                guard ended.outcomes.count < work.appends.count else { break }
                let next = work.appends.calls[ended.outcomes.count]
                ended.outcomes.append(try Self.outcome(of: next, &transaction))
            }
            let inDataFile = work.controls.contains(where: \.isCheckpoint)
            guard core.changes > 0 || inDataFile else {
                core.ended(committed: true)
                return nil
            }
            if core.changes > 0 {
                if core.isMergeDue, !work.onlyRemoves { core.hasMerged = !transaction.mergeBlocks() }
                try transaction.finish()
            }
            let began = System.monotonicNanoseconds
            do throws(StoreCore.PersistFailure) {
                try core.persist(onlyRemoves: work.onlyRemoves, inDataFile: inDataFile)
            } catch {
                if !error.isOutcomeUnknown { core.ended(committed: false) }
                return Failure(error: error.error, isOutcomeUnknown: error.isOutcomeUnknown)
            }
            ended.commitNanoseconds = System.monotonicNanoseconds - began
            core.ended(committed: true)
            return nil
        } catch {
            core.ended(committed: false)
            return Failure(error: error)
        }
    }

    /// Runs one append; throws if the whole transaction must be dropped.
    private static func outcome(
        of call: AppendCall,
        _ transaction: inout StoreTransaction
    ) throws(HoldfastError) -> GroupCommit.Outcome {
        let before = transaction.core.changes
        do throws(HoldfastError) {
            guard let requeue = call.requeue else { return .queued(try transaction.append(call)) }
            return .queued(try transaction.append(call, as: requeue))
        } catch {
            // A rejection affects only its caller, but an error after a change would leave a partial update, so it
            // aborts the whole transaction.
            if transaction.core.failure != nil || transaction.core.changes != before { throw error }
            return .refused(error)
        }
    }

    // MARK: Results

    private func resumeCallers(_ work: GroupCommit.Work, _ ended: Ended) {
        let queues = core.touchedQueues
        for queue in queues {
            let tally = queue.tally
            queue.counters.add(tally)
            if !tally.lost.isEmpty { core.options.logger.lost(tally.lost, of: queue.region) }
            if !tally.departed.isEmpty { core.options.logger.departed(tally.departed, of: queue.region) }
        }
        groupCommit.signal.changed(queues)
        for (control, refusal) in zip(work.controls, ended.refusals) { control.end(refusal) }
        // Loop by index, since an iterator would copy each outcome.
        for index in ended.outcomes.indices {
            guard case .refused(let error) = ended.outcomes[index] else { continue }
            if !work.appends.calls[index].waits || !error.isWantOfRoom { metrics.refusedCall() }
        }
        if work.appends.count == 1 {
            work.appends.waiting[0].wake(with: GroupCommit.Completion(outcome: ended.outcomes[0]))
        } else {
            Completions(work.appends.waiting, ended.outcomes).resumeCallers()
        }
        resumedCallers += work.controls.count + work.appends.count
    }

    private func refuse(_ work: GroupCommit.Work, _ error: HoldfastError) {
        for control in work.controls { control.end(error) }
        Completions(work.appends.waiting, work.appends.waiting.map { _ in .refused(error) }).resumeCallers()
    }

    /// Restores the state in memory after an aborted transaction.
    private func reload() {
        do throws(HoldfastError) {
            try core.reload()
        } catch {
            groupCommit.poison(error, core.options.logger)
        }
    }
}
