package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A change of a store's write-ahead log.
///
/// The rules R1 to R10 that the comments in this folder cite are in the article "Write-ahead replication".
package enum WALCommand: Sendable, Hashable {
    /// Switches the deployment to write-ahead replication, unless it uses that already.
    ///
    /// `nonce`: A random number for the log's ID, since replicas must not draw their own.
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

    /// The conditions and the effect of an append.
    package struct Append: Sendable, Hashable {
        /// The sender.
        package var region: RegionID
        /// The log that the sender's database follows.
        package var log: UInt64
        /// The position of the sender's database before the entries.
        package var base: WALPosition
        /// The position of the last entry; `base` if there is none.
        package var head: WALPosition
        /// The store's fence, as far as the sender knows it.
        package var fence: UInt64
        /// Whether the sender is about to report a refused request, which requires a new fence.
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
