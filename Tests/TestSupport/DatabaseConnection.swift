import Foundation
import Glibc
package import Holdfast
import HoldfastPlatform
import HoldfastProcess

/// A connection to SQLite or PostgreSQL, in a process of its own that can be killed.
package final class DatabaseConnection: Sendable {
    /// The error of a statement.
    package struct Failure: Error {
        var message: String

        package init(message: String) { self.message = message }
    }

    private static let program = """
        import json, sqlite3, sys
        def connect():
            if sys.argv[1].startswith("host="):
                import psycopg
                # Prepared statements do not survive pgbouncer's transaction pooling.
                return psycopg.connect(sys.argv[1], autocommit=True, prepare_threshold=None)
            return sqlite3.connect(sys.argv[1], isolation_level=None, timeout=600)
        database = connect()
        for line in sys.stdin:
            try:
                (statement,) = json.loads(line)
                if statement == "RECONNECT":
                    database.close()
                    database, statement = connect(), "SELECT 'x'"
                cursor = database.execute(statement)
                answer = {"rows": [str(row[0]) for row in cursor] if cursor.description else []}
            except Exception as error:
                answer = {"error": str(error)}
            print(json.dumps(answer), flush=True)
        """

    private struct Answer: Decodable {
        var rows: [String]?
        var error: String?
    }

    private let process: ChildProcess
    private let input = Pipe()
    private let output = Pipe()
    private let turn = Lock(())

    /// `place`: The path of a file of SQLite, or the settings of a connection to PostgreSQL, which begin with `host=`.
    package init(_ place: String) throws {
        process = try ProcessOwner.start(
            "/usr/bin/env",
            [Tool.python, "-c", Self.program, place],
            standardInput: File(adopting: dup(input.fileHandleForReading.fileDescriptor), path: "input"),
            standardOutput: File(adopting: dup(output.fileHandleForWriting.fileDescriptor), path: "output")
        )
        // While our copy of the writing end is open, a read cannot notice that the child has ended.
        try output.fileHandleForWriting.close()
    }

    deinit { kill() }

    /// Runs a statement, and returns the first column of its rows.
    @discardableResult
    package func run(_ statement: String) throws -> [String] {
        let line = try turn.withLock { _ in
            try input.fileHandleForWriting.write(contentsOf: JSONEncoder().encode([statement]) + Data("\n".utf8))
            var line = Data()
            while line.last != UInt8(ascii: "\n") {
                let piece = output.fileHandleForReading.availableData
                guard !piece.isEmpty else { throw Failure(message: "the process has ended") }
                line += piece
            }
            return line
        }
        let answer = try JSONDecoder().decode(Answer.self, from: line)
        if let error = answer.error { throw Failure(message: error) }
        return answer.rows ?? []
    }

    /// Replaces the connection; an open transaction is lost.
    package func reconnect() throws { try run("RECONNECT") }

    /// This connection with a function that does nothing.
    package var backend: ReplicatedDatabase.Backend {
        .init(connection: { statement in try await beside { try self.run(statement) } }, apply: { _ in nil })
    }

    /// Ends the process with SIGKILL; an open transaction is lost.
    package func kill() {
        process.kill()
        _ = try? process.wait()
    }
}
