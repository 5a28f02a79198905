internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayStore

/// Lets other tasks end the delay with which the replays of this process acknowledge what they have delivered.
package final class PendingAcknowledgements: Sendable {
    /// The regions whose queues have such entries.
    private let regions = Lock<Set<RegionID>>([])
    private let waiterCounts = Lock<[RegionID: Int]>([:])
    private let closing = Lock(false)
    /// Wakes a replay when a task begins to wait for it.
    private let demands = QueueSignal()
    /// Wakes the tasks that wait for an acknowledgement.
    private let completions = QueueSignal()

    /// A store that refuses the acknowledgement must not block those tasks.
    static let flushMillisecondsMax: Int64 = 1000

    // MARK: For the replay

    func recordDelivery(to region: RegionID) { regions.withLock { _ = $0.insert(region) } }

    /// Records that the entries have been acknowledged, or will be delivered again.
    func clear(_ region: RegionID) {
        if regions.withLock({ $0.remove(region) }) != nil { completions.wake(region) }
    }

    /// Whether the store is about to close, so that each batch must be acknowledged at once.
    var isClosing: Bool { closing.withLock { $0 } }

    func isAwaited(_ region: RegionID) -> Bool { waiterCounts.withLock { $0[region] != nil } }

    /// Returns a function that returns after `milliseconds`, or once a task begins to wait for the region.
    func timer(for region: RegionID, milliseconds: Int64) -> @Sendable () async -> Void {
        let version = demands.version(of: region)
        return { [demands] in
            await demands.wait(for: region, after: version, atMost: milliseconds, by: Coalescing.Clock())
        }
    }

    // MARK: For other tasks

    /// Until ``endWaiting(for:)``, the replay acknowledges whenever it has nothing to send.
    func beginWaiting(for region: RegionID) {
        let isFirst = waiterCounts.withLock { counts in
            counts[region, default: 0] += 1
            return counts[region] == 1
        }
        if isFirst { demands.wake(region) }
    }

    func endWaiting(for region: RegionID) {
        waiterCounts.withLock { $0[region] = $0[region].flatMap { $0 > 1 ? $0 - 1 : nil } }
    }

    /// Returns once everything that has been delivered to a region so far is acknowledged.
    func flush(_ region: RegionID) async {
        let version = completions.version(of: region)
        guard regions.withLock({ $0.contains(region) }) else { return }
        demands.wake(region)
        await completions.wait(for: region, after: version, atMost: Self.flushMillisecondsMax, by: SystemTime())
    }

    /// Flushes, and ends the delay of all later acknowledgements.
    package func prepareToClose() async {
        closing.withLock { $0 = true }
        await flushAll()
    }

    package func flushAll() async {
        await withDiscardingTaskGroup { group in
            for region in regions.withLock({ $0 }) { group.addTask { await self.flush(region) } }
        }
    }
}

extension FailoverCommand {
    /// Whether delivered entries must be acknowledged first, or the command would count them as undelivered.
    package func needsFlush(by requester: Requester) -> Bool {
        switch self {
        // The replay acknowledges before a command of its own, and cannot wait for itself.
        case .configure, .readmit, .clearResync, .switchover, .demoteAndPromote, .replacePrimary, .pause,
            .setLimits, .setTotalLimits:
            requester != .replay
        case .withContext(let command, _): command.needsFlush(by: requester)
        default: false
        }
    }
}
