package import HoldfastTesting
package import RaftApply
internal import RegionFailover

/// Makes log entries for a state machine, with sessions, sequence numbers, times, and gaps between the indices.
package struct ConformanceLog {
    private(set) var entries: [LogEntry] = []
    private var taken = 0
    var now = Timestamp(milliseconds: 1_800_000_000_000)
    private var nextIndex: UInt64 = 3
    private var nextNonce: UInt64 = 1
    private var nextSequence: [SessionID: UInt64] = [:]
    private(set) var session = SessionID(index: 0, nonce: 0)

    /// Creates a log that opens a session and adds the machine's set-up commands.
    package init(_ commands: some ConformanceCommands) {
        session = open()
        for command in commands.setUp { add(command) }
    }

    /// Creates a log that opens a session, and then has the set-up commands and `steps` copies of the `step` command.
    init(_ commands: some ConformanceCommands, steps: Int) {
        self.init(commands)
        for _ in 0..<steps { add(commands.step) }
    }

    /// Returns the entries that were added since the previous call, and retains only the newest 200 entries.
    package mutating func takeNewEntries() -> [LogEntry] {
        let new = Array(entries[taken...])
        // Keep some entries, so that `addRandom` can repeat them.
        entries = entries.suffix(200)
        taken = entries.count
        return new
    }

    var last: LogEntry { entries[entries.count - 1] }

    /// Adds an entry, sometimes after a gap in the indices.
    @discardableResult
    mutating func add(_ envelope: CommandEnvelope) -> LogEntry {
        let entry = LogEntry(index: nextIndex, term: 1, command: envelope.encoded())
        nextIndex += nextIndex % 3 == 0 ? 2 : 1
        entries.append(entry)
        return entry
    }

    /// Adds an entry that opens a new client session, and returns the ID of that session.
    mutating func open() -> SessionID {
        let nonce = nextNonce
        nextNonce += 1
        let id = ProposalID(session: SessionID(index: 0, nonce: nonce), sequence: 0)
        let entry = add(
            CommandEnvelope(id: id, respondedBelow: 0, now: now, kind: CommandEnvelope.openSession, payload: [])
        )
        return SessionID(index: entry.index, nonce: nonce)
    }

    /// Adds a command with the next sequence number of `session`, which defaults to the session opened by `init`.
    @discardableResult
    mutating func add(
        _ command: ConformanceCommand,
        _ session: SessionID? = nil,
        respondedBelow: UInt64? = nil
    ) -> LogEntry {
        let session = session ?? self.session
        let sequence = nextSequence[session, default: 1]
        nextSequence[session] = sequence + 1
        return add(command, session, sequence, respondedBelow: respondedBelow ?? (sequence > 8 ? sequence - 8 : 1))
    }

    /// Adds a command with a given sequence number.
    @discardableResult
    mutating func add(
        _ command: ConformanceCommand,
        _ session: SessionID,
        _ sequence: UInt64,
        respondedBelow: UInt64 = 1
    ) -> LogEntry {
        now = now.advanced(by: 7)
        let id = ProposalID(session: session, sequence: sequence)
        return add(
            CommandEnvelope(
                id: id,
                respondedBelow: respondedBelow,
                now: now,
                elapsedMilliseconds: 7,
                kind: command.kind,
                payload: command.payload
            )
        )
    }

    /// Adds an entry that makes the machine store the digest of the state before it.
    @discardableResult
    package mutating func addDigest() -> LogEntry {
        add(ConformanceCommand(kind: CommandEnvelope.checkDigest, payload: []))
    }

    /// Splits a command into `count` envelopes, in order.
    func parts(_ command: ConformanceCommand, _ session: SessionID, _ sequence: UInt64, count: Int) -> [CommandEnvelope]
    {
        let size = (command.payload.count + count - 1) / count
        return (0..<count).map { part in
            let start = min(part * size, command.payload.count)
            return CommandEnvelope(
                id: ProposalID(session: session, sequence: sequence, part: UInt32(part)),
                parts: UInt32(count),
                respondedBelow: 1,
                now: now,
                kind: command.kind,
                payload: Array(command.payload[start..<min(start + size, command.payload.count)])
            )
        }
    }

    /// Adds random commands of several sessions; some are repeated, and some arrive in the wrong order.
    package mutating func addRandom(_ commands: some ConformanceCommands, _ count: Int, _ random: inout SplitMix64) {
        var sessions = [session, open(), open()]
        for _ in 0..<count {
            let session = sessions[Int.random(in: 0..<sessions.count, using: &random)]
            switch Int.random(in: 0..<20, using: &random) {
            case 0: sessions.append(open())
            case 1:
                // An earlier command arrives again.
                let earlier = entries[Int.random(in: 0..<entries.count, using: &random)]
                if let envelope = try? CommandEnvelope(decoding: earlier.command) { add(envelope) }
            case 2: addDigest()
            case 3:
                // Two commands of one session arrive in the wrong order.
                let sequence = nextSequence[session, default: 1]
                nextSequence[session] = sequence + 2
                for sequence in [sequence + 1, sequence] {
                    add(commands.any(&random), session, sequence, respondedBelow: max(sequence, 9) - 8)
                }
            default: add(commands.any(&random), session)
            }
        }
    }
}
