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
        engine.resolve(entries)
        // Skip empty entries, which are internal to the engine, and control entries (notes), which are handled below.
        let commands = entries.filter { !$0.command.isEmpty && !PluggedEngine.isNote($0) }
        if let first = commands.first {
            if stateMachine.applied.index == 0 { engine.begin.withLock { $0 = first.index } }
            if let begin = engine.begin.withLock({ $0 }) { try checkBegin(begin, commands) }
            try await take(commands)
        }
        for note in entries where PluggedEngine.isNote(note) { engine.take(note) }
        if let last = entries.last { applied.reach(last.index) }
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
