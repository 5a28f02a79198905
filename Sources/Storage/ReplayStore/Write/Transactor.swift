internal import LMDB
internal import Logging
internal import Platform
private import RegionFailover

/// Runs the work that callers have added to a ``GroupCommit``, one transaction after the other.
///
/// It runs on the writer thread, or on that of a caller.
///
/// It is `@unchecked`, since the compiler cannot know that ``GroupCommit/transactor`` has the only reference to it,
/// behind a lock.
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

    private let collector: GroupCommit
    private let core: StoreCore
    private let metrics = StoreMetrics()
    /// How many callers have got an answer since the last transaction began; they usually call again at once.
    private var told = 0
    /// How long the last commit took.
    private var commitNanoseconds: UInt64 = 0
    /// How long a commit takes while nothing else slows the disk down; nil before the first one.
    private var usualNanoseconds: UInt64?

    init(_ collector: GroupCommit, _ core: StoreCore) {
        self.collector = collector
        self.core = core
    }

    /// Runs transactions on this thread until the store is closed.
    static func run(_ collector: GroupCommit, _ core: StoreCore) {
        let transactor = Transactor(collector, core)
        collector.transactor.withLock { $0 = transactor }
        while let work = collector.take() { collector.perform(work) }
        collector.transactor.withLock { $0 = nil }
    }

    /// The longest commit for which a caller runs the transaction itself, since it blocks a thread of its pool.
    private static let ledNanosecondsMax: UInt64 = 500_000

    /// What follows a transaction.
    struct Next {
        /// Whether a caller may run the next transaction on its own thread.
        var canBeLed = false
        /// The number of callers that were answered, and may call again at once.
        var callers = 0
        /// When the next transaction stops waiting for them.
        var waitsUntil: UInt64 = 0
    }

    private var canBeLed: Bool {
        guard usualNanoseconds ?? 0 < Self.ledNanosecondsMax else { return false }
        return core.isReplicated ? core.memtable.size < StoreCore.replicaBytesMax / 2 : core.journal.hasRoom
    }

    // MARK: Transactions

    /// Runs work that was waiting together.
    func perform(_ work: GroupCommit.Work) -> Next {
        told = 0
        runAll(work)
        // Work that only removes merges no blocks, since this would take more space at first.
        if core.isCheckpointDue, !core.isMergeDue || work.onlyRemoves, collector.staged.withLock({ $0.poison == nil }) {
            core.startCheckpoint()
        }
        return Next(canBeLed: canBeLed, callers: told, waitsUntil: System.monotonicNanoseconds + 2 * commitNanoseconds)
    }

    /// Runs the work in one transaction, unless the disk is full.
    private func runAll(_ work: GroupCommit.Work) {
        if let poison = collector.staged.withLock({ $0.poison }) { return refuse(work, poison) }
        guard core.space.watch.isUnchanged() || findFiles(for: work) else { return }
        guard finishCheckpoint(waits: false, work) else { return }
        let adding = work.controls.filter { !$0.puts.isEmpty }
        guard !work.appends.isEmpty || !adding.isEmpty else { return run(work) }
        if makeRoom(for: work, adding) { return run(work) }
        if core.running != nil {
            // After the running checkpoint, its changes need no more space.
            guard finishCheckpoint(waits: true, work) else { return }
            if makeRoom(for: work, adding) { return run(work) }
        }
        // The disk is full. Run the work that makes room first. Then run each call that may fit in a transaction of its
        // own.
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
                collector.spaceRefusal.withLock { $0 = error }
                control.end(error)
            case .reserved, .tight: run(GroupCommit.Work(controls: [control]))
            }
        }
        for (call, waiting) in zip(work.appends.calls, work.appends.waiting) {
            var append = GroupCommit.Appends()
            append.add(call, waiting)
            // Run the call even without disk space: it gets this error only if it needs room.
            if case .none(let error) = core.space.makeRoom(for: [call], [], pending: core.memtable.size) {
                core.spaceRefusal = error
            }
            collector.spaceRefusal.withLock { $0 = core.spaceRefusal }
            run(GroupCommit.Work(appends: append))
            core.spaceRefusal = nil
        }
    }

    /// Reserves disk space for all of the work; false if there is not enough.
    private func makeRoom(for work: GroupCommit.Work, _ adding: [GroupCommit.Control]) -> Bool {
        guard case .reserved = core.space.makeRoom(for: work.appends.calls, adding, pending: core.memtable.size) else {
            return false
        }
        collector.spaceRefusal.withLock { $0 = nil }
        return true
    }

    /// Takes over the checkpoint beside the transactions, if it has ended; false if the work was refused for its
    /// failure.
    ///
    /// `waits`: Whether to wait until it has ended.
    private func finishCheckpoint(waits: Bool, _ work: GroupCommit.Work) -> Bool {
        do throws(StoreCore.PersistFailure) {
            try core.finishCheckpoint(waits: waits)
            return true
        } catch {
            refuse(work, collector.poison(error.error, core.options.logger))
            return false
        }
    }

    /// Searches for the store's files; false if the work was refused because some have left their places.
    ///
    /// A lost file of the journal does no harm: everything then goes to the data file.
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
            refuse(work, error.isOutcomeUnknown ? collector.poison(error.error, core.options.logger) : error.error)
            return false
        }
    }

    /// Work that changes nothing and causes a checkpoint.
    private static let checkpoint = GroupCommit.Control(
        isCheckpoint: true,
        run: { transaction in
            transaction.core.superblockChanged = true
            transaction.core.changes += 1
            return nil
        },
        end: { _ in }
    )

    /// Runs one transaction.
    ///
    /// `isRepeated`: Whether it has failed before a checkpoint.
    private func run(_ work: GroupCommit.Work, isRepeated: Bool = false) {
        if let poison = collector.staged.withLock({ $0.poison }) { return refuse(work, poison) }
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
            if failure.isOutcomeUnknown { collector.poison(failure.error, core.options.logger) } else { reload() }
            return refuse(work, failure.error)
        }
        if let nanoseconds = ended.commitNanoseconds {
            commitNanoseconds = nanoseconds
            // One fast commit shows what the disk can do, but a few slow ones say little about it.
            usualNanoseconds = usualNanoseconds.map { min(nanoseconds, $0 + $0 / 8) } ?? nanoseconds
            metrics.committed(
                calls: work.controls.count + work.appends.count,
                nanoseconds: System.monotonicNanoseconds - started,
                syncNanoseconds: nanoseconds
            )
        }
        tell(work, ended)
    }

    /// Runs the work in one transaction, and commits it.
    ///
    /// On return without a failure everything is on the disk. A replica may write it with a later commit, since its log
    /// has it.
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
            return .queued(try transaction.append(call))
        } catch {
            // A refusal affects only its caller. An error after a change could be a failure, so the whole transaction
            // is dropped.
            if transaction.core.failure != nil || transaction.core.changes != before { throw error }
            return .refused(error)
        }
    }

    // MARK: Answers

    private func tell(_ work: GroupCommit.Work, _ ended: Ended) {
        let queues = core.touchedQueues
        for queue in queues {
            let tally = queue.tally
            queue.counters.add(tally)
            if !tally.lost.isEmpty { core.options.logger.lost(tally.lost, of: queue.region) }
            if !tally.departed.isEmpty { core.options.logger.departed(tally.departed, of: queue.region) }
        }
        collector.signal.changed(queues)
        for (control, refusal) in zip(work.controls, ended.refusals) { control.end(refusal) }
        // Loop by index, since an iterator would copy each outcome.
        for index in ended.outcomes.indices {
            guard case .refused(let error) = ended.outcomes[index] else { continue }
            if !work.appends.calls[index].waits || !error.isWantOfRoom { metrics.refusedCall() }
        }
        if work.appends.count == 1 {
            work.appends.waiting[0].wake(with: GroupCommit.Answer(outcome: ended.outcomes[0]))
        } else {
            Answers(work.appends.waiting, ended.outcomes).tell()
        }
        told += work.controls.count + work.appends.count
    }

    private func refuse(_ work: GroupCommit.Work, _ error: HoldfastError) {
        for control in work.controls { control.end(error) }
        Answers(work.appends.waiting, work.appends.waiting.map { _ in .refused(error) }).tell()
    }

    /// Restores the state in memory after an aborted transaction.
    private func reload() {
        do throws(HoldfastError) {
            try core.reload()
        } catch {
            collector.poison(error, core.options.logger)
        }
    }
}
