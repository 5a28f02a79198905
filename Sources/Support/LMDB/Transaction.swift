private import CHoldfastLMDB
private import Glibc

/// A named database inside an environment, open until the environment closes.
package struct Database: Sendable, Hashable {
    let handle: UInt32
}

/// A read or write transaction, which is aborted if it is released without a commit.
///
/// Begin and end it in one function that does not suspend, because a write transaction belongs to its thread.
@safe package struct Transaction: ~Copyable {
    private let environment: Environment
    /// Whether the transaction has ended, so that it must not be aborted.
    private var ended = false
    private let pointer: OpaquePointer

    init(_ environment: Environment, flags: UInt32) throws(LMDBError) {
        var pointer: OpaquePointer?
        try check("mdb_txn_begin", unsafe mdb_txn_begin(environment.pointer, nil, flags, &pointer))
        guard let pointer = unsafe pointer else { preconditionFailure("mdb_txn_begin gave no transaction") }
        self.environment = environment
        unsafe self.pointer = pointer
        environment.countTransactions(1)
    }

    deinit {
        if !ended {
            unsafe mdb_txn_abort(pointer)
            environment.countTransactions(-1)
        }
    }

    /// Ends a transaction whose owner cannot release it yet; it must not be used afterwards.
    package mutating func abort() {
        precondition(!ended, "a transaction is aborted twice")
        ended = true
        unsafe mdb_txn_abort(pointer)
        environment.countTransactions(-1)
    }

    /// Commits the transaction; on return, every change is on the disk, unless the environment was opened for bulk
    /// writing.
    ///
    /// If this throws, it is unknown whether the changes are stored: see ``LMDBError``.
    package consuming func commit() throws(LMDBError) {
        ended = true
        // LMDB returns `EIO` both for a failed system call and for a short write, but only the former sets `errno`.
        // The kernel gives no reason for a short write, so we treat every one as out of space. `statvfs` cannot confirm
        // that: space may have been freed since the write, and a user's quota does not show in its result.
        errno = 0
        var status = unsafe mdb_txn_commit(pointer)
        if status == EIO, errno != EIO { status = environment.isAtFileSizeLimit ? EFBIG : ENOSPC }
        environment.countTransactions(-1)
        try check("mdb_txn_commit", status)
    }

    /// Moves a read transaction to the newest commit; it keeps its reader slot.
    package mutating func renew() throws(LMDBError) {
        unsafe mdb_txn_reset(pointer)
        try check("mdb_txn_renew", unsafe mdb_txn_renew(pointer))
    }

    /// The transaction's number, which grows by one with each write transaction.
    package var number: UInt64 { UInt64(unsafe mdb_txn_id(pointer)) }

    /// Opens the database `name`, and creates it if `create` is true; returns nil if it does not exist.
    package func database(_ name: String, create: Bool) throws(LMDBError) -> Database? {
        var handle: MDB_dbi = 0
        let status = unsafe mdb_dbi_open(pointer, name, create ? UInt32(MDB_CREATE) : 0, &handle)
        if status == MDB_NOTFOUND { return nil }
        try check("mdb_dbi_open", status)
        return Database(handle: handle)
    }

    /// Opens the main database, which lists the named ones.
    package func mainDatabase() throws(LMDBError) -> Database {
        var handle: MDB_dbi = 0
        try check("mdb_dbi_open", unsafe mdb_dbi_open(pointer, nil, 0, &handle))
        return Database(handle: handle)
    }

    /// The number of key-value pairs in a database.
    package func count(_ database: Database) throws(LMDBError) -> Int {
        Int(try statistics(database).ms_entries)
    }

    /// The size of a page in bytes.
    package func pageSize() throws(LMDBError) -> Int {
        Int(try statistics(Database(handle: 0)).ms_psize)
    }

    private func statistics(_ database: Database) throws(LMDBError) -> MDB_stat {
        var stat = MDB_stat()
        try check("mdb_stat", unsafe mdb_stat(pointer, database.handle, &stat))
        return stat
    }

    /// The size in bytes of all pages, whether free or not, as of the newest commit.
    package func usedBytes() throws(LMDBError) -> Int64 { try environment.usedBytes() }

    /// The number of free pages inside the file.
    ///
    /// This reads the whole free list.
    package func freePages() throws(LMDBError) -> Int {
        var cursor = try self.cursor(Database(handle: 0))
        var pages = 0
        var found = try cursor.first()
        while found {
            // Each value in the free list is a count followed by that many page numbers, all native integers.
            pages += cursor.value.count / MemoryLayout<Int>.size - 1
            found = try cursor.next()
        }
        return pages
    }

    /// A copy of the value of `key`; nil if the database does not have the key.
    package func value(of key: [UInt8], in database: Database) throws(LMDBError) -> [UInt8]? {
        var value = unsafe MDB_val()
        let status = unsafe key.withUnsafeBytes { bytes in
            var key = unsafe MDB_val(bytes)
            return unsafe mdb_get(pointer, database.handle, &key, &value)
        }
        if status == MDB_NOTFOUND { return nil }
        try check("mdb_get", status)
        return unsafe value.bytes.withUnsafeBufferPointer { unsafe Array($0) }
    }

    /// Stores a pair, and replaces an existing value of the key.
    ///
    /// - Throws: `MDB_CORRUPTED` if the existing value's overflow header claims pages of other data. Nothing has
    ///   changed then.
    package mutating func put(_ key: [UInt8], _ value: Span<UInt8>, in database: Database) throws(LMDBError) {
        if let cursor = try unsafe verifiedPair(key, in: database) {
            defer { unsafe mdb_cursor_close(cursor.pointer) }
            guard unsafe cursor.isLarge else {
                return try check(
                    "mdb_cursor_put",
                    unsafe store(key, value) { key, value in
                        unsafe mdb_cursor_put(cursor.pointer, key, value, UInt32(MDB_CURRENT))
                    }
                )
            }
            // Delete the old value first. When overwriting in place, LMDB keeps surplus overflow pages, which an
            // integrity check could not distinguish from corruption.
            try check("mdb_cursor_del", unsafe mdb_cursor_del(cursor.pointer, 0))
        }
        try check(
            "mdb_put",
            unsafe store(key, value) { key, value in
                unsafe mdb_put(pointer, database.handle, key, value, 0)
            }
        )
    }

    /// Appends a key-value pair after the database's last key; `fill` writes the value's `size` bytes in place.
    ///
    /// - Throws: `MDB_KEYEXIST` if the key is not greater than all others. Nothing has changed then.
    package mutating func append(
        _ key: [UInt8],
        size: Int,
        in database: Database,
        _ fill: (inout OutputSpan<UInt8>) -> Void
    ) throws(LMDBError) {
        var value = unsafe MDB_val(mv_size: size, mv_data: nil)
        let status = unsafe key.withUnsafeBytes { key in
            var key = unsafe MDB_val(key)
            return unsafe mdb_put(pointer, database.handle, &key, &value, UInt32(MDB_APPEND | MDB_RESERVE))
        }
        try check("mdb_put", status)
        let room = unsafe UnsafeMutableBufferPointer(
            start: value.mv_data.assumingMemoryBound(to: UInt8.self),
            count: size
        )
        var output = unsafe OutputSpan(buffer: room, initializedCount: 0)
        fill(&output)
        let filled = unsafe output.finalize(for: room)
        precondition(filled == size, "\(filled) bytes were written of \(size)")
    }

    private func store(
        _ key: [UInt8],
        _ value: Span<UInt8>,
        _ body: (_ key: UnsafeMutablePointer<MDB_val>, _ value: UnsafeMutablePointer<MDB_val>) -> CInt
    ) -> CInt {
        unsafe key.withUnsafeBytes { key in
            unsafe value.withUnsafeBytes { value in
                var key = unsafe MDB_val(key)
                var value = unsafe MDB_val(value)
                return unsafe body(&key, &value)
            }
        }
    }

    /// Removes a key and its value; returns whether the key existed.
    ///
    /// - Throws: `MDB_CORRUPTED` if the value's overflow header claims pages of other data. Nothing has changed then.
    @discardableResult
    package mutating func delete(_ key: [UInt8], in database: Database) throws(LMDBError) -> Bool {
        guard let cursor = try unsafe verifiedPair(key, in: database) else { return false }
        defer { unsafe mdb_cursor_close(cursor.pointer) }
        try check("mdb_cursor_del", unsafe mdb_cursor_del(cursor.pointer, 0))
        return true
    }

    /// Removes the first pair of a database, whose key is `key`.
    ///
    /// The pair is found by its position, because a search could miss it if a damaged key is out of order.
    ///
    /// - Throws: `MDB_CORRUPTED` if another pair is the first, or if the value refers to pages of other data. Nothing
    ///   has changed then.
    package mutating func deleteFirst(expecting key: [UInt8], in database: Database) throws(LMDBError) {
        let cursor = try unsafe openCursor(database)
        defer { unsafe mdb_cursor_close(cursor) }
        let pair = unsafe pair(MDB_FIRST, MDB_val(), cursor)
        let isIt = unsafe key.withUnsafeBytes { key in
            unsafe pair.status == MDB_SUCCESS
                && UnsafeRawBufferPointer(start: pair.key.mv_data, count: pair.key.mv_size).elementsEqual(key)
        }
        guard isIt else { throw LMDBError(call: "the first pair of a table", status: MDB_CORRUPTED) }
        _ = try unsafe pair.overflowRun(pageSize: try pageSize())
        try check("mdb_cursor_del", unsafe mdb_cursor_del(cursor, 0))
    }

    /// Removes all key-value pairs of a database, in time proportional to its number of pages, not of pairs.
    ///
    /// - Throws: `MDB_CORRUPTED` if a value refers to pages of other data. Nothing has changed then.
    package mutating func removeAll(in database: Database) throws(LMDBError) {
        let isExact = try hasLargeValues(database) ? hasExactRuns(database) : true
        guard isExact else {
            // An incorrect overflow header would make `mdb_drop` abort the process, so delete the pairs one by one.
            while let key = try firstKey(database) { try delete(key, in: database) }
            return
        }
        try check("mdb_drop", unsafe mdb_drop(pointer, database.handle, 0))
    }

    /// Deletes a database, and closes its handle, even if the transaction is then aborted.
    package mutating func delete(_ database: Database) throws(LMDBError) {
        try removeAll(in: database)
        try check("mdb_drop", unsafe mdb_drop(pointer, database.handle, 1))
    }

    /// Whether the overflow header of each large value has the correct page count.
    ///
    /// - Throws: `MDB_CORRUPTED` if a value refers to pages of other data; ``removeAll(in:)`` then throws it too.
    @discardableResult
    package func hasExactRuns(_ database: Database) throws(LMDBError) -> Bool {
        let pageSize = try pageSize()
        var cursor = try self.cursor(database)
        var found = try cursor.first()
        var isExact = true
        while found {
            if try cursor.overflowRun(pageSize: pageSize) == .short { isExact = false }
            environment.noteStreamed(cursor.value.count)
            found = try cursor.next()
        }
        return isExact
    }

    private func firstKey(_ database: Database) throws(LMDBError) -> [UInt8]? {
        var cursor = try self.cursor(database)
        guard try cursor.first() else { return nil }
        let key = cursor.key
        return key.indices.map { key[$0] }
    }

    /// Whether the database contains `key`; this also verifies that its value can safely be replaced or removed.
    ///
    /// - Throws: `MDB_CORRUPTED` if the value's overflow header claims pages of other data.
    package func hasVerifiedPair(_ key: [UInt8], in database: Database) throws(LMDBError) -> Bool {
        guard let cursor = try unsafe verifiedPair(key, in: database) else { return false }
        unsafe mdb_cursor_close(cursor.pointer)
        return true
    }

    /// Whether a database has values in overflow pages.
    package func hasLargeValues(_ database: Database) throws(LMDBError) -> Bool {
        try statistics(database).ms_overflow_pages > 0
    }

    /// Returns a cursor at a key, after verifying the value's overflow header; nil if the key does not exist.
    ///
    /// The caller must close the cursor.
    private func verifiedPair(
        _ key: [UInt8],
        in database: Database
    ) throws(LMDBError) -> (pointer: OpaquePointer, isLarge: Bool)? {
        let cursor = try unsafe openCursor(database)
        do throws(LMDBError) {
            let pair = unsafe pair(MDB_SET_KEY, at: key, cursor)
            if unsafe pair.status == MDB_NOTFOUND {
                unsafe mdb_cursor_close(cursor)
                return nil
            }
            try check("mdb_cursor_get", unsafe pair.status)
            unsafe environment.noteStreamed(pair.value.mv_size)
            return unsafe (cursor, try pair.overflowRun(pageSize: try pageSize()) != nil)
        } catch {
            unsafe mdb_cursor_close(cursor)
            throw error
        }
    }

    /// A cursor over a database, before its first pair.
    @_lifetime(borrow self)
    package func cursor(_ database: Database) throws(LMDBError) -> Cursor {
        let cursor = try unsafe openCursor(database)
        return unsafe _overrideLifetime(Cursor(cursor), borrowing: self)
    }

    /// Declares that the cursor's value is read only once, so that a long scan does not make its whole table resident.
    package func noteStreamed(_ cursor: borrowing Cursor) {
        let value = unsafe cursor.currentValue
        unsafe environment.noteStreamed(value.mv_size, at: UInt(bitPattern: value.mv_data))
    }

    /// Declares the same for bytes that were read or written in another way.
    package func noteStreamed(bytes: Int) { environment.noteStreamed(bytes) }

    /// Opens a raw LMDB cursor, which the caller must close.
    @inline(__always) private func openCursor(_ database: Database) throws(LMDBError) -> OpaquePointer {
        var cursor: OpaquePointer?
        try check("mdb_cursor_open", unsafe mdb_cursor_open(pointer, database.handle, &cursor))
        guard let cursor = unsafe cursor else { preconditionFailure("mdb_cursor_open gave no cursor") }
        return unsafe cursor
    }
}

/// A position in a database, valid while its transaction is borrowed.
@safe package struct Cursor: ~Copyable, ~Escapable {
    private let pointer: OpaquePointer
    private var currentKey: MDB_val
    fileprivate var currentValue: MDB_val

    @_lifetime(immortal)
    fileprivate init(_ pointer: OpaquePointer) {
        unsafe self.pointer = pointer
        unsafe self.currentKey = MDB_val()
        unsafe self.currentValue = MDB_val()
    }

    deinit { unsafe mdb_cursor_close(pointer) }

    /// Moves to the first key-value pair; like the other moves below, it returns false if no such pair exists.
    package mutating func first() throws(LMDBError) -> Bool { try move(MDB_FIRST) }
    /// Moves to the last pair.
    package mutating func last() throws(LMDBError) -> Bool { try move(MDB_LAST) }
    /// Moves to the pair after this one.
    package mutating func next() throws(LMDBError) -> Bool { try move(MDB_NEXT) }
    /// Moves to the pair before this one; after the end, to the last pair.
    package mutating func previous() throws(LMDBError) -> Bool { try move(MDB_PREV) }

    /// Moves to the first pair whose key is at or above `key`.
    package mutating func seek(_ key: [UInt8]) throws(LMDBError) -> Bool {
        try unsafe place(pair(MDB_SET_RANGE, at: key, pointer))
    }

    private mutating func move(_ operation: MDB_cursor_op) throws(LMDBError) -> Bool {
        try unsafe place(pair(operation, MDB_val(), pointer))
    }

    private mutating func place(_ pair: Pair) throws(LMDBError) -> Bool {
        unsafe currentKey = pair.key
        unsafe currentValue = pair.value
        if unsafe pair.status == MDB_NOTFOUND { return false }
        try check("mdb_cursor_get", unsafe pair.status)
        return true
    }

    /// Throws the error with which ``Transaction/delete(_:in:)`` would refuse to remove this pair.
    package func verifyPages(pageSize: Int) throws(LMDBError) { _ = try overflowRun(pageSize: pageSize) }

    /// Checks the overflow header of the current value, as `Pair.overflowRun` does; nil if the value is in its leaf
    /// page.
    fileprivate func overflowRun(pageSize: Int) throws(LMDBError) -> Run? {
        try unsafe Pair(status: MDB_SUCCESS, key: currentKey, value: currentValue).overflowRun(pageSize: pageSize)
    }

    /// The pair's key; empty if the last move found no pair.
    package var key: Span<UInt8> {
        @_lifetime(borrow self) get { unsafe _overrideLifetime(currentKey.bytes, borrowing: self) }
    }

    /// The pair's value; empty if the last move found no pair.
    package var value: Span<UInt8> {
        @_lifetime(borrow self) get { unsafe _overrideLifetime(currentValue.bytes, borrowing: self) }
    }
}

/// The status, key and value that `mdb_cursor_get` returned; the key and value are empty if it found nothing.
@unsafe private struct Pair {
    var status: CInt
    var key: MDB_val
    var value: MDB_val

    /// Checks the overflow header of a large value; returns nil for a value that is stored in its leaf page.
    ///
    /// A value that does not fit into a leaf page is stored in a run of consecutive overflow pages. The first one
    /// starts with a header: page number, flags, and page count. When the value is deleted, LMDB 0.9 frees the pages
    /// that this header describes. If the header is corrupt, LMDB would free pages of other values, and the next commit
    /// would overwrite them.
    ///
    /// - Throws: `MDB_CORRUPTED` if the header describes pages that do not belong to the value.
    func overflowRun(pageSize: Int) throws(LMDBError) -> Run? {
        guard let key = unsafe key.mv_data, let value = unsafe value.mv_data else { return nil }
        // The layout of an LMDB leaf node: the value's length (4 bytes), flags (2), the key's length (2), the key, and
        // then the value or, if flag bit 0 is set, the number of its first overflow page.
        guard unsafe key.loadUnaligned(fromByteOffset: -4, as: UInt16.self) & 1 != 0 else { return nil }
        let page = unsafe key.loadUnaligned(fromByteOffset: self.key.mv_size, as: UInt64.self)
        let header = unsafe value - 16
        let number = unsafe header.loadUnaligned(as: UInt64.self)
        let flags = unsafe header.loadUnaligned(fromByteOffset: 10, as: UInt16.self)
        let pages = unsafe header.loadUnaligned(fromByteOffset: 12, as: UInt32.self)
        let needed = unsafe (16 + self.value.mv_size + pageSize - 1) / pageSize
        if number == page, pages == needed, flags & 0x0F == 4 { return .exact }
        // A wrong header is harmless only if it makes LMDB free no pages, or only some of this value's own pages.
        guard pages == 0 || number == page && pages < needed else {
            throw LMDBError(call: "the pages of a large value", status: MDB_CORRUPTED)
        }
        return .short
    }
}

/// The result of checking the header of a value that is stored in a run of consecutive overflow pages.
private enum Run {
    /// The header is correct.
    case exact
    /// The header's page count is too low, so it covers no pages of other data.
    ///
    /// Deleting the value leaks the remaining pages until the next compaction.
    case short
}

private func pair(_ operation: MDB_cursor_op, at key: [UInt8], _ cursor: OpaquePointer) -> Pair {
    unsafe key.withUnsafeBytes { unsafe pair(operation, MDB_val($0), cursor) }
}

private func pair(_ operation: MDB_cursor_op, _ key: MDB_val, _ cursor: OpaquePointer) -> Pair {
    var key = unsafe key
    var value = unsafe MDB_val()
    let status = unsafe mdb_cursor_get(cursor, &key, &value, operation)
    guard status == MDB_SUCCESS else { return unsafe Pair(status: status, key: MDB_val(), value: MDB_val()) }
    return unsafe Pair(status: status, key: key, value: value)
}

extension MDB_val {
    fileprivate init(_ bytes: UnsafeRawBufferPointer) {
        unsafe self.init(mv_size: bytes.count, mv_data: UnsafeMutableRawPointer(mutating: bytes.baseAddress))
    }

    /// The bytes, valid only as long as LMDB keeps them; the caller must limit the lifetime.
    fileprivate var bytes: Span<UInt8> {
        @_lifetime(immortal) get {
            let buffer = unsafe UnsafeRawBufferPointer(start: mv_data, count: mv_size)
            return unsafe _overrideLifetime(Span(_unsafeBytes: buffer), copying: ())
        }
    }
}
