internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Periodically probes the liveness of one region while it responds to no batches.
///
/// Only a response counts as a heartbeat. The first one after an outage also cancels a send that began during the outage.
///
/// A probe comes at the latest halfway to the deadline at which the region would become suspect, so that a region that
/// returns shortly before it is heard in time. While a batch waits for a rate limit, no other probes are sent, because
/// each one may use up the request that the batch is waiting for.
final class ReplayProbes: Sendable {
    private struct State: Sendable {
        /// When the region last responded, or when the probes began.
        var heardAt: Int64
        /// When the first probe since then was sent.
        var unansweredSince: Int64?
        /// Whether a probe or a send has failed since then.
        var hasFailed = false
        /// Until when a batch waits for the region's rate limit.
        var yieldsUntil = Int64.min
    }

    /// False under write-ahead replication, where only a response from the database shows that a region is alive.
    let areHeartbeats = Lock(true)
    /// The record of the region's deliveries, as the replay has last read it.
    let deliveries = Lock(DeliveryRecord())
    private let findings: Lock<RegionFindings>
    private let queues: any ReplayQueues
    private let region: RegionID
    private let probe: RegionProbe
    private let state = Lock(State(heardAt: 0))
    /// Signalled when the region responds after an outage, which cancels the sends that began during the outage.
    private let returns = QueueSignal()
    /// Wakes ``run()`` after a failed send or probe, so that it switches to the shorter probe interval.
    private let failures = QueueSignal()

    /// The interval between probes after a failure.
    private static let retryMilliseconds: Int64 = 250
    /// The lower bound of the usual interval, which is a quarter of `suspectAfterMilliseconds`.
    private static let shortestMilliseconds: Int64 = 100
    private static let responseTimeoutMilliseconds: Int64 = 5000
    /// A region whose response is overdue by more than this is considered to have had an outage.
    private static let awayMilliseconds: Int64 = 2000
    /// The time for the batch that follows a wait to get its response.
    private static let marginMilliseconds: Int64 = 500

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
            defer { state = State(heardAt: now, yieldsUntil: state.yieldsUntil) }
            return now - (state.unansweredSince ?? now) > Self.awayMilliseconds
        }
    }

    /// Reports the heartbeat for a response that has delivered nothing.
    func reportHeartbeat() async {
        guard areHeartbeats.withLock({ $0 }) else { return queues.heartbeats.wake(region) }
        await queues.recordResponse(from: region)
    }

    /// Records that a send or probe has failed, so that the next probe comes sooner.
    func recordFailure() {
        if !state.withLock({ exchange(&$0.hasFailed, with: true) }) { failures.wake(region) }
    }

    /// Leaves the region's rate limit to the batch that is sent after this time; nil if none waits for a limit.
    func yield(milliseconds: Int64?) {
        let end = milliseconds.map { now + min($0, ReplayWait.askedMax) + Self.marginMilliseconds }
        state.withLock { state in state.yieldsUntil = end.map { max(state.yieldsUntil, $0) } ?? .min }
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
                let left = askedAt.map { nextProbe(after: $0) - now } ?? 0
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

    /// The time of the probe that follows the one at `askedAt`.
    private func nextProbe(after askedAt: Int64) -> Int64 {
        let state = state.withLock { $0 }
        let usual = max(Self.shortestMilliseconds, queues.suspectAfterMilliseconds / 4)
        let last = max(state.heardAt, askedAt)
        // Halving ends within a twelfth of `suspectAfterMilliseconds` before the deadline.
        let left = 4 * usual - (last - state.heardAt)
        let halfway = left > usual / 3 ? left / 2 : usual
        guard now >= state.yieldsUntil else {
            // After a response, a batch that is due in time asks in place of the probe.
            let isBatchInTime = !state.hasFailed && state.yieldsUntil - last < left - usual / 3
            return max(last + halfway, isBatchInTime ? state.yieldsUntil : .min)
        }
        return last + min(halfway, usual, state.hasFailed ? Self.retryMilliseconds : usual)
    }

    private func sendProbe() async {
        do {
            let known = deliveries.withLock { $0 }
            let response = try await queues.source.run(within: Self.responseTimeoutMilliseconds) {
                try await self.probe(known.confirmed)
            }
            guard let response else { return recordFailure() }
            if let delay = response.delayMilliseconds { yield(milliseconds: delay) }
            let isNews = findings.withLock { findings in
                if response.isMissing { findings.missing = known.resyncs }
                return findings.add(epoch: response.epoch) || response.isMissing
            }
            // Only the replay's own task changes the store.
            if isNews { queues.signal.wake(region) }
        } catch {
            if let delay = (error as? RegionUnavailable)?.retryAfterMilliseconds { yield(milliseconds: delay) }
            return recordFailure()
        }
        let isBack = recordResponse()
        await reportHeartbeat()
        if isBack { returns.wake(region) }
    }
}
