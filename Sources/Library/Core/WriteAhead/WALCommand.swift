package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A command that changes a store's write-ahead log.
///
/// The rules R1 to R10 that the comments in this folder cite are defined in `Documentation/Internals/WriteAhead.md`.
package enum WALCommand: Sendable, Hashable {
    /// Switches the deployment to write-ahead replication, unless it already uses it.
    ///
    /// `nonce`: A random number for the log's ID, chosen by the proposer so that the command is deterministic.
    case start(nonce: UInt64)
    /// Ends write-ahead replication, so that the store accepts plain appends again.
    case stop
    /// Begins a reset, which gives the log a new ID and empties the queues; with `ifLog`, only if the log still has
    /// that ID.
    case reset(ifLog: UInt64?, nonce: UInt64)
    /// Lets the running reset of the log finish without waiting for this region's database.
    case skip(RegionID)
    /// Appends the primary's entries to the log, which queues them for every region.
    case append(Append, [LogFrame])
    /// Records, during a reset, which log a region's database follows and how far it has applied it.
    case claimed(RegionID, log: UInt64, DatabaseCursor)
    /// Records a database's response to a probe or a batch.
    case report(RegionID, Report)
    /// Requests a whole pass of the comparison of rows; the outcome is the number of the request.
    case verify
    /// Stores the findings and the progress of the comparison.
    case compared(ComparisonReport)

    /// The preconditions of an append to the write-ahead log, and the head and fence that result from it.
    package struct Append: Sendable, Hashable {
        /// The region that sends the entries, which must be the primary.
        package var region: RegionID
        /// The log that the sender's database follows.
        package var log: UInt64
        /// The log position of the sender's database before these entries, which must be the head of the log.
        package var base: WALPosition
        /// The log position of the last appended entry, which becomes the new head; `base` if there are no entries.
        package var head: WALPosition
        /// The sender's last known value of the fence, a counter that invalidates delayed appends (R10).
        package var fence: UInt64
        /// Whether to increment the fence, because the sender is about to report a rejected request to a client.
        ///
        /// A delayed earlier attempt of that request then cannot reach the log.
        package var raisesFence: Bool

        package init(
            region: RegionID,
            log: UInt64,
            base: WALPosition,
            head: WALPosition,
            fence: UInt64,
            raisesFence: Bool
        ) {
            (self.region, self.log, self.base, self.head) = (region, log, base, head)
            (self.fence, self.raisesFence) = (fence, raisesFence)
        }
    }

    /// A database's response to a probe or a batch.
    package struct Report: Sendable, Hashable {
        /// The ID that the log had when the probe or batch was sent.
        package var log: UInt64
        package var cursor: DatabaseCursor
        /// Whether the database follows this log and has applied everything that was sent.
        package var matchesLog: Bool
        /// The queue position of the batch's last entry, up to which the queue is acknowledged; nil for a probe.
        package var through: FailoverCommand.QueuePlace?

        package init(log: UInt64, cursor: DatabaseCursor, matchesLog: Bool, through: FailoverCommand.QueuePlace?) {
            (self.log, self.cursor, self.matchesLog, self.through) = (log, cursor, matchesLog, through)
        }
    }
}
