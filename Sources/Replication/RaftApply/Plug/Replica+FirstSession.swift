internal import HoldfastCore
internal import HoldfastPlatform
private import Logging
internal import ReplayFormat
internal import ReplayStore

// A plug admits no write of the application until its process has opened a session.
//
// A member cannot know whether all volumes were put back from a copy while it was down. Its state would then assign the
// identities of writes that the regions have received since, and they would skip the new ones. The `Numbering` jumps at
// the first write after each session, so a write is safe if it follows a session of this process in the log.

/// A plug's attempts to open the first session of its process.
struct FirstSession: Sendable {
    /// Set by any session that this process has opened, and never cleared.
    let isOpen = Lock(false)
    /// Signals each call of `connect`.
    let connections = QueueSignal()
    /// Lets only one attempt run at a time.
    fileprivate let turn = AsyncSemaphore(1)
    /// The number of attempts that have begun.
    fileprivate let attempts = Lock(0)
}

extension Replica {
    /// Whether this is a plug whose process has not opened a session yet.
    package var needsFirstSession: Bool {
        if case .callbacks(let engine) = source { !engine.firstSession.isOpen.withLock { $0 } } else { false }
    }

    /// Throws `logUnavailable` until this process has opened a session.
    ///
    /// It does not wait, because the caller may be on the engine's thread, or hold a lock that the engine needs.
    func checkHasSession() throws(HoldfastError) {
        guard needsFirstSession else { return }
        throw versionRefusal
            ?? HoldfastError(
                code: .logUnavailable,
                message:
                    "Member '\(options.name)' has not opened a session in the log since its start, so a write could "
                    + "get the identity of an earlier one. Nothing was changed. Retry shortly. If this lasts, check "
                    + "that the plug is connected, that the engine has a leader, and that it accepts the plug's "
                    + "proposals from this member."
            )
    }

    /// Whether the log has had a command.
    ///
    /// The first one sets the log's time from its proposer's clock, so it is left to the leader, or to the member that
    /// configures the regions.
    private var hasFirstCommand: Bool { stateMachine.holder.published.applied.hasTime }

    /// Tries to open the first session once the plug is connected, until that succeeds or the task is cancelled.
    func openFirstSession() async {
        guard case .callbacks(let engine) = source else { return }
        let connections = engine.firstSession.connections
        await connections.wait(for: nil, after: 0)
        while case let index = applied.index, !hasFirstCommand, !Task.isCancelled {
            _ = await applied.wait(for: index + 1)
        }
        while !Task.isCancelled {
            let version = connections.version(of: nil)
            await attemptFirstSession()
            guard needsFirstSession else { return }
            // The pause does not grow, because the application's writes wait for it after the engine's election.
            let pause = max(1, options.maintenanceMilliseconds / 4)
            await connections.wait(for: nil, after: version, atMost: pause, by: clock.source)
        }
    }

    /// Returns once the first session is open, or an attempt that began during this call has failed.
    func attemptFirstSession() async {
        guard needsFirstSession, hasFirstCommand, case .callbacks(let engine) = source else { return }
        let first = engine.firstSession
        let earlierAttempts = first.attempts.withLock { $0 }
        guard (try? await first.turn.acquire()) != nil else { return }
        defer { first.turn.release() }
        guard needsFirstSession, versionRefusal == nil, first.attempts.withLock({ $0 }) == earlierAttempts else {
            return
        }
        first.attempts.withLock { $0 += 1 }
        do throws(HoldfastError) {
            try checkDisk()
            // Each retry of a session's entry opens another session, so a harmless entry first shows that proposals
            // work, that the log is not behind this member, and that the member has caught up.
            let started = clock.source.elapsedMilliseconds
            try await waitUntilApplied(try await engine.proposeBarrier(), since: started)
            if needsFirstSession { _ = try await openSessionRaisingVersion(ofLeader: false) }
        } catch {
            options.logger.debug("Could not open the first session", metadata: ["holdfast.error": "\(error)"])
        }
    }
}
