/// Counts observations in buckets, for a histogram of Prometheus.
package struct Histogram: Sendable {
    /// Bounds for durations in seconds, from a fast sync to a timeout.
    package static let seconds = [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 10]

    private let bounds: [Double]
    /// The number of observations in each bucket, excluding those of lower buckets.
    private var counts: [UInt64]
    package private(set) var count: UInt64 = 0
    package private(set) var sum = 0.0

    /// Creates an empty histogram from the inclusive upper bounds of its buckets, in ascending order.
    package init(bounds: [Double]) { (self.bounds, counts) = (bounds, Array(repeating: 0, count: bounds.count)) }

    package mutating func record(_ value: Double) {
        if let bucket = bounds.firstIndex(where: { value <= $0 }) { counts[bucket] += 1 }
        count += 1
        sum += value
    }

    /// The cumulative count up to each bound, ending with infinity.
    var buckets: [(bound: Double, count: UInt64)] {
        bounds.indices.map { (bounds[$0], counts[...$0].reduce(0, +)) } + [(.infinity, count)]
    }
}
