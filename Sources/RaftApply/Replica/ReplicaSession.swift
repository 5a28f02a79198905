package import Holdfast
internal import Platform
internal import RegionFailover
package import ReplayStore

/// A session of this process: numbers its commands, and tracks which outcomes are known.
///
/// The session is opened at the first command, and again if the replicas have deleted it.
///
/// That of a leader is different on an engine that cannot check in its log whether a member still leads. There, the next
/// leader ends it, and then it stays ended: see ``takeOver()``.
package final class ReplicaSession: Sendable {
    private struct State: Sendable {
        var session: SessionID?
        /// Whether the next leader has ended the session.
        var isOver = false
        var next: UInt64 = 1
        /// Sequences without a known outcome.
        var open: Set<UInt64> = []

        var respondedBelow: UInt64 { open.min() ?? next }
    }

    private let replica: Replica
    /// If given, the commands are proposed only while this leadership is held.
    private let leadership: Leadership?
    private let state = Lock(State())
    /// One task at a time opens a session.
    private let opening = Slots(1)

    package init(_ replica: Replica, while leadership: Leadership? = nil) {
        self.replica = replica
        self.leadership = leadership
    }

    /// Whether a later leader has ended this session, so that it executes nothing more.
    var isOver: Bool { state.withLock { $0.isOver } }

    /// Whether the next leader ends this session.
    private var endsWithLead: Bool {
        guard leadership != nil, case .callbacks = replica.source else { return false }
        return true
    }

    /// Ends the sessions of earlier leaders, so that none of their commands is executed any more.
    ///
    /// Does nothing if the engine checks the leadership itself.
    func takeOver() async throws(HoldfastError) {
        guard endsWithLead else { return }
        try await replica.endLeaders(before: try await current())
    }

    /// Executes a command on every replica, and returns its outcome; throws if the command was refused.
    package func execute(_ command: FailoverCommand) async throws(HoldfastError) -> FailoverOutcome {
        let (replica, leadership) = (replica, leadership)
        let outcome = try await run { (id, respondedBelow) async throws(HoldfastError) in
            try await replica.propose(command, as: id, respondedBelow: respondedBelow, while: leadership).outcome
        }
        if case .refused(let error) = outcome { throw error.at(replica.stateMachine.path) }
        return outcome
    }

    /// Makes every replica store its digest at one entry, and returns the index of that entry.
    package func checkDigest() async throws(HoldfastError) -> UInt64 {
        let (replica, leadership) = (replica, leadership)
        return try await run { (id, respondedBelow) async throws(HoldfastError) in
            try await replica.checkDigest(as: id, respondedBelow: respondedBelow, while: leadership)
        }
    }

    private func run<Value: Sendable>(
        _ body: @Sendable (ProposalID, _ respondedBelow: UInt64) async throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        let session = try await current()
        let (sequence, respondedBelow) = try state.withLock { (state) throws(HoldfastError) in
            let sequence = state.next
            guard sequence - state.respondedBelow < ReplicationLimits.sessionWindow else {
                throw HoldfastError(
                    code: .overloaded,
                    message:
                        "A command is still under way after \(ReplicationLimits.sessionWindow) later ones. Nothing was "
                        + "proposed: wait for it to end."
                )
            }
            state.next += 1
            state.open.insert(sequence)
            return (sequence, state.respondedBelow)
        }
        defer {
            // Also if the call gave up: the next commands tell the replicas not to execute this one any more.
            state.withLock { state in if state.session == session { state.open.remove(sequence) } }
        }
        do throws(HoldfastError) {
            return try await body(ProposalID(session: session, sequence: sequence), respondedBelow)
        } catch {
            if error.code == .sessionExpired { forget(session) }
            throw error
        }
    }

    private func forget(_ session: SessionID) {
        state.withLock { state in
            guard state.session == session else { return }
            if endsWithLead { state.isOver = true } else { state = State() }
        }
    }

    private func current() async throws(HoldfastError) -> SessionID {
        if let session = state.withLock({ $0.session }) { return session }
        do {
            try await opening.take()
        } catch {
            throw HoldfastError(code: .cancelled, message: "The task was cancelled before anything was proposed.")
        }
        defer { opening.give() }
        if let session = state.withLock({ $0.session }) { return session }
        let session = try await replica.openSession(ofLeader: endsWithLead)
        state.withLock { state in
            state = State()
            state.session = session
        }
        return session
    }
}
