private import HoldfastCore
private import HoldfastPlatform
package import HoldfastTextFormats

/// The number and the duration of a node's HTTP requests, by route and status.
package final class RequestMetrics: Sendable {
    /// The route under which a request is counted.
    ///
    /// All requests without a route share one label, so that clients cannot create new time series.
    package struct Label: Sendable {
        fileprivate let route: Route?

        package init() { route = nil }
        package init(_ request: APIRequest) { route = request.route }
    }

    private struct Series: Hashable {
        var route: ObjectIdentifier?
        var status: Int
    }

    private struct State {
        var durations: [Series: Histogram] = [:]
        var lastUsedAt: Int64?
        var lastReadyAt: Int64?
    }

    private let state = Lock(State())

    package init() {}

    /// The time since the last response, ignoring probes and scrapes; nil if there has been none.
    var idleMilliseconds: Int64? { state.withLock { $0.lastUsedAt }.map { System.elapsedMilliseconds - $0 } }

    /// Whether `/ready` has returned 200 within the last `milliseconds`.
    func hasReportedReady(within milliseconds: Int64) -> Bool {
        state.withLock { $0.lastReadyAt }.map { System.elapsedMilliseconds - $0 < milliseconds } ?? false
    }

    package func record(_ label: Label, status: Int, seconds: Double) {
        let series = Series(route: label.route.map { ObjectIdentifier($0) }, status: status)
        state.withLock { state in
            state.durations[series, default: Histogram(bounds: Histogram.seconds)].record(seconds)
            if label.route?.isMonitoring == false {
                state.lastUsedAt = System.elapsedMilliseconds
            } else if status == 200, label.route?.path == "/ready" {
                state.lastReadyAt = System.elapsedMilliseconds
            }
        }
    }

    package func add(to exposition: inout Exposition) {
        let durations = state.withLock { $0.durations }.sorted { $0.key.status < $1.key.status }
        var histograms: [([(String, String)], Histogram)] = []
        for route in Route.all as [Route?] + [nil] {
            let labels = [("method", route?.method ?? "other"), ("route", route?.path ?? "other")]
            for (series, histogram) in durations where series.route == route.map({ ObjectIdentifier($0) }) {
                histograms.append((labels + [("status", "\(series.status)")], histogram))
            }
        }
        exposition.add(
            "holdfast_http_requests_total",
            .counter,
            help: "HTTP requests that this node has answered.",
            histograms.map { ($0, .whole($1.count)) }
        )
        exposition.add(
            "holdfast_http_request_duration_seconds",
            help: "The time from the arrival of a request's headers until its response is ready.",
            histograms: histograms
        )
    }
}
