package import RegionFailover
package import ReplayStore

/// The outcome of a command: its result, or a rejection that changed nothing.
package enum FailoverOutcome: Sendable, Hashable {
    case done
    case events([FailoverEvent])
    case promotion(Promotion)
    case appended([AppendReceipt])
    case acknowledged(AcknowledgeReceipt)
    case drained(DrainReceipt)
    /// A number whose meaning depends on the command.
    ///
    /// It is the number of entries that were parked or removed, or of dead letters that were retried or dropped, and
    /// `isLast` says whether none are left to process. It can also be the number of a new pending failover or
    /// switchover, or the fence of the write-ahead log.
    case count(UInt64, isLast: Bool)
    case refused(HoldfastError)

    /// The events that the failover state machine emitted.
    package var events: [FailoverEvent] {
        switch self {
        case .events(let events): events
        case .promotion(let promotion): promotion.events
        default: []
        }
    }

    /// The old and the new primary of a promotion.
    ///
    /// - Throws: `damaged` if the outcome is that of another kind of command.
    package var promotion: Promotion {
        get throws(HoldfastError) {
            guard case .promotion(let promotion) = self else { throw Self.wrong }
            return promotion
        }
    }

    /// The receipt of an acknowledgement.
    ///
    /// - Throws: `damaged` if the outcome is that of another kind of command.
    package var acknowledged: AcknowledgeReceipt {
        get throws(HoldfastError) {
            guard case .acknowledged(let receipt) = self else { throw Self.wrong }
            return receipt
        }
    }

    /// The number of entries or dead letters that the command processed, and whether none are left to process.
    ///
    /// - Throws: `damaged` if the outcome is that of another kind of command.
    package var processed: StoreTransaction.Processed {
        get throws(HoldfastError) {
            guard case .count(let count, let isLast) = self else { throw Self.wrong }
            return StoreTransaction.Processed(count: count, isLast: isLast)
        }
    }

    /// The error for an outcome that belongs to a different kind of command.
    package static let wrong = HoldfastError(
        code: .damaged,
        message: "The stored outcome of a command belongs to another kind of command."
    )
}
