private import HoldfastBytes
package import HoldfastCore
internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
package import ReplayStore

extension Replica {
    /// Proposes a command under an identity that the caller chose, and returns its outcome.
    ///
    /// If the command is proposed again under the same identity, on any replica, it is still executed only once.
    ///
    /// - Parameters:
    ///   - command: The command.
    ///   - id: Its identity, in an open session.
    ///   - respondedBelow: The caller knows the outcomes of all its commands below this sequence.
    ///   - leadership: If given, the command is proposed only while this leadership is held.
    /// - Returns: The outcome, and an index at which the command had been applied.
    /// - Throws: `HoldfastError`, with `sessionExpired`, `overloaded`, `partMissing`, `outcomeUnknown`,
    ///   `logUnavailable`, `notLeader`, `tooLarge`, `full`, or the reason why the replica had stopped before the call.
    package func propose(
        _ command: FailoverCommand,
        as id: ProposalID,
        respondedBelow: UInt64,
        while leadership: Leadership? = nil
    ) async throws(HoldfastError) -> (outcome: FailoverOutcome, index: UInt64) {
        try await propose(
            kind: command.kind,
            payload: command.encoded(),
            as: id,
            respondedBelow: respondedBelow,
            while: leadership
        )
    }

    /// Opens a client session, within which the replicas deduplicate commands, by proposing an entry to the log.
    ///
    /// A leader's session gets its nonce from a reserved range, so that later leaders can find and end it. The payload
    /// is this member's wall clock, for the `Numbering`.
    package func openSession(ofLeader isOfLeader: Bool = false) async throws(HoldfastError) -> SessionID {
        let nonces = SessionID.leaderNonces
        let nonce = isOfLeader ? UInt64.random(in: nonces) : UInt64.random(in: 1..<nonces.lowerBound)
        let id = ProposalID(session: SessionID(index: 0, nonce: nonce), sequence: 0)
        let (outcome, index) = try await propose(
            kind: CommandEnvelope.openSession,
            payload: [UInt8](bigEndian: clock.source.wallMilliseconds),
            as: id,
            respondedBelow: 0,
            while: nil
        )
        // An entry whose time was refused has opened nothing, which the session's first command finds out.
        if outcome == .done, case .callbacks(let engine) = source { engine.firstSession.isOpen.withLock { $0 = true } }
        return SessionID(index: index, nonce: nonce)
    }

    func propose(
        kind: UInt8,
        payload: [UInt8],
        as id: ProposalID,
        respondedBelow: UInt64,
        while leadership: Leadership?
    ) async throws(HoldfastError) -> (outcome: FailoverOutcome, index: UInt64) {
        if let failure = stateMachine.failure { throw failure }
        try checkDisk()
        guard payload.count <= Self.payloadBytesMax else {
            throw HoldfastError(
                code: .tooLarge,
                message:
                    "The limit for a command is \(Self.payloadBytesMax) bytes, and this one has \(payload.count). "
                    + "Split it."
            )
        }
        guard proposals.admit(bytes: payload.count) else {
            throw HoldfastError(
                code: .overloaded,
                message:
                    "This replica has reached its limit of \(options.windowEntriesMax) proposals or "
                    + "\(options.windowBytesMax) bytes in flight. Nothing was proposed. Wait for a proposal to "
                    + "complete, and retry."
            )
        }
        defer { proposals.release(bytes: payload.count) }
        beginDatedCall()
        defer { endDatedCall() }
        let started = clock.source.elapsedMilliseconds
        try await waitUntilCaughtUp(since: started)
        let parts = Self.parts(of: payload)
        // Register for the outcome before the first attempt, because it may arrive even if the attempt seems to have
        // failed.
        let last = ProposalID(session: id.session, sequence: id.sequence, part: UInt32(parts.count - 1))
        proposals.register(last)
        defer { proposals.unregister(last) }
        // Track whether any attempt may have reached the log. If so, the failure of a later attempt does not prove that
        // the command was not executed, and must be reported as `outcomeUnknown`.
        var mayBeInLog = false
        var wait = Backoff()
        while true {
            do throws(HoldfastError) {
                return try await proposeOnce(
                    kind: kind,
                    parts: parts,
                    as: id,
                    respondedBelow: respondedBelow,
                    while: leadership,
                    since: started
                )
            } catch {
                mayBeInLog = mayBeInLog || error.code == .outcomeUnknown
                // These two errors come from the state machine's session table, not from a failed attempt to reach the
                // log. They are the command's final outcome, so throw them unchanged.
                guard error.code != .sessionExpired, error.code != .overloaded else { throw error }
                let isRetried = (error.isOutage || error.code == .partMissing) && stateMachine.failure == nil
                let left = options.proposalMilliseconds - (clock.source.elapsedMilliseconds - started)
                guard isRetried, left > 0, !Task.isCancelled else {
                    guard mayBeInLog, error.code != .outcomeUnknown else { throw error }
                    throw Self.outcomeUnknownError(id, error.message)
                }
            }
            await wait.pause(clock.source)
        }
    }

    /// The maximum size of a command across all its parts, which allows for an append of 64 MiB plus overhead.
    private static let payloadBytesMax = 80 << 20

    private static func outcomeUnknownError(_ id: ProposalID, _ why: String) -> HoldfastError {
        HoldfastError(
            code: .outcomeUnknown,
            message:
                "The command \(id) may have been executed, or may still be: \(why) To find out, propose it again "
                + "under the same identity. An append can also be retried as a new call, because writes that "
                + "carry your own identities are deduplicated."
        )
    }

    /// Splits a payload into parts that each fit in an entry.
    private static func parts(of payload: [UInt8]) -> [ArraySlice<UInt8>] {
        let most = ReplicationLimits.commandBytesMax - CommandEnvelope.overheadBytes
        guard payload.count > most else { return [payload[...]] }
        return stride(from: 0, to: payload.count, by: most).map { payload[$0..<min($0 + most, payload.count)] }
    }

    private func proposeOnce(
        kind: UInt8,
        parts: [ArraySlice<UInt8>],
        as id: ProposalID,
        respondedBelow: UInt64,
        while leadership: Leadership?,
        since started: Int64
    ) async throws(HoldfastError) -> (outcome: FailoverOutcome, index: UInt64) {
        let last = ProposalID(session: id.session, sequence: id.sequence, part: UInt32(parts.count - 1))
        var index: UInt64 = 0
        try await confirmTime(since: started)
        for (number, part) in parts.enumerated() {
            let (now, elapsed) = clock.now
            let envelope = CommandEnvelope(
                id: ProposalID(session: id.session, sequence: id.sequence, part: UInt32(number)),
                parts: UInt32(parts.count),
                respondedBelow: respondedBelow,
                now: now,
                elapsedMilliseconds: elapsed,
                kind: kind,
                payload: Array(part)
            )
            index = try await engine.propose(envelope.encoded(), as: envelope.id, while: leadership)
        }
        // If the entry has been applied but no outcome was delivered, as when it arrived inside a snapshot, read the
        // cached outcome from the session table.
        if stateMachine.applied.index >= index, !proposals.hasOutcome(of: last) {
            let stored: ProposalOutcome?
            do throws(HoldfastError) { stored = try await stateMachine.outcome(of: last, at: index) } catch {
                throw Self.outcomeUnknownError(id, "this replica cannot read the outcome (\(error.code)).")
            }
            if let stored { return (try decodeOutcome(stored, of: id), index) }
        }
        switch await proposals.wait(for: last, until: started + options.proposalMilliseconds, clock.source) {
        case .outcome(let outcome): return (try decodeOutcome(outcome, of: id), index)
        case .retry:
            throw Self.outcomeUnknownError(id, "this replica has installed a snapshot, or is waiting for disk space.")
        case .ended(let failure):
            // The command is in the log, so the other replicas will execute it. Do not reuse the failure's message,
            // which may say that nothing was changed.
            var unknown = Self.outcomeUnknownError(
                id,
                "this replica has \(failure.map { "stopped (\($0.code))" } ?? "ended")."
            )
            unknown.cause = failure?.code
            throw unknown
        case .timeout: throw Self.outcomeUnknownError(id, "this replica has not applied index \(index) in time.")
        }
    }

    private func decodeOutcome(_ outcome: ProposalOutcome, of id: ProposalID) throws(HoldfastError) -> FailoverOutcome {
        switch outcome {
        case .executed(let bytes):
            return try format("The outcome of \(id)") { () throws(FormatError) in
                try FailoverOutcome.decode(try RaftRows.Outcome(decoding: bytes.span))
            }
        case .sessionExpired:
            throw HoldfastError(
                code: .sessionExpired,
                message:
                    "The session \(id.session) has expired, or no longer stores the outcome of its command "
                    + "\(id.sequence). This attempt was not executed, but an earlier attempt may have been. "
                    + "The next call opens a new session."
            )
        case .overloaded:
            throw HoldfastError(
                code: .overloaded,
                message:
                    "The session \(id.session) has \(ReplicationLimits.sessionWindow) commands in flight, or too many "
                    + "bytes of incomplete commands are stored. The command was not executed."
            )
        case .partMissing, .staged, .skipped:
            throw HoldfastError(
                code: .partMissing,
                message:
                    "Parts of the command \(id) are missing from the log, so it was not executed. All its parts will "
                    + "be proposed again."
            )
        }
    }
}
