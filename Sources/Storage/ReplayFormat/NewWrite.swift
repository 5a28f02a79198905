public import RegionFailover

/// A write without an identity: the store numbers it when it queues it.
///
/// Use it if you have no log that numbers your writes.
public struct NewWrite: Sendable, Hashable {
    /// The key that the write changes; at most ``OutstandingWrite/keySizeMax`` bytes.
    public var key: [UInt8]
    /// What the write does to the key.
    public var kind: OutstandingWrite.Kind
    /// The new value; at most ``OutstandingWrite/valueSizeMax`` bytes.
    public var value: [UInt8]
    /// When the write was made, for receivers that resolve conflicts by time; nil if unknown.
    public var timestamp: Timestamp?
    /// Other data for receivers that resolve conflicts; at most ``OutstandingWrite/clockSizeMax`` bytes.
    public var clock: [UInt8]

    package init(
        key: [UInt8],
        kind: OutstandingWrite.Kind,
        value: [UInt8],
        timestamp: Timestamp? = nil,
        clock: [UInt8] = []
    ) {
        (self.key, self.kind, self.value) = (key, kind, value)
        (self.timestamp, self.clock) = (timestamp, clock)
    }

    /// Sets a key to a value, both given as bytes.
    public static func put(_ key: [UInt8], _ value: [UInt8]) -> Self { Self(key: key, kind: .put, value: value) }
    /// Sets a key to a value, both given as text.
    public static func put(_ key: String, _ value: String) -> Self { put(Array(key.utf8), Array(value.utf8)) }
    /// Removes a key, given as bytes.
    public static func delete(_ key: [UInt8]) -> Self { Self(key: key, kind: .delete, value: []) }
    /// Removes a key, given as text.
    public static func delete(_ key: String) -> Self { delete(Array(key.utf8)) }

    /// The raw bytes of the write, as limits and counters use them: key, value and clock.
    package var rawBytes: Int { key.count + value.count + clock.count }
}

extension WriteIdentity {
    /// How far apart the sequences begin that are given in two successive milliseconds.
    package static let sequencesPerMillisecond: UInt64 = 1024

    /// The first sequence for new writes at a time, above all that were given before that time.
    ///
    /// It stays below 2^53 until the year 2248: programs that keep numbers as floating point round greater ones.
    package static func firstSequence(at now: Timestamp) -> UInt64 {
        min(UInt64(clamping: now.milliseconds), 1 << 43 - 1) * sequencesPerMillisecond
    }
}

extension NewWrite {
    /// The writes of one call with identities that follow each other, beginning with `first`.
    package static func numbered(_ writes: [Self], from first: WriteIdentity) -> [OutstandingWrite] {
        writes.enumerated().map { index, write in
            OutstandingWrite(
                origin: first.origin,
                incarnation: first.incarnation,
                sequence: first.sequence + UInt64(index),
                key: write.key,
                value: write.value,
                kind: write.kind,
                timestamp: write.timestamp,
                clock: write.clock
            )
        }
    }
}
