public import RegionFailover

/// A write that a region has not received yet.
///
/// ``origin``, ``incarnation`` and ``sequence`` together form the write's identity. A queue deduplicates by identity,
/// so appending the same write again is idempotent.
public struct OutstandingWrite: Sendable, Hashable {
    /// What the write does to its key.
    public enum Kind: UInt8, Sendable, Hashable, CaseIterable {
        /// Sets the key to the value.
        case put = 0
        /// Removes the key.
        case delete = 1
    }

    /// The region whose log holds the write.
    public var origin: RegionID
    /// The generation of the origin's log, which must increase whenever the log restarts its sequence numbers.
    ///
    /// Otherwise new writes reuse old identities and are treated as duplicates.
    public var incarnation: UInt64
    /// The write's sequence number in the log of its origin.
    public var sequence: UInt64
    /// The key that the write changes; at most ``keySizeMax`` bytes.
    public var key: [UInt8]
    /// What the write does to the key.
    public var kind: Kind
    /// Whether an append ends with this write although its call has more, because the call combines several appends.
    package var endsAppend = false
    /// The new value; at most ``valueSizeMax`` bytes.
    public var value: [UInt8]
    /// When the origin made the write, for receivers that resolve conflicts by time; nil if unknown.
    public var timestamp: Timestamp?
    /// Other data for receivers that resolve conflicts, such as a vector clock; empty if unused.
    ///
    /// Holdfast does not interpret it. At most ``clockSizeMax`` bytes.
    public var clock: [UInt8]

    /// The maximum size of a key: 65,535 bytes.
    public static let keySizeMax = 65_535
    /// The maximum size of a value: 16 MiB.
    public static let valueSizeMax = 16 << 20
    /// The maximum size of a clock: 65,535 bytes.
    public static let clockSizeMax = 65_535

    /// Creates a write from bytes.
    public init(
        origin: RegionID,
        incarnation: UInt64,
        sequence: UInt64,
        key: [UInt8],
        value: [UInt8],
        kind: Kind = .put,
        timestamp: Timestamp? = nil,
        clock: [UInt8] = []
    ) {
        self.origin = origin
        self.incarnation = incarnation
        self.sequence = sequence
        self.key = key
        self.kind = kind
        self.value = value
        self.timestamp = timestamp
        self.clock = clock
    }

    /// Creates a write whose key and value are text, stored as UTF-8.
    public init(
        origin: RegionID,
        incarnation: UInt64,
        sequence: UInt64,
        key: String,
        value: String,
        kind: Kind = .put,
        timestamp: Timestamp? = nil,
        clock: [UInt8] = []
    ) {
        self.init(
            origin: origin,
            incarnation: incarnation,
            sequence: sequence,
            key: Array(key.utf8),
            value: Array(value.utf8),
            kind: kind,
            timestamp: timestamp,
            clock: clock
        )
    }

    /// The identity of the write.
    public var identity: WriteIdentity {
        WriteIdentity(origin: origin, incarnation: incarnation, sequence: sequence)
    }

    /// The total size of the key, value and clock in bytes, which is the size that limits and counters use.
    @inlinable public var rawBytes: Int { key.count + value.count + clock.count }

    /// The key as text; invalid UTF-8 becomes U+FFFD.
    public var keyText: String { String(decoding: key, as: UTF8.self) }
    /// The value as text; invalid UTF-8 becomes U+FFFD.
    public var valueText: String { String(decoding: value, as: UTF8.self) }
}

extension OutstandingWrite {
    /// The parts that two writes with the same identity must have in common.
    package enum Part: String, Sendable { case kind, key, value }

    /// Which of kind, key and value differ from `write`; timestamp and clock are ignored, as a retry may change them.
    package func differences(from write: OutstandingWrite) -> [Part] {
        var parts: [Part] = []
        if kind != write.kind { parts.append(.kind) }
        if key != write.key { parts.append(.key) }
        if value != write.value { parts.append(.value) }
        return parts
    }

    /// See ``SeenRow/fingerprint(_:key:value:)``.
    package var fingerprint: UInt32 { SeenRow.fingerprint(kind, key: key.span, value: value.span) }
}

/// The identity of a write: the log that numbered it, the log's incarnation, and the number.
public struct WriteIdentity: Sendable, Hashable {
    /// The region whose log holds the write.
    public var origin: RegionID
    /// The generation of the origin's log, which increases whenever the log restarts its sequence numbers.
    public var incarnation: UInt64
    /// The write's sequence number within that incarnation of the origin's log.
    public var sequence: UInt64

    /// Creates an identity.
    public init(origin: RegionID, incarnation: UInt64, sequence: UInt64) {
        self.origin = origin
        self.incarnation = incarnation
        self.sequence = sequence
    }
}

/// A write in a queue.
public struct QueueEntry: Sendable, Hashable {
    /// The entry's position in its queue; positions are assigned consecutively from 1 and are never reused.
    public var position: UInt64
    /// When the entry was appended to the queue, on the controller's clock.
    public var enqueuedAt: Timestamp
    /// The write itself.
    public var write: OutstandingWrite
    /// Whether the next entry of the queue belongs to the same append.
    package var continues = false

    /// Creates an entry.
    public init(position: UInt64, enqueuedAt: Timestamp, write: OutstandingWrite) {
        self.position = position
        self.enqueuedAt = enqueuedAt
        self.write = write
    }

    /// Whether both have the same write at the same position and time.
    public static func == (lhs: Self, rhs: Self) -> Bool {
        lhs.position == rhs.position && lhs.enqueuedAt == rhs.enqueuedAt && lhs.write == rhs.write
    }

    /// Hashes the parts that `==` compares.
    public func hash(into hasher: inout Hasher) {
        hasher.combine(position)
        hasher.combine(enqueuedAt)
        hasher.combine(write)
    }
}
