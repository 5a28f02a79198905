private import ReplayFormat

/// One entry of a replicated log: a command and its index.
public struct LogEntry: Sendable, Hashable {
    /// The position in the log; indices increase, but have gaps where the engine has records that are not commands.
    public var index: UInt64
    /// The term in which the entry was committed; 0 if the engine does not provide it.
    ///
    /// The term is stored with the applied index. It affects no decision and no digest.
    public var term: UInt64
    /// The bytes of the command, as they were proposed.
    public var command: [UInt8]

    /// Creates an entry.
    public init(index: UInt64, term: UInt64 = 0, command: [UInt8]) {
        self.index = index
        self.term = term
        self.command = command
    }
}

/// The index and term of the last log entry that a store has applied.
public struct AppliedPosition: Sendable, Hashable {
    /// The index of the entry; 0 if nothing has been applied.
    public var index: UInt64
    /// The term of the entry; 0 if the engine does not provide it.
    public var term: UInt64

    /// Creates a position.
    public init(index: UInt64, term: UInt64 = 0) {
        self.index = index
        self.term = term
    }

    /// The position before the first entry.
    public static var zero: Self { Self(index: 0) }
}

/// Identifies a client session, within which commands are numbered for deduplication.
///
/// A session is opened by a log entry, and the index of that entry is part of its identity. An evicted session can
/// therefore never be recreated, however late a duplicate of one of its commands arrives.
public struct SessionID: Sendable, Hashable, Comparable, CustomStringConvertible {
    /// The index of the log entry that opened the session; 0 in the proposal that opens a session.
    public var index: UInt64
    /// A random number by which the client recognises its own session.
    public var nonce: UInt64

    /// Creates an identity.
    public init(index: UInt64, nonce: UInt64) {
        self.index = index
        self.nonce = nonce
    }

    /// The index followed by the nonce, as 32 hexadecimal digits.
    public var description: String { hexadecimal(index) + hexadecimal(nonce) }

    /// Parses the 32 hexadecimal digits of ``description``; nil if the text has another form.
    public init?(_ text: String) {
        guard text.utf8.count == 32, let index = UInt64(text.prefix(16), radix: 16),
            let nonce = UInt64(text.suffix(16), radix: 16)
        else { return nil }
        self.init(index: index, nonce: nonce)
    }

    /// Compares the index, then the nonce, which is also the order of the encoded bytes.
    public static func < (lhs: Self, rhs: Self) -> Bool { (lhs.index, lhs.nonce) < (rhs.index, rhs.nonce) }
}

/// Identifies one command, so that replicas can deduplicate its retries.
///
/// Replicas execute the first copy of a command in the log, and cache its outcome under the session and sequence
/// number. A retry must use the same identity. It then gets the cached outcome, or `sessionExpired` if that has been
/// deleted, and is never executed a second time.
public struct ProposalID: Sendable, Hashable, CustomStringConvertible {
    /// The session of the command.
    public var session: SessionID
    /// The command's number in the session, from 1; 0 for the command that opens the session.
    public var sequence: UInt64
    /// The number of the part, from 0; a command that is larger than an entry is split into parts.
    public var part: UInt32

    /// Creates an identity.
    public init(session: SessionID, sequence: UInt64, part: UInt32 = 0) {
        self.session = session
        self.sequence = sequence
        self.part = part
    }

    /// Session, sequence and part, with slashes between.
    public var description: String { "\(session)/\(sequence)/\(part)" }
}
