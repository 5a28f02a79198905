internal import Holdfast
internal import ReplayFormat
internal import ReplayStore

// An engine with callbacks cannot refuse a command in its log because its proposer has stopped leading. So a leader's
// commands have a session that can be recognized in the state, and the next leader ends it by an entry of the log. A command
// of the earlier leader that arrives after this entry is not executed.

extension SessionID {
    /// The nonces for sessions of leaders; other sessions have smaller ones.
    static let leaderNonces = (UInt64.max - UInt64(UInt32.max))...UInt64.max
}

extension Replica {
    /// Ends the sessions of leaders before the one with this session.
    func endLeaders(before session: SessionID) async throws(HoldfastError) {
        try await wait(for: .index(session.index))
        let open = try await stateMachine.leaderSessions()
        for earlier in open where earlier.index < session.index { try await end(earlier) }
    }

    private func end(_ session: SessionID) async throws(HoldfastError) {
        let id = ProposalID(session: session, sequence: 1)
        do throws(HoldfastError) {
            // The claim to know all outcomes of the session makes every command in it too old, also this one.
            _ = try await send(CommandEnvelope.checkDigest, [], id, .max, nil)
        } catch {
            if error.code != .sessionExpired { throw error }
        }
    }
}

extension FailoverStateMachine {
    /// The sessions of leaders that no later leader has ended.
    fileprivate func leaderSessions() async throws(HoldfastError) -> [SessionID] {
        try await store.read { (view) throws(HoldfastError) in
            var sessions: [SessionID] = []
            try view.scan(.raft) { (key, value) throws(HoldfastError) in
                if let session = try Self.leaderSession(key, value) { sessions.append(session) }
                return true
            }
            return sessions
        }
    }

    /// The session in a row; nil if it is another row, or no open session of a leader.
    private static func leaderSession(_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> SessionID? {
        try format("A row of 'raft'") { () throws(FormatError) in
            guard case .session(let bytes) = try RaftRows.subject(key) else { return nil }
            let fields = try Row.open(value, key: key, in: .raft)
            let row = try RaftRows.Session(decoding: fields.span)
            return SessionID.leaderNonces.contains(bytes.low) && row.respondedBelow < .max ? SessionID(bytes) : nil
        }
    }
}
