/// Where the errors of a driver have their SQLSTATE and their message, as learned from one example.
///
/// An error can quote anything that a client has sent or stored, but only after the database's own first words. So only
/// the SQLSTATE and the start of the message are examined.
struct ErrorFormat: Sendable {
    /// The format of one way to describe an error.
    private struct Layout: Sendable {
        /// The number of words before the message; nil if that is not known, or depends on the statement.
        var messageStart: Int?
        /// The word before the SQLSTATE, and whether that follows the message; nil if the driver has no SQLSTATE.
        var sqlStateLabel: (word: Substring, isTrailing: Bool)?
    }

    /// A statement that fails on both engines, inside and outside a transaction, and changes nothing.
    static let failingStatement = "RELEASE SAVEPOINT holdfast_no_such_savepoint"
    private static let exampleMessages = [
        "no such savepoint", "current transaction is aborted", "savepoint holdfast_no_such_savepoint does not exist",
        "release savepoint can only be used",
    ].map(words)
    private static let exampleSQLStates: [Substring] = ["25p01", "25p02", "3b001"]
    private static let charactersKeptAtEachEnd = 4000

    /// The first words of the messages of PostgreSQL, SQLite and the operating system, and the names of result codes.
    ///
    /// `*` stands for up to ``wildcardWordsMax`` words. The messages that reject a write need to be listed only because
    /// they hide the text that follows them, if the start of the message is not known.
    static let phrases: KeyValuePairs<ErrorCause, [String]> = [
        .write: [
            "violates", "constraint failed", "invalid input", "syntax error", "sqlite error 19", "sqlite_constraint",
        ],
        // FTS5 also reports this code for an invalid deletion from an intact index, so it must not mark a region.
        .failure: ["sqlite_corrupt_vtab"],
        .corruption: [
            "invalid page in block", "index * contains unexpected zero page", "index * contains corrupted page",
            "index * is not a btree", "missing chunk number", "unexpected chunk", "compressed * data is corrupt",
            "compressed data is corrupted", "could not access status of transaction",
            "could not read * read only", "could not open file base", "could not open file pg_tblspc",
            "database disk image is malformed", "file is not a database", "malformed database schema",
            "sqlite_corrupt", "sqlite_notadb",
        ],
        .contention: [
            "deadlock detected", "could not serialize access", "canceling statement due to", "could not obtain lock",
            "database is locked", "database table is locked", "database schema is locked", "sqlite_busy",
            "sqlite_locked", "sqlite_interrupt", "sqlite error 9",
        ],
        .failure: [
            "terminating connection", "server closed the connection", "no connection to the server", "out of memory",
            "out of shared memory", "invalid memory alloc request size", "could not extend file", "could not write",
            "could not read block", "could not read blocks", "could not create file", "could not create temporary file",
            "could not fsync", "could not resize shared memory", "could not receive data", "could not send data",
            "cannot execute * in a read only transaction", "the database system is",
            "database or disk is full", "disk i o error", "attempt to write a readonly database",
            "unable to open database file", "sqlite_full", "sqlite_ioerr", "no space left on device",
            "disk quota exceeded", "connection reset", "connection timed out", "broken pipe",
        ],
    ]
    private static let patterns = phrases.flatMap { cause, texts in
        texts.map { (cause: cause, parts: $0.split(separator: "*").map { words(String($0)) }) }
    }
    private static let wildcardWordsMax = 16

    private let type: any Error.Type
    private let layouts: [Layout]
    /// Whether the example was the error that ``failingStatement`` causes.
    let isRecognised: Bool

    init(example: any Error) {
        let descriptions = Self.descriptions(of: example).map(Self.tokenize)
        let starts = descriptions.map { words in Self.exampleMessages.compactMap { words.firstRange(of: $0) }.first }
        type = Swift.type(of: example)
        layouts = zip(descriptions, starts.map { $0?.lowerBound }).map { words, start in
            let state = words.dropFirst().firstIndex(where: Self.exampleSQLStates.contains)
            return Layout(
                messageStart: words[..<(start ?? 0)].contains("holdfast_no_such_savepoint") ? nil : start,
                sqlStateLabel: state.map { (words[$0 - 1], $0 > start ?? .max) }
            )
        }
        isRecognised = starts.contains { $0 != nil } || layouts.contains { $0.sqlStateLabel != nil }
    }

    /// Classifies an error by its SQLSTATE or its English message; nil if it does not come from the driver.
    func cause(of error: any Error) -> ErrorCause? {
        guard Swift.type(of: error) == type else { return nil }
        let texts = Self.descriptions(of: error)
        let forms = zip(texts.map(Self.tokenize), layouts)
        for (words, layout) in forms {
            guard let state = Self.sqlState(in: words, layout) else { continue }
            return Self.cause(ofSQLState: state, message: Self.cause(ofMessage: words, at: layout.messageStart))
        }
        let located = forms.first { $1.messageStart != nil }
        let cause = Self.cause(ofMessage: located?.0 ?? forms.flatMap(\.0), at: located?.1.messageStart)
        // The message of an exception that a function has raised can begin with any text.
        let raised = /PL\/pgSQL function .{1,300} line \d+ at (RAISE|ASSERT)/
        return cause != .write && texts.contains { $0.contains(raised) } ? .write : cause
    }

    /// Some drivers reveal the server's message only in the debug description.
    private static func descriptions(of error: any Error) -> [String] {
        [String(describing: error), String(reflecting: error)]
    }

    private static func words(_ text: String) -> [Substring] {
        text.split { !$0.isLetter && !$0.isNumber && $0 != "_" }
    }

    /// Splits a description into lowercase words, and prepends an empty one as the label of a leading SQLSTATE.
    ///
    /// The middle of a long text is left out, because it can only be quoted data.
    private static func tokenize(_ text: String) -> [Substring] {
        let ends =
            "\(text.prefix(charactersKeptAtEachEnd)) \(text.dropFirst(charactersKeptAtEachEnd).suffix(charactersKeptAtEachEnd))"
        return [""] + words(ends.lowercased())
    }

    // MARK: SQLSTATE

    private static func sqlState(in words: [Substring], _ layout: Layout) -> Substring? {
        guard let label = layout.sqlStateLabel else { return nil }
        let states = zip(words, words.dropFirst()).filter { word, next in
            word == label.word && next.count == 5 && next.contains(where: \.isNumber)
        }
        return (label.isTrailing ? states.last : states.first)?.1
    }

    private static func cause(ofSQLState state: Substring, message: ErrorCause) -> ErrorCause {
        switch state {
        case "xx001", "xx002": .corruption
        // A write can name a missing file, such as that of an extension. Only a file of a table is a sign of damage.
        case "58p01": message == .corruption ? .corruption : .failure
        // Extensions such as PostGIS raise this code for invalid input, and PostgreSQL for the length of a damaged
        // value.
        case "xx000": message
        case "40001", "40p01", "55p03", "57014": .contention
        case "25006": .failure
        default: ["08", "40", "53", "57", "58"].contains(state.prefix(2)) ? .failure : .write
        }
    }

    // MARK: Messages

    /// The cause of the first known phrase that begins no later than the message, or anywhere if that is not known.
    private static func cause(ofMessage words: [Substring], at messageStart: Int?) -> ErrorCause {
        for start in words.indices.prefix((messageStart ?? words.count) + 1) {
            guard let found = patterns.first(where: { matches($0.parts, words[start...]) }) else { continue }
            // If the start of the message is unknown, the phrase may be client data that the error quotes. Report it as
            // an ordinary failure, because corruption would set the region's resync flag.
            return found.cause == .corruption && messageStart == nil ? .failure : found.cause
        }
        return .write
    }

    private static func matches(_ parts: [[Substring]], _ words: ArraySlice<Substring>) -> Bool {
        // The name of an extended result code begins with that of its primary one.
        guard words.starts(with: parts[0], by: { $0 == $1 || $1.hasPrefix("sqlite_") && $0.hasPrefix($1) }) else {
            return false
        }
        return parts.count == 1
            || words.dropFirst(parts[0].count).prefix(wildcardWordsMax + parts[1].count).contains(parts[1])
    }
}
