internal import HoldfastPlatform
package import RegionFailover
internal import ReplayStore

/// Tracks the consumers of a controller's queues: its own replays, and the clients of its control socket.
package final class ConsumerRegistry: Sendable {
    fileprivate struct Use: Hashable {
        let region: RegionID
        let interrupts: Bool
    }

    private let statuses = Lock<[RegionID: Lock<ReplayStatus>]>([:])
    private let failures = Lock<[RegionID: [FailedSend.Reason: UInt64]]>([:])
    fileprivate let uses = Lock<Set<Use>>([])

    package let acknowledgements = PendingAcknowledgements()
    /// Connects the replays for the comparison of rows.
    let samples = SampleExchange()

    package init() {}

    /// The status of the replay that sends to a region; nil if none does.
    package func status(of region: RegionID) -> ReplayStatus? { statuses.withLock { $0[region] }?.withLock { $0 } }

    /// The number of this process's failed sends to a region, including those of replays that have ended.
    package func failedSends(to region: RegionID) -> [FailedSend.Reason: UInt64] {
        failures.withLock { $0[region] ?? [:] }
    }

    func countFailedSend(to region: RegionID, _ reason: FailedSend.Reason) {
        failures.withLock { $0[region, default: [:]][reason, default: 0] += 1 }
    }

    /// Registers the status of the replay to a region, so that health reports can read it; nil unregisters it.
    func register(_ status: Lock<ReplayStatus>?, of region: RegionID) { statuses.withLock { $0[region] = status } }

    /// Whether a client is draining the queue, in which case no replay may send from it.
    func isInterrupted(_ region: RegionID) -> Bool {
        uses.withLock { $0.contains(Use(region: region, interrupts: true)) }
    }

    /// Whether a client has claimed the queue in order to replay it.
    func isClaimed(_ region: RegionID) -> Bool { uses.withLock { $0.contains(Use(region: region, interrupts: false)) } }

    /// Claims a queue for a client, until the returned object is released.
    ///
    /// `interrupts`: Whether the client drains the entries, as `holdfast drain` does, instead of delivering them.
    func claimForClient(_ region: RegionID, interrupts: Bool, _ signal: QueueSignal) throws(HoldfastError)
        -> ConsumerClaim
    {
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

/// A control-socket client's exclusive right to replay or to drain a queue, which lasts until this object is released.
final class ConsumerClaim: Sendable {
    private let registry: ConsumerRegistry
    private let use: ConsumerRegistry.Use
    private let signal: QueueSignal

    fileprivate init(_ registry: ConsumerRegistry, _ use: ConsumerRegistry.Use, _ signal: QueueSignal) {
        (self.registry, self.use, self.signal) = (registry, use, signal)
    }

    var interrupts: Bool { use.interrupts }

    deinit {
        registry.uses.withLock { _ = $0.remove(use) }
        signal.wake(use.region)
    }
}
