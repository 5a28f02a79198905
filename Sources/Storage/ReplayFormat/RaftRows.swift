package import HoldfastBytes
package import RegionFailover

/// The rows of the table `raft`: the last entry that a replica has applied, and the sessions of its clients.
package enum RaftRows {
    /// The key of ``Applied``.
    package static let appliedKey: [UInt8] = [UInt8(ascii: "a")]
    private static let sessionPrefix = UInt8(ascii: "s")
    private static let outcomePrefix = UInt8(ascii: "o")
    private static let partPrefix = UInt8(ascii: "c")
    private static let digestPrefix = UInt8(ascii: "d")

    /// The replica's progress: the last log entry that it has applied, and the state that goes with that entry.
    package struct Applied: Sendable, Hashable {
        package var index: UInt64 = 0
        package var term: UInt64 = 0
        /// The XXH3-128 hash of the last applied command, to detect a log that has a different command at this index.
        package var command = Hash128.zero
        /// The time of the replicated state machine: the latest timestamp of any applied command.
        package var time = Timestamp(milliseconds: 0)
        /// Whether any command has set the time.
        package var hasTime = false
        /// The version of the rules for the execution of commands.
        package var version: UInt32 = 1
        /// An order-independent checksum of the rows of sessions, outcomes and command parts.
        ///
        /// It is the sum of the rows' hashes, modulo 2^128.
        package var sum = Hash128.zero
        /// The total size in bytes of the stored parts of multi-part commands that have not arrived completely.
        package var stagedBytes: UInt64 = 0
        /// How identities are assigned; nil before command version 10, and from a restore until the next command.
        package var numbering: Numbering?

        package init() {}

        /// The row of a state that a restore or a rollback has made, which belongs to no entry of its log.
        ///
        /// Its index is 1, because a replica with index 0 counts as empty.
        package static func restored(at time: Timestamp?, version: UInt32) -> Self {
            var applied = Self()
            applied.index = restoredIndex
            applied.version = version
            applied.time = time ?? applied.time
            applied.hasTime = time != nil
            return applied
        }

        package static let restoredIndex: UInt64 = 1

        /// Whether the state was restored, and no command has been applied since.
        package var isRestored: Bool { index == Self.restoredIndex && command == .zero }
        /// The index of the last command that was applied from this log; 0 if there is none.
        package var lastCommandIndex: UInt64 { isRestored ? 0 : index }

        /// The row's fields.
        package func encoded() -> [UInt8] {
            var bytes: [UInt8] = []
            bytes.append(bigEndian: index)
            bytes.append(bigEndian: term)
            bytes.append(bigEndian: command.high)
            bytes.append(bigEndian: command.low)
            bytes.append(bigEndian: time.milliseconds)
            bytes.append(hasTime ? 1 : 0)
            bytes.append(bigEndian: version)
            bytes.append(bigEndian: sum.high)
            bytes.append(bigEndian: sum.low)
            bytes.append(bigEndian: stagedBytes)
            if let numbering { bytes += numbering.encoded() }
            return bytes
        }

        /// Decodes the fields that ``encoded()`` has written.
        package init(decoding fields: Span<UInt8>) throws(FormatError) {
            var reader = ByteReader(fields)
            index = try reader.number(UInt64.self, "applied index")
            term = try reader.number(UInt64.self, "applied term")
            command = try reader.hash("command")
            time = Timestamp(milliseconds: try reader.signed("log time"))
            hasTime = try reader.flag("has time")
            version = try reader.number(UInt32.self, "version")
            sum = try reader.hash("sum")
            stagedBytes = try reader.number(UInt64.self, "staged bytes")
            if reader.remaining > 0 { numbering = try Numbering(&reader) }
            try reader.end("the applied row")
        }
    }

    /// One client's session.
    package struct Session: Sendable, Hashable {
        /// The client has received the outcome of every command below this sequence.
        package var respondedBelow: UInt64
        /// The log index of the session's last command, or of the command that opened it.
        package var lastIndex: UInt64

        package init(respondedBelow: UInt64, lastIndex: UInt64) {
            self.respondedBelow = respondedBelow
            self.lastIndex = lastIndex
        }

        /// The row's fields.
        package func encoded() -> [UInt8] {
            var bytes: [UInt8] = []
            bytes.append(bigEndian: respondedBelow)
            bytes.append(bigEndian: lastIndex)
            return bytes
        }

        /// Decodes the fields that ``encoded()`` has written.
        package init(decoding fields: Span<UInt8>) throws(FormatError) {
            var reader = ByteReader(fields)
            respondedBelow = try reader.number(UInt64.self, "responded below")
            lastIndex = try reader.number(UInt64.self, "last index")
            try reader.end("a session")
        }
    }

    /// The 16 bytes of a session's identity, in keys.
    package typealias SessionBytes = (high: UInt64, low: UInt64)

    package static func sessionKey(_ session: SessionBytes) -> [UInt8] { key(sessionPrefix, session) }

    package static func outcomeKey(_ session: SessionBytes, _ sequence: UInt64) -> [UInt8] {
        var key = key(outcomePrefix, session)
        key.append(bigEndian: sequence)
        return key
    }

    package static func partKey(_ session: SessionBytes, _ sequence: UInt64, _ part: UInt32) -> [UInt8] {
        var key = key(partPrefix, session)
        key.append(bigEndian: sequence)
        key.append(bigEndian: part)
        return key
    }

    package static func digestKey(_ index: UInt64) -> [UInt8] { [digestPrefix] + [UInt8](bigEndian: index) }

    private static func key(_ prefix: UInt8, _ session: SessionBytes) -> [UInt8] {
        var key = [prefix]
        key.append(bigEndian: session.high)
        key.append(bigEndian: session.low)
        return key
    }

    /// A decoded key of the table `raft`, which says what kind of row it belongs to.
    package enum Subject: Sendable {
        case applied
        case session(SessionBytes)
        case outcome(SessionBytes, UInt64)
        case part(SessionBytes, UInt64, UInt32)
        case digest(UInt64)
    }

    package static func decodeKey(_ key: [UInt8]) throws(FormatError) -> Subject {
        var reader = ByteReader(key.span)
        let prefix = try reader.byte("kind")
        func session(_ reader: inout ByteReader) throws(FormatError) -> SessionBytes {
            (try reader.number(UInt64.self, "session"), try reader.number(UInt64.self, "session"))
        }
        let subject: Subject
        switch prefix {
        case appliedKey[0]: subject = .applied
        case sessionPrefix: subject = .session(try session(&reader))
        case outcomePrefix: subject = .outcome(try session(&reader), try reader.number(UInt64.self, "sequence"))
        case partPrefix:
            let session = try session(&reader)
            let sequence = try reader.number(UInt64.self, "sequence")
            subject = .part(session, sequence, try reader.number(UInt32.self, "part"))
        case digestPrefix: subject = .digest(try reader.number(UInt64.self, "index"))
        default: throw FormatError("a key of the table 'raft' begins with \(prefix)")
        }
        try reader.end("a key of the table 'raft'")
        return subject
    }

    /// The fields of a row that must be equal on all replicas.
    ///
    /// The message of an outcome is left out, because it can differ between versions.
    package static func replicatedFields(_ key: [UInt8], _ fields: [UInt8]) -> [UInt8] {
        guard key.first == outcomePrefix, let outcome = try? Outcome(decoding: fields.span) else { return fields }
        return outcome.agreed
    }

    /// The hash of a row that holds a session, an outcome or a part of a command; ``Applied/sum`` adds these up.
    package static func hash(_ key: [UInt8], _ fields: [UInt8]) -> Hash128 {
        var bytes: [UInt8] = []
        bytes.append(bigEndian: UInt16(key.count))
        bytes.append(contentsOf: key)
        bytes.append(contentsOf: replicatedFields(key, fields))
        return XXH3.hash128(bytes.span)
    }

    /// The outcome of a command.
    package struct Outcome: Sendable, Hashable {
        /// The encoded outcome, which is equal on every replica.
        package var agreed: [UInt8]
        /// The human-readable message of the outcome, which may differ between replicas of different versions.
        package var message: String

        package init(agreed: [UInt8], message: String = "") {
            self.agreed = agreed
            self.message = message
        }

        /// The row's fields.
        package func encoded() -> [UInt8] {
            var bytes: [UInt8] = []
            bytes.append(bigEndian: UInt32(agreed.count))
            bytes.append(contentsOf: agreed)
            bytes.append(contentsOf: message.utf8)
            return bytes
        }

        /// Decodes the fields that ``encoded()`` has written.
        package init(decoding fields: Span<UInt8>) throws(FormatError) {
            var reader = ByteReader(fields)
            let count = Int(try reader.number(UInt32.self, "outcome length"))
            agreed = try reader.array(count, "outcome")
            message = String(decoding: try reader.array(reader.remaining, "message"), as: UTF8.self)
        }
    }
}

extension Hash128 {
    /// The sum modulo 2^128.
    package static func &+ (lhs: Self, rhs: Self) -> Self {
        let (low, carry) = lhs.low.addingReportingOverflow(rhs.low)
        return Self(high: lhs.high &+ rhs.high &+ (carry ? 1 : 0), low: low)
    }

    /// The difference modulo 2^128.
    package static func &- (lhs: Self, rhs: Self) -> Self {
        let (low, borrow) = lhs.low.subtractingReportingOverflow(rhs.low)
        return Self(high: lhs.high &- rhs.high &- (borrow ? 1 : 0), low: low)
    }
}
