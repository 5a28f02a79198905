/// What an error of a statement or of the application's function says about its cause.
enum ErrorCause {
    /// The error follows from the write and the rows.
    case write
    /// The same write may succeed later, as after a deadlock or on a full disk.
    case transient
    /// The database's files are damaged.
    case corruption

    /// Messages about the write itself; they can quote the user's data, which must not decide the classification.
    private static let rejections = ["violates ", "constraint failed", "invalid input ", "syntax error"]
    /// The context of an exception that a function of the application has raised in PostgreSQL.
    private static let raised = " at raise"

    private static let corruptions = [
        // PostgreSQL
        "invalid page in block", "contains unexpected zero page", "contains corrupted page", "is not a btree",
        "missing chunk number", "unexpected chunk ", "data is corrupt", "could not access status of transaction",
        "\": read only ", "could not open file \"base/",
        // SQLite
        "database disk image is malformed", "file is not a database", "malformed database schema", "sqlite_corrupt",
    ]
    private static let transients = [
        // PostgreSQL
        "deadlock detected", "could not serialize access", "canceling statement due to", "could not obtain lock",
        "terminating connection", "server closed the connection", "no connection to the server", "out of memory",
        "out of shared memory", "could not extend file", "could not write to", "could not read block",
        "in a read-only transaction", "the database system is",
        // SQLite
        "database is locked", "database table is locked", "database schema is locked", "database or disk is full",
        "disk i/o error", "readonly database", "unable to open database file", "sqlite_busy", "sqlite_locked",
        "sqlite_full", "sqlite_ioerr", "sqlite_interrupt", "sqlite error 9:",
        // The operating system
        "no space left on device", "disk quota exceeded", "connection reset", "connection timed out", "broken pipe",
    ]

    /// The SQLSTATE classes for connections, rollbacks, resources, operators and the system, and two single codes: a
    /// lock that is not available, and a read-only transaction.
    private static let transientStates = ["08", "40", "53", "57", "58", "55p03", "25006"]
    /// The codes for damaged data and for a damaged index.
    ///
    /// XX000 is not among them, because extensions such as PostGIS raise it for invalid input.
    private static let corruptionStates = ["xx001", "xx002"]
    private static let charactersMax = 2000

    /// Classifies a driver's error by its SQLSTATE or its English message.
    ///
    /// A message that also occurs in `value` does not count, because the error may merely quote the write.
    init(describing error: any Error, quoting value: [UInt8] = []) {
        // Some drivers reveal the server's message only in the debug description.
        let text = [String(describing: error), String(reflecting: error)].map { $0.prefix(Self.charactersMax) }
            .joined().lowercased()
        lazy var quotable = String(decoding: value, as: UTF8.self).lowercased()
        func says(_ phrase: String) -> Bool { text.contains(phrase) && !quotable.contains(phrase) }
        let state = text.firstMatch(of: /sqlstate\W{1,8}([0-9fhpx][0-9a-z]{4})\b/).map { String($0.1) }
        if Self.rejections.contains(where: { text.contains($0) }) {
            self = .write
        } else if let state, says("sqlstate") {
            let isTransient = Self.transientStates.contains(where: state.hasPrefix)
            self = Self.corruptionStates.contains(state) ? .corruption : isTransient ? .transient : .write
        } else if text.contains(Self.raised) {
            self = .write
        } else {
            self =
                Self.corruptions.contains(where: says)
                ? .corruption : Self.transients.contains(where: says) ? .transient : .write
        }
    }
}

extension ReplicatedDatabase.Backend {
    /// Whether a request is retried after this error of the driver.
    package func retries(_ error: any Error) -> Bool {
        isTransient(error) ?? (ErrorCause(describing: error) != .write)
    }

    /// Classifies an error that applying a write has thrown; the caller must roll the write back afterwards.
    ///
    /// Only the driver's errors are classified by their text, also inside an error that wraps them. Corruption
    /// overrides ``isTransient``, because it must never reject a request.
    func cause(of error: any Error, applying value: [UInt8]) async -> ErrorCause {
        var cause = error is CancellationError ? .transient : ErrorCause.write
        let suspects = Self.errors(in: error).filter { ErrorCause(describing: $0, quoting: value) != .write }
        if let found = await driverError(among: suspects) { cause = ErrorCause(describing: found, quoting: value) }
        guard cause != .corruption, let verdict = isTransient(error) else { return cause }
        return verdict ? .transient : .write
    }

    /// The error itself, and those that it wraps, which its description need not mention.
    private static func errors(in error: any Error) -> [any Error] {
        var (errors, level): ([any Error], [Any]) = ([], [error])
        // The depth is limited, because an error can reference an object graph with cycles.
        for _ in 0..<5 {
            errors += level.compactMap { $0 as? any Error }
            level = level.flatMap { Mirror(reflecting: $0).children.prefix(16).map(\.value) }
        }
        return errors
    }

    /// The first of these errors that comes from the driver.
    private func driverError(among errors: [any Error]) async -> (any Error)? {
        guard !errors.isEmpty else { return nil }
        do {
            // This fails on both engines, and so reveals the type of the driver's errors.
            _ = try await connection("RELEASE SAVEPOINT holdfast_no_such_savepoint")
            return errors.first
        } catch let example {
            return errors.first { example is CancellationError || type(of: $0) == type(of: example) }
        }
    }
}
