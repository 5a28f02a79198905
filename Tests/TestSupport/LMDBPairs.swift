package import HoldfastLMDB

/// Direct access to the data in LMDB, without the checks of a store.
package enum LMDBPairs {
    /// Opens the environment of a store, for changes that the store does not notice.
    package static func open(_ path: String, mapSizeBytes: Int = 64 << 20) throws -> Environment {
        try Environment(path: path, access: .bulk, mapSizeBytes: mapSizeBytes, databasesMax: 64, readersMax: 8)
    }

    /// The pairs of a table, in the order of their keys.
    package static func all(
        of table: Database,
        _ transaction: borrowing Transaction
    ) throws -> [(key: [UInt8], value: [UInt8])] {
        var pairs: [(key: [UInt8], value: [UInt8])] = []
        var cursor = try transaction.cursor(table)
        var isThere = try cursor.first()
        while isThere {
            let key = unsafe cursor.key.withUnsafeBytes { unsafe Array($0) }
            let value = unsafe cursor.value.withUnsafeBytes { unsafe Array($0) }
            pairs.append((key, value))
            isThere = try cursor.next()
        }
        return pairs
    }
}
