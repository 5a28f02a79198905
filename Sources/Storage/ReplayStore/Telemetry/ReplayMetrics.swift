private import HoldfastPlatform
private import Metrics
package import RegionFailover

/// The metrics of the replay to one region.
package struct ReplayMetrics: Sendable {
    private let sent: Counter
    private let redelivered: Counter
    private let failures: Counter
    private let duration: Metrics.Timer
    private let makeGauges: @Sendable () -> Gauges
    /// Nil while the region is not part of the deployment.
    private let gauges: Lock<Gauges?>

    private struct Gauges: Sendable {
        let batch: Gauge
        let rate: Gauge
        let toDrained: Gauge
        let blockedSeconds: Gauge
    }

    package init(_ region: RegionID, _ scope: MetricScope) {
        let labels = region.metricLabels
        sent = scope.counter(.sentWrites, labels)
        redelivered = scope.counter(.redeliveredWrites, labels)
        failures = scope.counter(.failedSends, labels)
        duration = scope.timer(.sendSeconds, labels)
        makeGauges = {
            func gauge(_ name: MetricName) -> Gauge { scope.gauge(name.rawValue, labels) }
            let blockedSeconds = gauge(.primaryBlockedSeconds)
            blockedSeconds.record(0)
            return Gauges(
                batch: gauge(.batchEntries),
                rate: gauge(.rateLimit),
                toDrained: gauge(.secondsToDrained),
                blockedSeconds: blockedSeconds
            )
        }
        gauges = Lock(makeGauges())
    }

    /// Counts the `entries` of a batch that is about to be sent, of which `repeated` have been sent before.
    package func recordSend(_ entries: Int, repeated: UInt64) {
        sent.increment(by: entries)
        if repeated > 0 { redelivered.increment(by: Int64(clamping: repeated)) }
    }

    /// Reports how long a successful send took.
    package func recordDelivery(milliseconds: Int64) { duration.recordMilliseconds(milliseconds) }

    /// Counts a failed send.
    package func countFailure() { failures.increment() }

    /// Reports for how long the region, as the primary, has been unable to confirm writes.
    package func blocked(milliseconds: Int64) {
        gauges.withLock { $0?.blockedSeconds.record(Double(milliseconds) / 1000) }
    }

    /// Reports the replay's current rate limit and batch size, and the estimated time to empty the queue at its recent
    /// speed.
    ///
    /// `rate`: The rate limit in entries per second; nil for no limit, which is reported as 0.
    package func recordPace(rate current: Double?, batch entries: Int, secondsToDrained: Double?) {
        gauges.withLock { gauges in
            gauges = gauges ?? makeGauges()
            gauges?.batch.record(entries)
            gauges?.rate.record(current ?? 0)
            gauges?.toDrained.record(secondsToDrained ?? -1)
        }
    }

    /// Removes the gauges of a region that has left the deployment; the next report of the pace creates them again.
    package func removeGauges() {
        guard let removed = gauges.withLock({ $0.take() }) else { return }
        for gauge in [removed.batch, removed.rate, removed.toDrained, removed.blockedSeconds] { gauge.destroy() }
    }
}
