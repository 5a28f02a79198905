package import ReplayStore

/// The exit codes of `holdfast` and `holdfast-node`; the numbers are from `sysexits.h`.
package enum ExitStatus: Int32, Sendable {
    /// The store is undamaged and refused the call, or another error happened.
    case other = 1
    case usage = 64
    /// The store is damaged, or the input is malformed.
    case damaged = 65
    case notFound = 66
    case alreadyExists = 73
    case ioFailed = 74
    case inUse = 75
    case notPermitted = 77
    case formatTooNew = 78
}

extension HoldfastError {
    /// The process's exit code for this error; this is the only place that maps error codes to exit codes.
    package var status: ExitStatus {
        switch code {
        case .unknownRegion, .invalidConfiguration: .usage
        case .damaged, .incomplete, .digestMismatch, .needsSnapshot: .damaged
        case .poisoned where cause == .damaged: .damaged
        // These errors mean that the input is invalid, so they share the exit code of a malformed line.
        case .tooLarge, .identityConflict: .damaged
        case .notFound: .notFound
        case .alreadyExists: .alreadyExists
        case .ioFailed, .poisoned, .outcomeUnknown: .ioFailed
        case .inUse, .alreadyOpen, .replayerActive, .overloaded, .logUnavailable, .closed: .inUse
        case .notPermitted: .notPermitted
        case .formatTooNew, .unknownCommand: .formatTooNew
        // The store is undamaged and refused the call: noSecondaryAvailable, illegalTransition, replayPending,
        // needsResync, staleEpoch, full, identityBelowFloor, positionOutOfRange, networkFileSystem, backup,
        // replicatedStore, and future codes.
        default: .other
        }
    }
}
