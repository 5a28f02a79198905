private import HoldfastBytes
package import HoldfastLMDB
package import ReplayFormat

/// The rows of the data file as one LMDB transaction sees them.
final class TransactionRows {
    private var lmdb: Transaction
    private(set) var databases: [Table: Database]

    init(lmdb: consuming Transaction, databases: [Table: Database]) {
        self.lmdb = lmdb
        self.databases = databases
    }

    /// The number of the commit that is read.
    var number: UInt64 { lmdb.number }

    /// Advances the read transaction to the newest commit, and replaces the table handles with `databases`.
    func renew(_ databases: [Table: Database]) throws(LMDBError) {
        try lmdb.renew()
        self.databases = databases
    }

    /// Ends the transaction, so that its environment can be reopened; nothing may be read before the restart.
    func end() {
        lmdb.abort()
        databases = [:]
    }

    func restart(with lmdb: consuming Transaction, databases: [Table: Database]) {
        self.lmdb = lmdb
        self.databases = databases
    }

    /// Returns whether `table` has a pair with `key`.
    ///
    /// - Throws: `MDB_CORRUPTED` if the pair's value refers to pages of other data, so that it cannot be replaced or
    ///   removed.
    func hasVerifiedPair(_ key: [UInt8], in table: Table) throws(LMDBError) -> Bool {
        guard let database = databases[table] else { return false }
        return try lmdb.hasVerifiedPair(key, in: database)
    }

    /// Throws if the table's first pair after those with the keys `front` is damaged so that it cannot be deleted.
    func verifyPair(behind front: [[UInt8]], in table: Table) throws(LMDBError) {
        guard let database = databases[table] else { return }
        try lmdb.verifyPair(behind: front, in: database)
    }

    /// Throws if the table cannot be emptied because one of its values refers to pages of other data.
    func verifyPairs(of table: Table) throws(LMDBError) {
        if let database = databases[table] { try lmdb.hasExactRuns(database) }
    }

    /// The last key of a table; nil where it is empty.
    func lastKey(in table: Table) throws(LMDBError) -> [UInt8]? {
        guard let database = databases[table] else { return nil }
        return try lmdb.lastKey(in: database)
    }

    /// Whether a table has values that are stored in overflow pages.
    func hasLargeValues(_ table: Table) throws(LMDBError) -> Bool {
        guard let database = databases[table] else { return false }
        return try lmdb.hasLargeValues(database)
    }

    func value(of key: [UInt8], in table: Table) throws(HoldfastError) -> [UInt8]? {
        guard let database = databases[table] else { return nil }
        do throws(LMDBError) {
            let value = try lmdb.value(of: key, in: database)
            if case .dead = table, let value { lmdb.noteStreamed(bytes: value.count) }
            return value
        } catch {
            throw HoldfastError(error)
        }
    }

    func scan(
        _ table: Table,
        from start: [UInt8],
        behind front: [[UInt8]],
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        guard let database = databases[table] else { return }
        try lmdb.scan(database, of: table, from: start, behind: front, body)
    }

    func neighbours(of key: [UInt8], in table: Table) throws(HoldfastError) -> [(key: [UInt8], value: [UInt8])] {
        guard let database = databases[table] else { return [] }
        return try lmdb.neighbours(of: key, in: database)
    }

    func noteStreamed(bytes: Int) { lmdb.noteStreamed(bytes: bytes) }

    func count(_ table: Table) throws(HoldfastError) -> Int {
        guard let database = databases[table] else { return 0 }
        return try engine { () throws(LMDBError) in max(0, try lmdb.count(database)) }
    }

    /// The sizes of the data file's live and free pages.
    func pageBytes() throws(HoldfastError) -> (live: UInt64, free: UInt64) {
        let free = try space().freeBytes
        let used = UInt64(try engine { () throws(LMDBError) in try lmdb.usedBytes() })
        return (used - min(used, free), free)
    }

    func space() throws(HoldfastError) -> StoreView.Space {
        try engine { () throws(LMDBError) in
            let bytes = UInt64(max(0, try lmdb.freePages())) * UInt64(try lmdb.pageSize())
            return StoreView.Space(lastTransaction: lmdb.number, freeBytes: bytes)
        }
    }
}

extension Transaction {
    /// Calls `body` with each pair from `start` on, in the order of the keys, until it returns false.
    ///
    /// `table`: The store's table, or nil for a database of LMDB itself. The scan throws if the keys of the table's
    /// rows are not strictly ascending, which means that a row exists twice or the tree is damaged. Blocks of a queue
    /// may be out of order, since each contains its own position.
    /// `front`: The keys of the table's first pairs, which are to be skipped. If it is not empty, `start` is ignored.
    package func scan(
        _ database: Database,
        of table: Table? = nil,
        from start: [UInt8] = [],
        behind front: [[UInt8]] = [],
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        do {
            var last: [UInt8]?
            if case .seen? = table, let table, !start.isEmpty { try verifyRow(before: start, database, table) }
            var cursor = try cursor(database)
            var found = try !front.isEmpty ? cursor.skip(front) : start.isEmpty ? cursor.first() : cursor.seek(start)
            while found {
                let key = cursor.key.array
                if let table, table.hasRows {
                    guard last.map({ $0.precedes(key) }) ?? true else {
                        throw HoldfastError.keysOutOfOrder(in: table)
                    }
                    last = key
                }
                if case .dead? = table { noteStreamed(cursor) }
                guard try body(key, cursor.value) else { return }
                found = try cursor.next()
            }
        } catch let error as LMDBError {
            throw HoldfastError(error)
        } catch let error as HoldfastError {
            throw error
        } catch {
            preconditionFailure("only the two above are thrown: \(error)")
        }
    }

    /// Throws if the row before `start` is damaged, because its true key might lie within the range being scanned.
    private func verifyRow(before start: [UInt8], _ database: Database, _ table: Table) throws(HoldfastError) {
        let rows = try neighbours(of: start, in: database)
        guard let row = rows.first(where: { $0.key.precedes(start) }) else { return }
        _ = try table.fields(of: row.value.span, key: row.key)
    }

    /// Throws if ``delete(_:in:)`` would reject as damaged the database's first pair after those with the keys `front`.
    func verifyPair(behind front: [[UInt8]], in database: Database) throws(LMDBError) {
        let pageSize = try pageSize()
        var cursor = try cursor(database)
        let isThere = try front.isEmpty ? cursor.first() : cursor.skip(front)
        if isThere { try cursor.verifyPages(pageSize: pageSize) }
    }

    /// The last key of a database; nil where it is empty.
    func lastKey(in database: Database) throws(LMDBError) -> [UInt8]? {
        var cursor = try cursor(database)
        guard try cursor.last() else { return nil }
        return cursor.key.array
    }

    /// The first pair at or after `key`, and the last pair before it, if they exist.
    func neighbours(
        of key: [UInt8],
        in database: Database
    ) throws(HoldfastError) -> [(key: [UInt8], value: [UInt8])] {
        do throws(LMDBError) {
            var pairs: [(key: [UInt8], value: [UInt8])] = []
            var cursor = try cursor(database)
            var isBefore = try cursor.seek(key)
            if isBefore {
                pairs.append((cursor.key.array, cursor.value.array))
                isBefore = try cursor.previous()
            } else {
                isBefore = try cursor.last()
            }
            if isBefore { pairs.append((cursor.key.array, cursor.value.array)) }
            return pairs
        } catch {
            throw HoldfastError(error)
        }
    }
}

extension Cursor {
    /// Moves the cursor past the database's first pairs, whose keys `front` lists; returns false if no pair follows
    /// them.
    fileprivate mutating func skip(_ front: [[UInt8]]) throws(LMDBError) -> Bool {
        if let last = front.last, try seek(last), key.array == last {
            // With damaged keys, the search can land on a different pair with the same key, so check its predecessor
            // too.
            let isPlace = try previous() ? front.count > 1 && key.array == front[front.count - 2] : front.count == 1
            if isPlace, try front.count > 1 ? next() : first() { return try next() }
        }
        var found = try first()
        for _ in front where found { found = try next() }
        return found
    }
}

extension HoldfastError {
    static func keysOutOfOrder(in table: Table) -> Self {
        HoldfastError(
            code: .damaged,
            message:
                "The keys of '\(table.name)' are out of order. Nothing was changed. Keep a copy of the store, and run "
                + "'holdfast check --level deep'."
        )
    }
}
