public import RegionFailover

// These overloads are disfavoured, so that an application's own overloads for `Data` stay unambiguous.

extension NewWrite {
    /// Sets a key to a value, both given as `Data` or another sequence of bytes.
    @_disfavoredOverload
    public static func put(_ key: some Sequence<UInt8>, _ value: some Sequence<UInt8>) -> Self {
        Self(key: Array(key), kind: .put, value: Array(value))
    }

    /// Sets a key, given as text, to `Data` or another sequence of bytes.
    @_disfavoredOverload
    public static func put(_ key: String, _ value: some Sequence<UInt8>) -> Self { put(key.utf8, value) }

    /// Removes a key, given as `Data` or another sequence of bytes.
    @_disfavoredOverload
    public static func delete(_ key: some Sequence<UInt8>) -> Self { Self(key: Array(key), kind: .delete, value: []) }
}

extension OutstandingWrite {
    /// Creates a write whose key and value are `Data` or other sequences of bytes.
    @_disfavoredOverload
    public init(
        origin: RegionID,
        incarnation: UInt64,
        sequence: UInt64,
        key: some Sequence<UInt8>,
        value: some Sequence<UInt8>,
        kind: Kind = .put,
        timestamp: Timestamp? = nil,
        clock: [UInt8] = []
    ) {
        self.init(
            origin: origin,
            incarnation: incarnation,
            sequence: sequence,
            key: Array(key),
            value: Array(value),
            kind: kind,
            timestamp: timestamp,
            clock: clock
        )
    }

    /// Creates a write whose key is text, and whose value is `Data` or another sequence of bytes.
    @_disfavoredOverload
    public init(
        origin: RegionID,
        incarnation: UInt64,
        sequence: UInt64,
        key: String,
        value: some Sequence<UInt8>,
        kind: Kind = .put,
        timestamp: Timestamp? = nil,
        clock: [UInt8] = []
    ) {
        self.init(
            origin: origin,
            incarnation: incarnation,
            sequence: sequence,
            key: Array(key.utf8),
            value: Array(value),
            kind: kind,
            timestamp: timestamp,
            clock: clock
        )
    }
}
