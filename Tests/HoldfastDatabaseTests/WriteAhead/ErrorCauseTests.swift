import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@testable import HoldfastCore
@testable import HoldfastDatabase

#if GRDB
import GRDB
import HoldfastGRDB
#endif

@Suite("A client cannot change how an error is classified", .throttled, .needsPython) struct ErrorCauseTests {
    private struct DriverError: Error, CustomStringConvertible { let description: String }

    /// The ways in which drivers describe an error; `values` stands for a statement and its arguments.
    enum Style: CaseIterable {
        case message, libpq, withValues, labelled, leadingState, trailingState

        func error(state: String, message: String, values: String) -> any Error {
            let text =
                switch self {
                case .message: message
                case .libpq: "ERROR:  \(message)\n"
                case .withValues: "Query failed: \(message) - while executing `\(values)`"
                case .labelled: "PSQLError(code: server, [sqlState: \(state), message: \(message)], query: \(values))"
                case .leadingState: "\(state): \(message)"
                case .trailingState: "ERROR: \(message) (SQLSTATE \(state))"
                }
            return DriverError(description: text)
        }
    }

    /// Every text that means something to the classification.
    private static let phrases =
        ErrorFormat.phrases.flatMap(\.value).map { $0.replacing("*", with: "x") }
        + ["sqlState: XX001", "(SQLSTATE 40001)", "XX002:", "line 1 at RAISE"]

    /// Errors of PostgreSQL, in which `#` stands for a text that a client has sent or stored.
    private static let errors: [(state: String, message: String, cause: ErrorCause)] = [
        ("22P02", "malformed array literal: \"#\"", .write),
        ("23514", "new row for relation \"t\" violates check constraint \"c\"\nDETAIL:  Failing row (#).", .write),
        ("P0001", "#\nCONTEXT:  PL/pgSQL function refuse(text) line 1 at RAISE", .write),
        ("P0004", "# \(String(repeating: "x", count: 9000))\nCONTEXT:  PL/pgSQL function f() line 1 at ASSERT", .write),
        ("XX000", "parse error - invalid geometry: #", .write),
        ("40P01", "deadlock detected\nCONTEXT:  SQL statement \"#\"", .contention),
        ("53100", "could not extend file \"base/5/16384\": No space left on device", .failure),
        ("XX000", "invalid memory alloc request size 18446744073709551613", .failure),
        ("XX001", "invalid page in block 0 of relation base/5/16384\nCONTEXT:  SQL statement \"#\"", .corruption),
        ("XX001", "could not read block 1 in file \"base/5/16384\": read only 0 of 8192 bytes", .corruption),
        ("XX002", "index \"t_pkey\" contains unexpected zero page at block 1", .corruption),
        ("58P01", "could not open file \"base/5/16384\": No such file or directory", .corruption),
    ]

    @Test("in any style of description", arguments: Rounds.quarter(Style.allCases)) func styles(style: Style) {
        let aborted = "current transaction is aborted, commands ignored until end of transaction block"
        let example = style.error(state: "25P02", message: aborted, values: ErrorFormat.failingStatement)
        let format = ErrorFormat(example: example)
        for (state, message, cause) in Self.errors {
            for phrase in Self.phrases {
                let error = style.error(state: state, message: message.replacing("#", with: phrase), values: phrase)
                #expect(format.cause(of: error) == cause, "\(error)")
            }
        }
    }

    @Test("if the statement precedes the message, errors are still retried, but mark no region") func unlocated() {
        let format = ErrorFormat(
            example: DriverError(description: "\(ErrorFormat.failingStatement): no such savepoint")
        )
        #expect(format.cause(of: DriverError(description: "DELETE FROM t WHERE 1: database is locked")) == .contention)
        for phrase in Self.phrases {
            #expect(format.cause(of: DriverError(description: "SELECT '\(phrase)': no such table")) != .corruption)
        }
    }

    @Test("on SQLite") func sqlite() async throws {
        let directory = try TemporaryDirectory()
        try await expectRejected(["SELECT [#]", "SELECT json_extract('{}', '#')"]) {
            try DatabaseConnection(directory.appending("data")).backend
        }
    }

    @Test("on PostgreSQL", TestEngine.needsPostgres) func postgres() async throws {
        let server = try PostgresServer()
        try await expectRejected(["SELECT CAST('#' AS INT[])", "DO $$ BEGIN RAISE '%', '#'; END $$"]) {
            try DatabaseConnection(try server.database("data")).backend
        }
        withExtendedLifetime(server) {}
    }

    #if GRDB
    @Test("with GRDB") func grdb() async throws {
        let directory = try TemporaryDirectory()
        let backend = try ReplicatedDatabase.Backend.grdb(path: directory.appending("data")) { _, _ in nil }
        for phrase in Self.phrases {
            for (code, cause) in [
                (ResultCode.SQLITE_CONSTRAINT_TRIGGER, ErrorCause.write), (.SQLITE_CORRUPT_VTAB, .failure),
                (.SQLITE_BUSY_SNAPSHOT, .contention), (.SQLITE_IOERR_READ, .failure), (.SQLITE_CORRUPT, .corruption),
            ] {
                #expect(await backend.cause(of: DatabaseError(resultCode: code, message: phrase)) == cause)
            }
        }
    }
    #endif

    private func expectRejected(_ statements: [String], _ connect: () throws -> ReplicatedDatabase.Backend) async throws
    {
        let backend = try connect()
        for statement in statements {
            for phrase in Self.phrases {
                let error = try await #require(throws: (any Error).self) {
                    try await backend.connection(statement.replacing("#", with: phrase))
                }
                #expect(await backend.cause(of: error) == .write, "\(error)")
            }
        }
    }
}
