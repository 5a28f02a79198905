internal import HoldfastCore
internal import HoldfastPlatform
internal import Logging
internal import ReplayFormat
internal import ReplayStore

/// The apply loop of a plug, with the entries that wait for it and its position in the engine's log.
final class PlugApplier: Sendable {
    private struct Progress: Sendable {
        /// The log index of the first command that this member received, if it started with an empty store.
        ///
        /// Until that command, it is the index of the latest entry.
        var firstIndex: UInt64?
        /// The lowest index at which any member has reported a command.
        var firstReportedCommand = UInt64.max
        /// The highest index that the loop has finished with, whether or not that entry was a command.
        var processedIndex: UInt64 = 0
        var lastDeliveredCommand: UInt64 = 0
    }

    let queue = ApplyQueue()
    let appends: PendingAppends
    /// Whether an ignored restore was recorded, which spares the health of other members a look at the disk.
    let mayHaveIgnoredRestore: Lock<Bool>
    private let stateMachine: FailoverStateMachine
    private let progress = Lock(Progress())

    init(_ stateMachine: FailoverStateMachine, _ logger: Logger) {
        self.stateMachine = stateMachine
        appends = PendingAppends(logger)
        mayHaveIgnoredRestore = Lock(FailoverStateMachine.hasIgnoredRestore(at: stateMachine.directory.path))
    }

    /// The index of the last command or append that the engine has delivered to this process; 0 before the first.
    ///
    /// The application has gone back if it restores an earlier snapshot. The plug's own state can be further ahead.
    var lastDeliveredCommand: UInt64 { progress.withLock { $0.lastDeliveredCommand } }

    func recordReportedCommand(at index: UInt64) {
        progress.withLock { $0.firstReportedCommand = min($0.firstReportedCommand, index) }
    }

    /// Forgets the entries that a snapshot has replaced.
    func reset() {
        progress.withLock { ($0.firstIndex, $0.processedIndex) = (nil, 0) }
        appends.reset()
    }

    /// Applies entries until the task is cancelled, or until an error stops the replica.
    func run(for replica: Replica) async -> HoldfastError? {
        var unsynced = UnsyncedCalls(of: stateMachine)
        while let step = await queue.next() {
            switch step {
            case .apply(let entries):
                do throws(HoldfastError) {
                    try await apply(entries, to: replica, &unsynced)
                } catch {
                    // Ending the queue wakes the callbacks that wait for it, which must find the failure.
                    defer { queue.close() }
                    return stateMachine.stop(error)
                }
            case .pause(let waiting):
                await withCheckedContinuation { waiting.resume(returning: $0) }
                unsynced.forgetRestored()
            }
        }
        if (try? await stateMachine.sync()) != nil { unsynced.removeIfSynced() }
        return nil
    }

    private func apply(
        _ entries: [LogEntry],
        to replica: Replica,
        _ unsynced: inout UnsyncedCalls
    ) async throws(HoldfastError) {
        try unsynced.requireRepetition(in: entries)
        // The engine's own entries are empty, and so are the notes by now.
        var commands = entries.filter { !$0.command.isEmpty }
        let before = stateMachine.holder.published
        // The state machine would take an entry of the application for damage, and ask for a snapshot.
        let foreign = commands.first {
            $0.index > before.applied.lastCommandIndex && !CommandEnvelope.hasChecksum($0.command)
        }
        if let foreign { commands.removeAll { $0.index >= foreign.index } }
        if before.applied.index == 0 {
            progress.withLock { $0.firstIndex = commands.first?.index ?? entries.last?.index }
        }
        try checkNoEntriesSkipped(before: commands)
        if let last = commands.last {
            progress.withLock { $0.lastDeliveredCommand = last.index }
            // The leader can deliver a write as soon as it is applied, so record it first.
            unsynced.record(commands)
            guard try await applyWhenSpaceAllows(commands, to: replica) else { return }
            appends.removeApplied(stateMachine.holder.published, after: before)
        }
        if let foreign { throw Self.foreignEntryError(foreign) }
        guard var last = entries.lazy.map(\.index).max() else { return }
        if let awaited = unsynced.awaitedIndex { last = min(last, awaited - 1) }
        progress.withLock { $0.processedIndex = max($0.processedIndex, last) }
        replica.applied.advance(to: last)
    }

    private static func foreignEntryError(_ entry: LogEntry) -> HoldfastError {
        HoldfastError(
            code: .unknownCommand,
            message:
                "The entry at index \(entry.index) (\(entry.command.count) bytes) is not one of Holdfast's, or it was "
                + "changed after it was proposed. The member has stopped before it, and its store is intact. Tag the "
                + "entries that the plug proposes, and pass only those to its 'apply', without the tag. Then restart "
                + "the member."
        )
    }

    /// Stores how far the log has been processed, and returns that index; the apply loop must be paused.
    func storeProcessedIndex() async throws(HoldfastError) -> UInt64 {
        if let failure = stateMachine.failure { throw failure }
        let holder = stateMachine.holder
        try await holder.recordProcessed(through: progress.withLock { $0.processedIndex }, in: stateMachine.store)
        return holder.published.coveredIndex
    }

    /// Applies commands, and retries while the disk is full; returns false if the task is cancelled before they fit.
    private func applyWhenSpaceAllows(_ commands: [LogEntry], to replica: Replica) async throws(HoldfastError)
        -> Bool
    {
        var wait = Backoff()
        repeat {
            do throws(HoldfastError) {
                try await replica.apply(commands)
                return true
            } catch {
                guard replica.waitsForSpace(after: error) else { throw error }
            }
            // A callback that waits for these entries would block the engine's thread until there is space.
            queue.refusePauses()
            await wait.pause(replica.clock.source)
        } while !Task.isCancelled
        return false
    }

    /// Throws `needsSnapshot` if this member started empty in the middle of the log.
    ///
    /// A session that was opened before its first command proves that. The application's entries have no session, so
    /// the other members also name one in their reports.
    private func checkNoEntriesSkipped(before commands: [LogEntry]) throws(HoldfastError) {
        let progress = progress.withLock { $0 }
        guard let firstIndex = progress.firstIndex else { return }
        let sessions = commands.lazy.map { CommandEnvelope.sessionIndex(of: $0.command) }
        guard progress.firstReportedCommand < firstIndex || sessions.contains(where: { $0 > 0 && $0 < firstIndex })
        else { return }
        throw HoldfastError(
            code: .needsSnapshot,
            message:
                "This member started empty, but its Raft engine has skipped entries before index \(firstIndex). "
                + HoldfastError.wipeAdvice + " If it has delivered a queue since it started, resynchronise that region."
        )
    }
}
