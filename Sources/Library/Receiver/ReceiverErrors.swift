internal import HoldfastLMDB
internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

// The errors of the types with which a receiver deduplicates writes: `AppliedSet`, `AppliedTable` and `AppliedLedger`.

extension HoldfastError {
    static func damagedAppliedRows(_ origin: RegionID, _ what: String) -> Self {
        Self(
            code: .damaged,
            message: "The rows of the applied writes of origin '\(origin)' are damaged: \(what). Nothing was changed. "
                + "Restore the rows, or copy the data of the origin again and start without rows.",
            region: origin
        )
    }

    static func malformedAppliedRow(_ row: String) -> Self {
        Self(
            code: .damaged,
            message: "The table holdfast_applied has a row that Holdfast did not write: '\(row)'. Nothing was changed. "
                + "Correct or delete the row."
        )
    }

    static func tooManyOrigins(_ limit: Int, index: Int?) -> Self {
        var error = Self.full(
            nil,
            limit: .origins,
            "A set of identities has at most \(limit) origins. Nothing was changed. Load only the rows of the origins "
                + "that you need, or delete the rows of removed regions."
        )
        error.index = index
        return error
    }

    static func appliedOriginNotLoaded(_ identity: WriteIdentity, _ index: Int?) -> Self {
        var error = Self(
            code: .invalidConfiguration,
            message: "The rows of origin '\(identity.origin)' were not loaded, so it is unknown which of its writes "
                + "were applied. Nothing was changed. Load the rows, and try again.",
            region: identity.origin
        )
        error.field = "origins"
        error.index = index
        error.identity = identity
        return error
    }

    static func appliedBelowFloor(_ identity: WriteIdentity, floor: SeenRanges.Number, _ index: Int?) -> Self {
        var error = Self(
            code: .identityBelowFloor,
            message: "It is unknown whether sequence \(identity.sequence) of '\(identity.origin)', incarnation "
                + "\(identity.incarnation), was applied: identities up to sequence \(floor.sequence) of incarnation "
                + "\(floor.incarnation) are forgotten. Nothing was changed. Compare the write with the receiver's "
                + "data, and leave it out of the call.",
            region: identity.origin
        )
        error.index = index
        error.identity = identity
        error.floor = WriteIdentity(origin: identity.origin, incarnation: floor.incarnation, sequence: floor.sequence)
        return error
    }

    static func appliedConflict(_ identity: WriteIdentity, index: Int, earlier: Int) -> Self {
        var error = Self(
            code: .identityConflict,
            message: "Writes \(earlier) and \(index) of the call differ, but both are sequence \(identity.sequence) "
                + "of '\(identity.origin)', incarnation \(identity.incarnation). None of the writes were applied.",
            region: identity.origin
        )
        error.index = index
        error.identity = identity
        return error
    }

    /// The error for a row or table of a ledger that is missing or cannot be decoded; `what` names it.
    static func damagedLedgerRow(_ what: String, _ error: FormatError) -> Self {
        Self(
            code: .damaged,
            message: "\(what) of the ledger is damaged: \(error.description). Nothing was changed. " + ledgerAdvice
        )
    }

    static let ledgerAdvice =
        "Keep a copy of the directory. Then restore the ledger and the receiver's data from the same backup, or copy "
        + "the data from another region and make a new ledger."

    /// The error that all calls throw once a ledger is poisoned.
    static func ledgerPoisoned(by error: Self) -> Self {
        Self(
            code: .poisoned,
            message:
                "The ledger refuses all calls, because it is unknown what is on the disk: \(error.message) Close it, "
                + "open it again, and apply the same writes again: those that were stored are not applied twice."
        )
    }

    /// Rewords an error from opening or creating a ledger, so that its message refers to a ledger instead of a store.
    func forOpeningLedger(_ path: String) -> Self {
        var error = forLedger(path)
        switch code {
        case .alreadyOpen:
            error.message = "This process has the directory open already. Use that ledger, or close it first."
        case .inUse:
            let user = (try? DirectoryLock.exclusiveHolder(of: path)) ?? "unknown"
            error.message =
                "Another process has the ledger open: its LOCK was last written by \(user). Only one process can open "
                + "a ledger; stop that process first."
        case .networkFileSystem:
            error.message =
                "The directory is on a network file system, where file locks and memory mapping are not reliable "
                + "enough for a ledger. Put it on a local disk."
        default: break
        }
        return error
    }

    /// Adds the ledger's path to an error, and rewords a system error that refers to a store instead of a ledger.
    func forLedger(_ path: String) -> Self {
        var error = at(path)
        switch code {
        case .full where systemCall != nil:
            error.message =
                "There is no room for the ledger to grow in \(FileSystem.location(of: path)). Nothing was stored. "
                + "Free space on the disk, and apply the same writes again."
        case .damaged where systemCall != nil:
            error.message = "The ledger's file is damaged. Nothing was changed. " + Self.ledgerAdvice
        default: break
        }
        return error
    }
}

/// Runs a decoder, and reports its failure as damage to the part of the ledger that `what` names.
func decodingLedger<Result>(
    _ what: @autoclosure () -> String,
    _ body: () throws(FormatError) -> Result
) throws(HoldfastError) -> Result {
    do throws(FormatError) {
        return try body()
    } catch {
        throw .damagedLedgerRow(what(), error)
    }
}
