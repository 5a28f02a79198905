internal import Holdfast
internal import Platform
internal import ReplayFormat
internal import ReplayStore

// The apply loop for a callback-based engine.

extension Replica {
    /// Applies entries until the task is cancelled, or until an error stops the replica.
    func follow(_ engine: PluggedEngine) async -> HoldfastError? {
        while let step = await engine.handed.next() {
            switch step {
            case .apply(let entries):
                do throws(HoldfastError) {
                    try await take(entries, of: engine)
                } catch {
                    engine.handed.end()
                    return stateMachine.stop(error)
                }
            case .pause(let waiting):
                await withCheckedContinuation { waiting.resume(returning: $0) }
            }
        }
        return nil
    }

    private func take(_ entries: [LogEntry], of engine: PluggedEngine) async throws(HoldfastError) {
        // The engine's own entries are empty, and so are the notes by now.
        let commands = entries.filter { !$0.command.isEmpty }
        if let first = commands.first {
            if stateMachine.applied.index == 0 { engine.begin.withLock { $0 = first.index } }
            if let begin = engine.begin.withLock({ $0 }) { try checkBegin(begin, commands) }
            guard try await takeWhenSpaceAllows(commands, from: engine.handed) else { return }
        }
        if let last = entries.last { applied.reach(last.index) }
    }

    /// Applies commands, and retries while the disk is full; returns false if the task is cancelled before they fit.
    private func takeWhenSpaceAllows(_ commands: [LogEntry], from queue: ApplyQueue) async throws(HoldfastError) -> Bool
    {
        var wait = Backoff()
        repeat {
            do throws(HoldfastError) {
                try await take(commands)
                return true
            } catch {
                guard waitsForSpace(after: error) else { throw error }
            }
            // A callback that waits for these entries would block the engine's thread until there is space.
            queue.refusePauses()
            await wait.pause(clock.source)
        } while !Task.isCancelled
        return false
    }

    /// Throws `needsSnapshot` if this member started empty in the middle of the log.
    ///
    /// A command whose session was opened before `begin` proves that the member has missed earlier entries.
    private func checkBegin(_ begin: UInt64, _ commands: [LogEntry]) throws(HoldfastError) {
        guard commands.contains(where: { (1..<begin).contains(CommandEnvelope.sessionIndex(of: $0.command)) }) else {
            return
        }
        throw HoldfastError(
            code: .needsSnapshot,
            message:
                "This member started empty, but its Raft engine delivered only the entries from index \(begin) on. "
                + "Remove this member's data from the engine too, so that it receives a snapshot from another "
                + "member."
        )
    }
}
