// Unsafe: SQLite gets GRDB's open connection, and pointers to two local values that it does not keep.

// A fork of GRDB with another build of SQLite, such as SQLCipher, lacks the module GRDBSQLite.
#if GRDB && canImport(GRDBSQLite)
internal import GRDB
private import GRDBSQLite

extension Database {
    /// Whether the open transaction has unresolved foreign keys; GRDB has no wrapper for this call.
    func hasDeferredViolations() throws -> Bool {
        var current: Int32 = 0
        var highest: Int32 = 0
        let code = unsafe sqlite3_db_status(sqliteConnection, SQLITE_DBSTATUS_DEFERRED_FKS, &current, &highest, 0)
        guard code == SQLITE_OK else { throw DatabaseError(resultCode: ResultCode(rawValue: code)) }
        return current != 0
    }
}
#endif  // GRDB
