package import HoldfastCore
private import HoldfastPlatform
internal import HoldfastTextFormats
internal import Metrics

/// Makes `/metrics` include what the library measures in this process; call it once, before a store is opened.
package func collectLibraryMetrics() { MetricsSystem.bootstrap(LibraryMetrics.shared) }

extension StoreOptions {
    /// Keeps the store's metrics for ``PlugMetrics``, apart from those of other stores in the process.
    package mutating func collectMetricsSeparately() { metrics.backend = LibraryMetrics() }
}

/// A swift-metrics backend for those of the library's metrics that cannot be computed from the store.
final class LibraryMetrics: OnDemandMetrics {
    /// The backend of a node's process.
    static let shared = LibraryMetrics()

    private enum Shape {
        case counter, gauge
        case histogram([Double])
    }

    private static let collected: [MetricName: (shape: Shape, help: String)] = [
        .acceptedBytes: (.counter, "The uncompressed bytes of the writes that were queued for the region."),
        .duplicateWrites: (.counter, "Repeated writes, not queued again."),
        .refusedCalls: (.counter, "Refused appends."),
        .commits: (.counter, "Durable transactions."),
        .callsPerCommit: (.histogram([1, 4, 16, 64, 256, 1024]), "Calls that shared a transaction."),
        .transactionSeconds: (.histogram(Histogram.seconds), "Duration of a transaction."),
        .syncSeconds: (.histogram(Histogram.seconds), "Duration of a commit, which is mostly the disk's sync."),
        .sentWrites: (.counter, "Entries sent."),
        .redeliveredWrites: (.counter, "Entries sent again."),
        .sendSeconds: (.histogram(Histogram.seconds), "Duration of successful sends."),
        .batchEntries: (.gauge, "The current limit on the entries in a batch."),
        .rateLimit: (.gauge, "The current rate limit, in entries per second; 0 means no limit."),
        .secondsToDrained: (.gauge, "The estimated time until the queue is empty; -1 if it is unknown."),
        .primaryBlockedSeconds: (.gauge, "For how long the primary has been unable to confirm writes."),
    ]

    /// The samples of one metric, for one region or for the whole store.
    private final class Series: CounterHandler, RecorderHandler, TimerHandler {
        let state: Lock<(count: UInt64, last: Double, histogram: Histogram?)>

        init(_ shape: Shape) {
            var histogram: Histogram?
            if case .histogram(let bounds) = shape { histogram = Histogram(bounds: bounds) }
            state = Lock((0, 0, histogram))
        }

        func increment(by amount: Int64) { state.withLock { $0.count &+= UInt64(clamping: amount) } }
        func reset() { state.withLock { $0.count = 0 } }
        func recordNanoseconds(_ duration: Int64) { record(Double(duration) / 1e9) }
        func record(_ value: Int64) { record(Double(value)) }

        func record(_ value: Double) {
            state.withLock {
                $0.last = value
                $0.histogram?.record(value)
            }
        }
    }

    /// The series of each metric by region; those of the whole store have the empty name.
    private let all = Lock<[MetricName: [String: Series]]>([:])

    /// Adds the metrics of the store and of the present `regions`.
    func add(to exposition: inout Exposition, regions: [RegionID], isSending: Bool) {
        let all = all.withLock { $0 }
        for name in MetricName.allCases {
            guard let (shape, help) = Self.collected[name] else { continue }
            let samples = ([""] + regions.map(\.rawValue)).compactMap { region in
                all[name]?[region].map { series in
                    (labels: region.isEmpty ? [] : [("region", region)], state: series.state.withLock { $0 })
                }
            }
            switch shape {
            case .counter:
                exposition.add(name.rawValue, .counter, help: help, samples.map { ($0.labels, .whole($0.state.count)) })
            case .gauge:
                // The gauges describe the replay, so those of a former leader are out of date.
                guard isSending else { continue }
                exposition.add(name.rawValue, .gauge, help: help, samples.map { ($0.labels, .real($0.state.last)) })
            case .histogram:
                let histograms = samples.compactMap { sample in sample.state.histogram.map { (sample.labels, $0) } }
                exposition.add(name.rawValue, help: help, histograms: histograms)
            }
        }
    }

    // MARK: MetricsFactory

    private func series(_ label: String, _ dimensions: [(String, String)]) -> Series? {
        guard let name = MetricName(rawValue: label), let shape = Self.collected[name]?.shape else { return nil }
        let region = dimensions.first { $0.0 == "region" }?.1 ?? ""
        return all.withLock { all in
            let series = all[name]?[region] ?? Series(shape)
            all[name, default: [:]][region] = series
            return series
        }
    }

    func makeCounter(label: String, dimensions: [(String, String)]) -> any CounterHandler {
        series(label, dimensions) ?? NOOPMetricsHandler.instance
    }

    func makeRecorder(label: String, dimensions: [(String, String)], aggregate: Bool) -> any RecorderHandler {
        series(label, dimensions) ?? NOOPMetricsHandler.instance
    }

    func makeTimer(label: String, dimensions: [(String, String)]) -> any TimerHandler {
        series(label, dimensions) ?? NOOPMetricsHandler.instance
    }

    // A series outlives its handles, so that a counter goes on when a replica replaces its store.
    func destroyCounter(_ handler: any CounterHandler) {}
    func destroyRecorder(_ handler: any RecorderHandler) {}
    func destroyTimer(_ handler: any TimerHandler) {}
}
