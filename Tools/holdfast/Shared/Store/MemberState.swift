import HoldfastCore
import HoldfastPlatform
import RaftApply

/// Whether the replica or the plug in a directory works.
enum MemberState {
    /// It has stopped for this reason, and applies and delivers nothing more.
    case stopped(String)
    /// It has applied everything that its cluster has committed.
    case current
    /// It runs, but could not confirm that it is up to date.
    case unconfirmed(Staleness)
    /// No process has it open, and the last one did not stop with an error.
    case notRunning

    /// The codes of the errors with which a replica stops.
    private static let failures: [HoldfastError.Code] = [
        .logWentBack, .logConflict, .unknownCommand, .digestMismatch, .needsSnapshot, .poisoned, .ioFailed,
    ]

    /// Returns nil unless `place` is the directory of a replica.
    ///
    /// `staleness`: The result of waiting for the replica.
    init?(_ place: StoreLocation, _ staleness: Staleness?) {
        guard place.isReplica else { return nil }
        let isRunning = (try? DirectoryLock.exclusiveHolder(of: place.store)) != nil
        if isRunning, staleness == nil {
            self = .current
        } else if let reason = FailoverStateMachine.recordedFailure(at: place.socket) {
            self = .stopped(reason)
        } else if let cause = staleness?.cause, Self.failures.contains(cause.code) {
            // A replica whose disk has failed leaves no record.
            self = .stopped("\(cause)")
        } else {
            self = isRunning ? staleness.map(Self.unconfirmed) ?? .notRunning : .notRunning
        }
    }

    var failure: String? { if case .stopped(let reason) = self { reason } else { nil } }

    /// Whether the member can use its log; nil if that is not known.
    var isLogReachable: Bool? {
        switch self {
        case .current: true
        case .unconfirmed(let staleness):
            [.logUnavailable, .outcomeUnknown].contains(staleness.cause?.code) ? false : nil
        case .stopped, .notRunning: nil
        }
    }
}

extension StoreLocation {
    /// Whether this is the directory of a plug that has ignored a restore, and was not rolled back since.
    var hasIgnoredRestore: Bool { isReplica && FailoverStateMachine.hasIgnoredRestore(at: socket) }
}
