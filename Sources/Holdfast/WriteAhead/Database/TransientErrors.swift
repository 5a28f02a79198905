/// Recognises transient database errors by their text, for applications that do not classify their driver's errors.
enum TransientErrors {
    /// Messages about the write itself; they can quote the user's data, which must not decide the classification.
    private static let rejections = ["violates ", "constraint failed", "invalid input ", "syntax error"]

    private static let postgres = [
        "deadlock detected", "could not serialize access", "canceling statement due to", "could not obtain lock",
        "terminating connection", "server closed the connection", "no connection to the server", "out of memory",
        "out of shared memory", "could not extend file", "could not write to", "could not read block",
        "in a read-only transaction", "the database system is",
    ]
    private static let sqlite = [
        "database is locked", "database table is locked", "database schema is locked", "database or disk is full",
        "disk i/o error", "readonly database", "unable to open database file", "database disk image is malformed",
        "sqlite_busy", "sqlite_locked", "sqlite_full", "sqlite_ioerr", "sqlite_interrupt", "sqlite error 9:",
    ]
    private static let system = [
        "no space left on device", "disk quota exceeded", "connection reset", "connection timed out", "broken pipe",
    ]

    /// The SQLSTATE classes for connections, rollbacks, resources, operators and the system, and two single codes: a
    /// lock that is not available, and a read-only transaction.
    private static let states = ["08", "40", "53", "57", "58", "55p03", "25006"]
    private static let charactersMax = 2000

    static func contains(_ error: any Error) -> Bool {
        if error is CancellationError { return true }
        // Some drivers reveal the server's message only in the debug description.
        let text = (String(describing: error).prefix(charactersMax) + String(reflecting: error).prefix(charactersMax))
            .lowercased()
        if rejections.contains(where: { text.contains($0) }) { return false }
        if let label = text.firstRange(of: "sqlstate") {
            let state = text[label.upperBound...].prefix(24).drop { !$0.isNumber }
            if states.contains(where: state.hasPrefix) { return true }
        }
        return (postgres + sqlite + system).contains { text.contains($0) }
    }
}
