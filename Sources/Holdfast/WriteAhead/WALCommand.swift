package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A command that changes a store's write-ahead log.
///
/// The rules R1 to R10 that the comments in this folder cite are defined in `Documentation/WriteAhead.md`.
package enum WALCommand: Sendable, Hashable {
    /// Switches the deployment to write-ahead replication, unless it already uses it.
    ///
    /// `nonce`: A random number for the log's ID, chosen by the proposer so that the command is deterministic.
    case start(nonce: UInt64)
    /// Begins a reset; with `ifLog`, only if the log still has that ID.
    case reset(ifLog: UInt64?, nonce: UInt64)
    /// Lets the running reset finish without a region.
    case skip(RegionID)
    /// Queues entries for every region.
    case append(Append, [LogFrame])
    /// Records a database's response to a claim.
    case claimed(RegionID, log: UInt64, DatabaseCursor)
    /// Records a database's response to a probe or a batch.
    case report(RegionID, Report)

    /// The preconditions and the effect of an append.
    package struct Append: Sendable, Hashable {
        /// The sender.
        package var region: RegionID
        /// The log that the sender's database follows.
        package var log: UInt64
        /// The position of the sender's database before the entries.
        package var base: WALPosition
        /// The position of the last entry; `base` if there is none.
        package var head: WALPosition
        /// The sender's last known value of the fence, a counter that invalidates delayed appends (R10).
        package var fence: UInt64
        /// Whether to increment the fence, because the sender is about to report a rejected request.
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
        /// The ID of the log at the time of the send.
        package var log: UInt64
        package var cursor: DatabaseCursor
        /// Whether the database has everything that was sent.
        package var fits: Bool
        /// The last entry of the batch; nil for a probe.
        package var through: FailoverCommand.QueuePlace?

        package init(log: UInt64, cursor: DatabaseCursor, fits: Bool, through: FailoverCommand.QueuePlace?) {
            (self.log, self.cursor, self.fits, self.through) = (log, cursor, fits, through)
        }
    }
}
