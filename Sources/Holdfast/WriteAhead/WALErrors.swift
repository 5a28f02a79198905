internal import RegionFailover
internal import ReplayFormat
package import ReplayStore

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
        delete them in an earlier one. See 'Schema migrations' in Documentation/Applications.md.
        """
    }
}

extension HoldfastError {
    // MARK: Errors from the store

    package static var noWAL: Self {
        Self(
            code: .notConfigured,
            message: "The deployment does not use write-ahead replication. Nothing was changed. It is enabled when a "
                + "ReplicatedDatabase first connects to this store."
        )
    }

    static func cannotStop(_ queue: QueueSummary, of region: RegionID) -> Self {
        Self(
            code: .illegalTransition,
            message: "Write-ahead replication cannot stop, because region '\(region)' has not applied \(queue.entries) "
                + "entries of the log. Nothing was changed. Wait until it has, or discard them with "
                + "'holdfast replication reset STORE'.",
            region: region
        )
    }

    static func cannotStart(_ queue: QueueSummary, of region: RegionID) -> Self {
        var error = Self(
            code: .replayPending,
            message: "Write-ahead replication cannot start, because region '\(region)' still has \(queue.entries) "
                + "queued writes and \(queue.dead) dead letters. Nothing was changed. Deliver or drop them first.",
            region: region
        )
        error.count = queue.entries
        return error
    }

    static func lacksEarlierWrites(_ region: RegionID) -> Self {
        Self(
            code: .replayPending,
            message: "Write-ahead replication cannot start, because region '\(region)' lacks earlier writes. Nothing "
                + "was changed. Copy the data to it, and run 'holdfast region clear-resync STORE --region \(region)'.",
            region: region
        )
    }

    static func resetting(awaiting regions: [RegionID]) -> Self {
        let names = regions.map(\.rawValue).joined(separator: ", ")
        return Self(
            code: .illegalTransition,
            message:
                "The write-ahead log is being reset, and is waiting for the databases of these regions: \(names). "
                + "Nothing was queued. Start those regions, or see 'holdfast replication status STORE'."
        )
    }

    static func cannotSkip(_ region: RegionID, _ reason: String) -> Self {
        Self(
            code: .illegalTransition,
            message: "Region '\(region)' cannot be skipped: \(reason). Nothing was changed.",
            region: region
        )
    }

    static func notPrimary(_ sender: RegionID, _ lead: Lead) -> Self {
        var error = Self(
            code: .staleEpoch,
            message:
                "Region '\(sender)' cannot write: '\(lead.region)' is the primary, in epoch \(lead.epoch). Send the "
                + "request there.",
            region: lead.region
        )
        error.count = lead.epoch
        return error
    }

    static func logMismatch(_ region: RegionID) -> Self {
        Self(
            code: .needsResync,
            message: "The database of region '\(region)' does not follow the store's write-ahead log. Nothing was "
                + "queued. Replace it with a copy of a healthy database.",
            region: region
        )
    }

    /// The error for an append from a database that is not at the head of the log; its `count` is the head's index.
    static func notAtHead(_ append: WALCommand.Append, _ head: WALPosition) -> Self {
        var error = Self(
            code: .replayPending,
            message:
                "The database of region '\(append.region)' is at index \(append.base.index), which is not the head of "
                + "the write-ahead log at index \(head.index). Nothing was queued. It must catch up from its "
                + "queue.",
            region: append.region
        )
        error.count = head.index
        return error
    }

    /// The error for an append with an outdated fence, the counter that invalidates delayed appends; its `count` is the
    /// current fence.
    static func staleFence(current: UInt64) -> Self {
        var error = Self(
            code: .staleToken,
            message: "The append was prepared before a request was refused. Nothing was queued. Send it with fence "
                + "\(current) if its transaction is still open."
        )
        error.count = current
        return error
    }

    static func resyncClearsAutomatically(_ region: RegionID) -> Self {
        Self(
            code: .illegalTransition,
            message: "With write-ahead replication, the resync flag of region '\(region)' is cleared automatically as "
                + "soon as its database matches the log. Nothing was changed. Replace the database with a copy of a "
                + "healthy one.",
            region: region
        )
    }

    /// The `field` of the error ``needsTarget(_:)``, by which the replay recognises that error as fatal.
    static let walField = "writeAhead"

    static func needsTarget(_ region: RegionID) -> Self {
        var error = Self.invalid(
            field: walField,
            "The queue of region '\(region)' holds a write-ahead log, which only a ReplicatedDatabase or a replica "
                + "can deliver. Nothing was sent. Start the service that owns this store."
        )
        error.region = region
        return error
    }

    // MARK: Errors in a region

    static var outboxNotEmpty: Self {
        Self(
            code: .replayPending,
            message: "The table holdfast_outbox has writes that other regions may lack. Nothing was changed. Follow "
                + "'Moving from an outbox' in Documentation/WriteAhead.md."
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

    /// The words by which the store recognises ``notApplied(_:in:_:)`` in a response; every release has sent them.
    static let notAppliedMarker = "could not apply the entry at index"

    static func notApplied(_ entry: WALEntry, in region: RegionID, _ cause: any Error) -> Self {
        Self(
            code: .replayPending,
            message:
                "Region '\(region)' \(notAppliedMarker) \(entry.position.index), and has rolled "
                + "it back. The store will send it again. The error was: \(cause)",
            region: region
        )
    }

    /// The words by which the store recognises ``cannotCommit(in:_:)`` in a response.
    static let cannotCommitMarker = "cannot commit, so the region sends no heartbeats"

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
