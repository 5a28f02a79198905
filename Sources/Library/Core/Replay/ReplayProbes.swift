internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Periodically probes the liveness of one region while it responds to no batches.
///
/// Only a response counts as a heartbeat. The first one after an outage also cancels a send that began during the outage.
final class ReplayProbes: Sendable {
    /// False under write-ahead replication, where only a response from the database shows that a region is alive.
    let areHeartbeats = Lock(true)
    /// Whether a web page counts as the region's own response.
    let acceptsWebPages = Lock(false)
    /// The record of the region's deliveries, as the replay has last read it.
    let deliveries = Lock(DeliveryRecord())
    private let findings: Lock<RegionFindings>
    private let queues: any ReplayQueues
    private let region: RegionID
    private let probe: RegionProbe
    private let state = Lock(ProbeSchedule(heardAt: 0))
    /// Signalled when the region responds after an outage, which cancels the sends that began during the outage.
    private let returns = QueueSignal()
    /// Wakes ``run()`` after a failed send or probe, so that it switches to the shorter probe interval.
    private let failures = QueueSignal()

    private static let responseTimeoutMilliseconds: Int64 = 5000
    /// A region whose response is overdue by more than this is considered to have had an outage.
    private static let awayMilliseconds: Int64 = 2000

    init(
        _ queues: any ReplayQueues,
        _ region: RegionID,
        _ findings: Lock<RegionFindings>,
        _ probe: @escaping RegionProbe
    ) {
        (self.queues, self.region, self.findings, self.probe) = (queues, region, findings, probe)
    }

    private var now: Int64 { queues.source.elapsedMilliseconds }

    /// Records a response from the region; returns whether it ends an outage.
    @discardableResult
    func recordResponse() -> Bool {
        state.withLock { [now] state in
            defer { state = ProbeSchedule(heardAt: now, yieldsUntil: state.yieldsUntil) }
            return now - (state.unansweredSince ?? now) > Self.awayMilliseconds
        }
    }

    /// Reports the heartbeat for a response that has delivered nothing.
    func reportHeartbeat() async {
        guard areHeartbeats.withLock({ $0 }) else { return queues.heartbeats.wake(region) }
        await queues.recordResponse(from: region)
    }

    /// Records that a send or probe has failed, so that the next probe comes sooner, or after the region's delay.
    func recordFailure(retryAfterMilliseconds delay: Int64? = nil) {
        let isFirst = state.withLock { [now] in $0.recordFailure(retryAfterMilliseconds: delay, at: now) }
        if isFirst { failures.wake(region) }
    }

    /// Leaves the region's rate limit to the batch that is sent after this time; nil if none waits for a limit.
    func yield(milliseconds: Int64?) {
        state.withLock { [now] in $0.yield(milliseconds: milliseconds, at: now) }
    }

    /// Returns a function that waits until the region next recovers from an outage.
    func recoveryWaiter() -> @Sendable () async -> Void {
        let known = returns.version(of: region)
        return { [returns, region] in await returns.wait(for: region, after: known) }
    }

    /// Probes until the task is cancelled.
    ///
    /// Probes can overlap, because a request to an unreachable region can hang for a long time.
    func run() async {
        state.withLock { $0.heardAt = now }
        await withDiscardingTaskGroup { group in
            var askedAt: Int64?
            while !Task.isCancelled {
                let version = failures.version(of: region)
                let schedule = state.withLock { $0 }
                let suspectAfter = queues.suspectAfterMilliseconds
                let left = askedAt.map { schedule.nextProbe(after: $0, suspectAfter: suspectAfter, at: now) - now } ?? 0
                guard left <= 0 else {
                    // Wake at least once a second, because the interval may become shorter meanwhile.
                    await failures.wait(for: region, after: version, atMost: min(left, 1000), by: queues.source)
                    continue
                }
                askedAt = now
                state.withLock { $0.unansweredSince = $0.unansweredSince ?? askedAt }
                group.addTask { await self.sendProbe() }
            }
            group.cancelAll()
        }
    }

    private func sendProbe() async {
        do {
            let known = deliveries.withLock { $0 }
            let response = try await queues.source.run(within: Self.responseTimeoutMilliseconds) {
                try await self.probe(known.confirmed)
            }
            guard let response else { return recordFailure() }
            if let delay = response.delayMilliseconds { yield(milliseconds: delay) }
            guard !response.isWebPage || acceptsWebPages.withLock({ $0 }) else {
                return recordFailure(retryAfterMilliseconds: response.delayMilliseconds)
            }
            let isNews = findings.withLock { findings in
                if response.isMissing { findings.missing = known.resyncs }
                return findings.add(epoch: response.epoch) || response.isMissing
            }
            // Only the replay's own task changes the store.
            if isNews { queues.signal.wake(region) }
        } catch {
            let delay = (error as? RegionUnavailable)?.retryAfterMilliseconds
            if let delay { yield(milliseconds: delay) }
            return recordFailure(retryAfterMilliseconds: delay)
        }
        let isBack = recordResponse()
        await reportHeartbeat()
        if isBack { returns.wake(region) }
    }
}
