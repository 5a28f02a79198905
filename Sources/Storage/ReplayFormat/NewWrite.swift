public import RegionFailover

/// A write without an identity, to which the store assigns one when it is queued.
///
/// Use this type if you have no log that numbers your writes. Because each append assigns new identities, retrying an
/// append whose outcome is unknown can queue the write twice. Use ``OutstandingWrite`` for idempotent appends.
public struct NewWrite: Sendable, Hashable {
    /// The key that the write changes; at most ``OutstandingWrite/keySizeMax`` bytes.
    public var key: [UInt8]
    /// What the write does to the key.
    public var kind: OutstandingWrite.Kind
    /// See ``OutstandingWrite/endsAppend``.
    package var endsAppend = false
    /// The new value; at most ``OutstandingWrite/valueSizeMax`` bytes.
    public var value: [UInt8]
    /// When the write was made, for receivers that resolve conflicts by time; nil if unknown.
    public var timestamp: Timestamp?
    /// Opaque data for conflict resolution, such as a vector clock; at most ``OutstandingWrite/clockSizeMax`` bytes.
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

    /// The total size of the key, value and clock in bytes, which is the size that limits and counters use.
    package var rawBytes: Int { key.count + value.count + clock.count }
}

extension WriteIdentity {
    /// The size of the range of sequence numbers per millisecond, when the store derives them from the time.
    package static let sequencesPerMillisecond: UInt64 = 1024

    /// The first sequence for writes that are numbered at `now`, which exceeds all those assigned earlier.
    ///
    /// It stays below 2^53 until the year 2248, so programs that parse numbers as floating point do not round it.
    package static func firstSequence(at now: Timestamp) -> UInt64 {
        min(UInt64(clamping: now.milliseconds), 1 << 43 - 1) * sequencesPerMillisecond
    }
}

extension NewWrite {
    /// Assigns identities to `writes`: the first gets `first`, and each further one gets the next sequence number.
    package static func numbered(_ writes: [Self], from first: WriteIdentity) -> [OutstandingWrite] {
        writes.indices.map { index in
            var identity = first
            identity.sequence += UInt64(index)
            return writes[index].numbered(identity)
        }
    }

    package func numbered(_ identity: WriteIdentity) -> OutstandingWrite {
        var numbered = OutstandingWrite(
            origin: identity.origin,
            incarnation: identity.incarnation,
            sequence: identity.sequence,
            key: key,
            value: value,
            kind: kind,
            timestamp: timestamp,
            clock: clock
        )
        numbered.endsAppend = endsAppend
        return numbered
    }
}
