package import RegionFailover
internal import ReplayFormat
package import ReplayStore

// The errors of write-ahead replication that come from the store.

extension HoldfastError {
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
                + "was changed. \(ResyncAdvice.steps(region: region.rawValue))",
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

    package static func notPrimary(_ sender: RegionID, _ lead: Lead) -> Self {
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

    /// The words by which the store recognises a region's report that an entry has failed; every release has sent them.
    package static let notAppliedMarker = "could not apply the entry at index"
    /// The words by which the store recognises a region's report that its database cannot commit.
    package static let cannotCommitMarker = "cannot commit, so the region sends no heartbeats"
}
