internal import Platform
package import RegionFailover
internal import ReplayStore

/// What the replays of a controller and the clients of its socket know of each other.
package final class ConsumerRegistry: Sendable {
    fileprivate struct Use: Hashable {
        let region: RegionID
        let interrupts: Bool
    }

    private let statuses = Lock<[RegionID: Lock<ReplayStatus>]>([:])
    fileprivate let uses = Lock<Set<Use>>([])

    private let failovers = Lock<[FailoverReason: UInt64]>([:])

    package init() {}

    /// Counts a change of the acting primary that this process has made.
    package func countFailover(_ event: FailoverEvent, isAutomatic: Bool) {
        var reason: FailoverReason = isAutomatic ? .automatic : .demanded
        if case .switchedOver = event.kind { reason = .switchover }
        failovers.withLock { $0[reason, default: 0] += 1 }
    }

    package func failovers(_ reason: FailoverReason) -> UInt64 { failovers.withLock { $0[reason, default: 0] } }

    /// The status of the replay that sends to a region; nil if none does.
    func status(of region: RegionID) -> ReplayStatus? { statuses.withLock { $0[region] }?.withLock { $0 } }

    /// Shows the status of a replay; nil removes it.
    func show(_ status: Lock<ReplayStatus>?, of region: RegionID) { statuses.withLock { $0[region] = status } }

    /// Whether a client takes the entries of a queue, so that nothing is to be sent from it meanwhile.
    func isInterrupted(_ region: RegionID) -> Bool {
        uses.withLock { $0.contains(Use(region: region, interrupts: true)) }
    }

    /// Whether a client sends a queue.
    func isClaimed(_ region: RegionID) -> Bool { uses.withLock { $0.contains(Use(region: region, interrupts: false)) } }

    /// Gives a client the batches of a queue, until the result is released.
    ///
    /// `interrupts`: Whether the client takes the entries away, as `holdfast drain` does, instead of sending them.
    func lend(_ region: RegionID, interrupts: Bool, _ signal: QueueSignal) throws(HoldfastError) -> ConsumerClaim {
        let use = Use(region: region, interrupts: interrupts)
        guard uses.withLock({ $0.insert(use).inserted }) else {
            throw HoldfastError(
                code: .replayerActive,
                message: "Another client of the service is consuming the queue of region '\(region)'. Stop that "
                    + "client first.",
                region: region
            )
        }
        return ConsumerClaim(self, use, signal)
    }
}

/// Why the acting primary has changed.
package enum FailoverReason: String, CaseIterable, Sendable {
    /// The failure detector has replaced a silent primary.
    case automatic
    /// A client has asked for a failover.
    case demanded
    /// A client has asked for a switchover.
    case switchover
}

/// The right of a client to the batches of a queue, until this object is released.
final class ConsumerClaim: Sendable {
    private let board: ConsumerRegistry
    private let use: ConsumerRegistry.Use
    private let signal: QueueSignal

    fileprivate init(_ board: ConsumerRegistry, _ use: ConsumerRegistry.Use, _ signal: QueueSignal) {
        (self.board, self.use, self.signal) = (board, use, signal)
    }

    var interrupts: Bool { use.interrupts }

    deinit {
        board.uses.withLock { _ = $0.remove(use) }
        signal.wake(use.region)
    }
}
