import CSQLite
import Foundation

/// SQLite's compiled statements by their text, because compiling a short statement costs more than running it.
struct StatementCache {
    /// Many of Holdfast's statements contain their values and never recur, so the cache is emptied when it is full.
    private static let countMax = 128
    private static let textBytesMax = 2048

    /// The keys are bytes, because `String` treats different encodings of an accented letter as equal.
    private var statements: [Data: OpaquePointer] = [:]

    /// Removes and returns the statement with this text, if there is one.
    mutating func take(_ sql: String) -> OpaquePointer? { statements.removeValue(forKey: Data(sql.utf8)) }

    /// Takes over a statement that has run, and keeps or finalizes it.
    mutating func put(_ statement: OpaquePointer, for sql: String) {
        // After a change of the schema, SQLite compiles each statement again by itself, except for an EXPLAIN.
        guard sql.utf8.count <= Self.textBytesMax, sqlite3_stmt_isexplain(statement) == 0 else {
            sqlite3_finalize(statement)
            return
        }
        sqlite3_reset(statement)
        sqlite3_clear_bindings(statement)
        if statements.count == Self.countMax { removeAll() }
        statements[Data(sql.utf8)] = statement
    }

    /// Finalizes all statements, without which their connection cannot close.
    mutating func removeAll() {
        for statement in statements.values { sqlite3_finalize(statement) }
        statements.removeAll(keepingCapacity: true)
    }
}
