private import CHoldfastLMDB
private import Glibc

/// A status that LMDB or the system returned, with the call that returned it.
package struct LMDBError: Error, Sendable, Hashable, CustomStringConvertible {
    /// The C function, such as `mdb_txn_commit`.
    package let call: String
    /// The status: negative for LMDB's own, positive for an `errno`.
    package let status: CInt

    /// The call, and LMDB's text for the status.
    package var description: String { "\(call): \(unsafe String(cString: mdb_strerror(status)))" }

    /// Whether the memory map has no free page left.
    package var isMapFull: Bool { status == MDB_MAP_FULL }
    /// The error if the process has no address space for another memory map.
    package static var noAddressSpace: Self { Self(call: "mmap", status: ENOMEM) }
    /// Whether the file is damaged.
    ///
    /// This includes `MDB_BAD_TXN`, which means that an earlier operation of the transaction failed. Every other
    /// failure is reported by the failing call and ends the transaction, so this status can only follow an
    /// `mdb_cursor_open` that met a damaged root page without reporting it.
    package var isDamage: Bool {
        [MDB_CORRUPTED, MDB_PAGE_NOTFOUND, MDB_INVALID, MDB_VERSION_MISMATCH, MDB_BAD_TXN].contains(status)
    }
    /// Whether LMDB refuses all operations after an earlier failure.
    package var isPanic: Bool { status == MDB_PANIC }
    /// Whether no more named databases can be opened.
    package var isDatabasesFull: Bool { status == MDB_DBS_FULL }
    /// Whether a key could not be appended, because it is not greater than the last one.
    package var isKeyExists: Bool { status == MDB_KEYEXIST }
    /// Whether a process in another container is registered as a reader under the same PID as this process.
    ///
    /// LMDB registers a reader by locking the byte of the lock file whose offset is its PID. If another process has
    /// locked that byte, `fcntl` fails with `EAGAIN` or `EACCES`.
    package var isNumberTaken: Bool { call == "mdb_txn_begin" && (status == EAGAIN || status == EACCES) }
    /// The error if every reader slot is in use.
    static var readersFull: Self { Self(call: "mdb_txn_begin", status: MDB_READERS_FULL) }
    /// Whether every reader slot is in use.
    package var isReadersFull: Bool { status == MDB_READERS_FULL }
}

/// Turns a C status into a thrown error.
///
/// The only place where a status is compared with `MDB_SUCCESS`.
@inline(__always) func check(_ call: StaticString, _ status: CInt) throws(LMDBError) {
    guard status == MDB_SUCCESS else { throw LMDBError(call: "\(call)", status: status) }
}
