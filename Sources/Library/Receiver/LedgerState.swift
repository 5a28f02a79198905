internal import HoldfastLMDB
internal import ReplayFormat
public import ReplayStore

/// The receiver's key-value state in an ``AppliedLedger``.
///
/// Its changes commit atomically with the identities of the applied writes. It is valid only inside the closure that
/// receives it. Every value has a checksum, which each read verifies.
public struct LedgerState: ~Copyable {
    /// The maximum size of a key, in bytes: 511; the minimum is 1.
    public static let keySizeMax = Environment.keySizeMax
    /// The maximum size of a value, in bytes: 16 MiB.
    public static let valueSizeMax = 16 << 20
    /// The maximum size of all keys and values that one transaction sets, in bytes: 64 MiB.
    public static let transactionBytesMax = 64 << 20

    var lmdb: Transaction
    private let table: Database
    /// The number of key-value pairs that this transaction has set or removed.
    private(set) var changeCount = 0
    /// The total size of the keys and values that this transaction has set, in bytes.
    private(set) var bytesWritten = 0
    /// The first LMDB error in this transaction; if set, the transaction must not commit, even if the receiver's
    /// closure has ignored the error.
    private(set) var failure: HoldfastError?

    init(_ lmdb: consuming Transaction, _ table: Database) {
        self.lmdb = lmdb
        self.table = table
    }

    // MARK: Reading

    /// The value of a key; nil when there is none.
    ///
    /// - Parameter key: Any bytes; one that is empty or longer than ``keySizeMax`` has no value.
    /// - Returns: The value as it was set, in this transaction or an earlier one.
    /// - Throws: ``HoldfastError`` with `damaged` when the stored value is damaged, or `ioFailed`.
    public func value(for key: [UInt8]) throws(HoldfastError) -> [UInt8]? {
        guard !key.isEmpty, key.count <= Self.keySizeMax else { return nil }
        guard let stored = try engine({ () throws(LMDBError) in try lmdb.value(of: key, in: table) }) else {
            return nil
        }
        return try Self.verifiedValue(key: key, stored: stored.span)
    }

    /// The value of a key, both as text in UTF-8; nil when there is none.
    ///
    /// The limits and errors are those of the overload for bytes. Bytes of the value that are not valid UTF-8 become
    /// U+FFFD.
    public func value(for key: String) throws(HoldfastError) -> String? {
        try value(for: Array(key.utf8)).map { String(decoding: $0, as: UTF8.self) }
    }

    /// Calls `body` with each key and value, starting at `key`, in the byte order of the keys.
    ///
    /// - Parameters:
    ///   - key: The key to start with, which need not exist; empty for all.
    ///   - body: Gets a key and its value, and returns whether to continue.
    /// - Throws: ``HoldfastError`` as ``value(for:)-([UInt8])`` does, or what `body` throws.
    public func scan(
        from key: [UInt8] = [],
        _ body: (_ key: [UInt8], _ value: [UInt8]) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        let start = Array(key.prefix(Self.keySizeMax))
        try lmdb.scan(table, from: start) { (found, value) throws(HoldfastError) in
            // An overlong start key was truncated, so the first keys found can sort before it.
            if found.lexicographicallyPrecedes(key) { return true }
            return try body(found, try Self.verifiedValue(key: found, stored: value))
        }
    }

    private static func verifiedValue(key: [UInt8], stored: Span<UInt8>) throws(HoldfastError) -> [UInt8] {
        try decodingLedger("A value in the state") { () throws(FormatError) in
            try Row.open(stored, key: key, in: LedgerTable.state)
        }
    }

    // MARK: Changing

    /// Sets the value of a key.
    ///
    /// - Parameters:
    ///   - value: At most ``valueSizeMax`` bytes.
    ///   - key: 1 to ``keySizeMax`` bytes.
    /// - Throws: ``HoldfastError`` with `tooLarge`, in which case nothing is set and `field` names the limit; or with
    ///   `full` or `ioFailed`, which abort the whole transaction.
    public mutating func set(_ value: [UInt8], for key: [UInt8]) throws(HoldfastError) {
        guard !key.isEmpty, key.count <= Self.keySizeMax else {
            throw .tooLarge(
                "A key is 1 to \(Self.keySizeMax) bytes; this one has \(key.count).",
                index: nil,
                limit: "keySizeMax"
            )
        }
        guard value.count <= Self.valueSizeMax else {
            throw .tooLarge(
                "A value is at most \(Self.valueSizeMax) bytes; this one has \(value.count).",
                index: nil,
                limit: "valueSizeMax"
            )
        }
        guard bytesWritten + key.count + value.count <= Self.transactionBytesMax else {
            throw .tooLarge(
                "A transaction sets at most \(Self.transactionBytesMax) bytes. Apply fewer writes in each call.",
                index: nil,
                limit: "transactionBytesMax"
            )
        }
        bytesWritten += key.count + value.count
        try put(Row.seal(value, key: key, in: LedgerTable.state), for: key, in: table)
    }

    /// Sets the value of a key, both as text in UTF-8, with the same limits and errors as the overload for bytes.
    public mutating func set(_ value: String, for key: String) throws(HoldfastError) {
        try set(Array(value.utf8), for: Array(key.utf8))
    }

    /// Sets a key to `Data` or another sequence of bytes, with the same limits and errors as for an array.
    @_disfavoredOverload  // So that an application's own overload for `Data` stays unambiguous.
    public mutating func set(_ value: some Sequence<UInt8>, for key: [UInt8]) throws(HoldfastError) {
        try set(Array(value), for: key)
    }

    /// Sets a key, given as text, to `Data` or another sequence of bytes, with the same limits and errors.
    ///
    /// To read the value back as bytes, pass the key as `Array(key.utf8)`.
    @_disfavoredOverload  // So that an application's own overload for `Data` stays unambiguous.
    public mutating func set(_ value: some Sequence<UInt8>, for key: String) throws(HoldfastError) {
        try set(Array(value), for: Array(key.utf8))
    }

    /// Removes a key and its value.
    ///
    /// - Parameter key: The key.
    /// - Returns: Whether it had a value.
    /// - Throws: ``HoldfastError`` with `full` or `ioFailed`, which abort the whole transaction.
    @discardableResult
    public mutating func remove(_ key: [UInt8]) throws(HoldfastError) -> Bool {
        guard !key.isEmpty, key.count <= Self.keySizeMax else { return false }
        return try delete(key, in: table)
    }

    /// Removes a key, given as text in UTF-8, and its value, with the same result and errors as the overload for bytes.
    @discardableResult
    public mutating func remove(_ key: String) throws(HoldfastError) -> Bool { try remove(Array(key.utf8)) }

    /// Stores a value that already has its checksum, in any table of the ledger.
    mutating func put(_ value: [UInt8], for key: [UInt8], in table: Database) throws(HoldfastError) {
        do throws(LMDBError) {
            try lmdb.put(key, value.span, in: table)
            changeCount += 1
        } catch {
            throw recordFailure(error)
        }
    }

    /// Removes a pair from any table of the ledger.
    @discardableResult
    mutating func delete(_ key: [UInt8], in table: Database) throws(HoldfastError) -> Bool {
        do throws(LMDBError) {
            let isRemoved = try lmdb.delete(key, in: table)
            if isRemoved { changeCount += 1 }
            return isRemoved
        } catch {
            throw recordFailure(error)
        }
    }

    private mutating func recordFailure(_ error: LMDBError) -> HoldfastError {
        let mapped = HoldfastError(error)
        failure = failure ?? mapped
        return mapped
    }

    consuming func commit() throws(LMDBError) { try lmdb.commit() }
}
