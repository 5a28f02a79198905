import Foundation

/// A database in memory.
///
/// The library is loaded at run time, so that building the tests needs no headers of SQLite.
final class SQLite: @unchecked Sendable {
    struct Failure: Error, CustomStringConvertible { let description: String }

    private typealias Texts = UnsafeMutablePointer<UnsafeMutablePointer<CChar>?>
    private typealias Row = @convention(c) (UnsafeMutableRawPointer, Int32, Texts, Texts) -> Int32
    private typealias Open = @convention(c) (UnsafePointer<CChar>, UnsafeMutablePointer<OpaquePointer?>) -> Int32
    private typealias Execute =
        @convention(c) (OpaquePointer?, UnsafePointer<CChar>, Row, UnsafeMutableRawPointer, Texts?) -> Int32
    private typealias Message = @convention(c) (OpaquePointer?) -> UnsafePointer<CChar>

    private let execute: Execute
    private let message: Message
    private var handle: OpaquePointer?
    private var rows: [String] = []

    init() throws {
        guard let library = dlopen("libsqlite3.so.0", RTLD_NOW) else {
            throw Failure(description: "SQLite cannot be loaded. Install the package libsqlite3-0.")
        }
        execute = unsafeBitCast(dlsym(library, "sqlite3_exec"), to: Execute.self)
        message = unsafeBitCast(dlsym(library, "sqlite3_errmsg"), to: Message.self)
        let open = unsafeBitCast(dlsym(library, "sqlite3_open"), to: Open.self)
        guard open(":memory:", &handle) == 0 else { throw Failure(description: String(cString: message(handle))) }
    }

    /// Runs a statement, and returns the first column of its rows.
    func run(_ statement: String) throws -> [String] {
        rows = []
        let collect: Row = { context, _, values, _ in
            let database = Unmanaged<SQLite>.fromOpaque(context).takeUnretainedValue()
            database.rows.append(values[0].map { String(cString: $0) } ?? "")
            return 0
        }
        guard execute(handle, statement, collect, Unmanaged.passUnretained(self).toOpaque(), nil) == 0 else {
            throw Failure(description: String(cString: message(handle)))
        }
        return rows
    }
}
