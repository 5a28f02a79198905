package import Metrics
internal import RegionFailover

/// A backend that computes the gauges from the store at each scrape, so that no periodic work has to update them.
package protocol OnDemandMetrics: MetricsFactory {}

/// Creates the metrics of one store, with the user's labels.
package struct MetricScope: Sendable {
    package typealias Labels = [(String, String)]

    var labels: [String: String] = [:]
    /// The backend for this store alone; nil for that of the process.
    package var backend: (any MetricsFactory)?

    package init() {}

    private var factory: any MetricsFactory { backend ?? MetricsSystem.factory }

    /// Whether a backend depends on periodic updates of the gauges.
    package var needsGauges: Bool { !(factory is NOOPMetricsHandler || factory is any OnDemandMetrics) }

    /// Throws `invalidConfiguration` for a label that Prometheus would reject, or that Holdfast sets itself.
    func checkLabels() throws(HoldfastError) {
        for name in labels.keys.sorted() {
            let hasValidBytes = name.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "_") }
            if hasValidBytes, name.first?.isLetter == true, !["region", "state", "reason", "le"].contains(name) {
                continue
            }
            var error = HoldfastError(
                code: .invalidConfiguration,
                message:
                    "\(name.debugDescription) cannot be the name of a label. Use a letter followed by letters, digits "
                    + "or '_', and none of 'region', 'state', 'reason' and 'le'."
            )
            error.field = "metricLabels"
            throw error
        }
    }

    private func dimensions(_ own: Labels) -> Labels { own + labels.sorted { $0.key < $1.key }.map { ($0, $1) } }

    func counter(_ name: MetricName, _ own: Labels = []) -> Counter {
        Counter(label: name.rawValue, dimensions: dimensions(own), factory: factory)
    }

    func timer(_ name: MetricName, _ own: Labels = []) -> Metrics.Timer {
        Metrics.Timer(label: name.rawValue, dimensions: dimensions(own), factory: factory)
    }

    func recorder(_ name: MetricName) -> Recorder {
        Recorder(label: name.rawValue, dimensions: dimensions([]), factory: factory)
    }

    func gauge(_ name: String, _ own: Labels = []) -> Gauge {
        Gauge(label: name, dimensions: dimensions(own), factory: factory)
    }
}

extension RegionID {
    /// The label of a metric that belongs to this region.
    var metricLabels: MetricScope.Labels { [("region", rawValue)] }
}
