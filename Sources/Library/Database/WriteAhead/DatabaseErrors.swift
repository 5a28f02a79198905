internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// The errors of write-ahead replication that arise in a region.

/// The error for a write that leaves a deferred foreign key of a SQLite database violated.
///
/// ``ReplicatedDatabase`` refuses the request with it, as it does with an error of your own function. On PostgreSQL you
/// get your driver's error instead.
public struct DeferredConstraintViolation: Error, Sendable, Hashable, CustomStringConvertible {
    /// The table with the row that references a missing one; empty if the write has dropped the parent table.
    public let table: String

    /// A human-readable message.
    public var description: String {
        "FOREIGN KEY constraint failed " + (table.isEmpty ? "for a table that was dropped" : "in the table \(table)")
    }
}

/// The error for a write that drops a SQLite table, and so deletes or detaches the rows that reference it.
///
/// SQLite's usual table rebuild does that, because it ignores `PRAGMA foreign_keys = OFF` inside a transaction.
/// ``ReplicatedDatabase`` refuses such a request.
public struct CascadingDrop: Error, Sendable, Hashable, CustomStringConvertible {
    /// The table that the write drops.
    public let table: String
    /// The table whose foreign key has an `ON DELETE` action.
    public let child: String
    /// The number of its rows that would be affected.
    public let rows: Int

    /// A human-readable message.
    public var description: String {
        """
        Dropping the table \(table) would delete or detach \(rows) rows of \(child), because SQLite ignores PRAGMA \
        foreign_keys inside a transaction. Nothing was changed. Save and restore those rows in the same write, or \
        delete them in an earlier one. See 'Schema migrations' in Documentation/Databases.md.
        """
    }
}

extension HoldfastError {
    static var outboxNotEmpty: Self {
        Self(
            code: .replayPending,
            message: "The table holdfast_outbox has writes that other regions may lack. Nothing was changed. Follow "
                + "'Moving from an outbox' in Documentation/Databases.md."
        )
    }

    static func malformedPositionRow(_ row: String) -> Self {
        Self(
            code: .damaged,
            message:
                "The table holdfast_position has a row that Holdfast did not write: '\(row)'. Nothing was changed. "
                + "Replace the database with a copy of a healthy one."
        )
    }

    static func wrongRecipient(_ addressed: RegionID, actual: RegionID) -> Self {
        .invalid(
            field: "region",
            "This is region '\(actual)', but the message is for '\(addressed)'. Nothing was changed. Correct the "
                + "address of '\(addressed)' in the process that hosts the store."
        )
    }

    static func notApplied(_ entry: WALEntry, in region: RegionID, _ cause: any Error) -> Self {
        Self(
            code: .replayPending,
            message:
                "Region '\(region)' \(notAppliedMarker) \(entry.position.index), and has rolled "
                + "it back. The store will send it again. The error was: \(cause)",
            region: region
        )
    }

    static func cannotCommit(in region: RegionID, _ cause: String) -> Self {
        Self(
            code: .overloaded,
            message: "The database of region '\(region)' \(cannotCommitMarker). It resumes when the database works "
                + "again. The error was: \(cause)",
            region: region
        )
    }

    static var reusedRequestID: Self {
        .invalid(
            field: "request",
            "An earlier request with another key has the same ID. This one was not applied. Give each request an ID of "
                + "its own, and repeat the key in a retry."
        )
    }

    static func resultTooLarge(_ bytes: Int) -> Self {
        .tooLarge(
            "The result of a write has at most \(ReplicatedDatabase.Backend.resultSizeMax) bytes; this one has \(bytes). "
                + "The request was rolled back. Store the data in a table, and return its key.",
            index: nil,
            limit: "resultSizeMax"
        )
    }

    static func unconfirmed(primary: RegionID?, _ cause: String) -> Self {
        Self(
            code: .outcomeUnknown,
            message: "The request may or may not take effect. Repeat it with the same ID. The cause: \(cause)",
            region: primary
        )
    }

    static func notAttempted(in region: RegionID, _ cause: String) -> Self {
        Self(
            code: Task.isCancelled ? .cancelled : .overloaded,
            message: "Region '\(region)' has not started processing the request. Repeat it with the same ID. The "
                + "cause: \(cause)"
        )
    }

    static func indexNotReached(_ index: UInt64, in region: RegionID, applied: UInt64) -> Self {
        var error = Self(
            code: Task.isCancelled ? .cancelled : .replayPending,
            message: "The database of region '\(region)' is at index \(applied), and has not reached \(index) in time. "
                + "Wait longer, or read in the primary.",
            region: region
        )
        error.count = index - min(index, applied)
        return error
    }
}

extension Error {
    /// The start of the error's first line, for a report that has a limited size.
    var summary: String { String("\(self)".prefix { !$0.isNewline }.prefix(200)) }
}
