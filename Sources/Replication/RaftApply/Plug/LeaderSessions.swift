internal import HoldfastCore
internal import ReplayFormat
internal import ReplayStore

// Fencing of deposed leaders. A callback-based engine cannot reject a command on the grounds that its proposer is no
// longer the leader, so the state machine does. A leader proposes its commands in a session whose nonce comes from a
// reserved range, and a new leader expires all earlier sessions of that kind through the log. A command from a deposed
// leader that is ordered after that entry gets `sessionExpired` on every replica, and is not executed.

extension SessionID {
    /// The nonces that are reserved for leaders' sessions; all other sessions have smaller ones.
    static let leaderNonces = (UInt64.max - UInt64(UInt32.max))...UInt64.max
}

extension Replica {
    /// Expires the sessions of all leaders that preceded the owner of `session`.
    func fenceLeaders(before session: SessionID) async throws(HoldfastError) {
        try await wait(for: .index(session.index))
        let open = try await stateMachine.leaderSessions()
        for earlier in open where earlier.index < session.index { try await expireSession(earlier) }
    }

    private func expireSession(_ session: SessionID) async throws(HoldfastError) {
        let id = ProposalID(session: session, sequence: 1)
        do throws(HoldfastError) {
            // The command only serves to raise the session's low-water mark, `respondedBelow`, to its maximum. That
            // expires every command of the session, including this one, so `sessionExpired` means success.
            _ = try await propose(
                kind: CommandEnvelope.checkDigest,
                payload: [],
                as: id,
                respondedBelow: .max,
                while: nil
            )
        } catch {
            if error.code != .sessionExpired { throw error }
        }
    }
}

extension FailoverStateMachine {
    /// The leader sessions that no later leader has expired.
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

    /// Decodes a row as a leader's open session; returns nil for any other row.
    private static func leaderSession(_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> SessionID? {
        try format("A row of 'raft'") { () throws(FormatError) in
            guard case .session(let bytes) = try RaftRows.decodeKey(key) else { return nil }
            let fields = try Row.open(value, key: key, in: .raft)
            let row = try RaftRows.Session(decoding: fields.span)
            return SessionID.leaderNonces.contains(bytes.low) && row.respondedBelow < .max ? SessionID(bytes) : nil
        }
    }
}
