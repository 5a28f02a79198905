import RegionFailover
package import ReplayFormat

extension ComparisonReport {
    /// A report with every kind of finding.
    ///
    /// The fixtures of earlier releases contain it, so it must not change.
    package static var example: Self {
        var report = ComparisonReport()
        report.differences = [.init(region: "eu", others: ["ap", "us"], table: "t", range: "id > 1", isOutvoted: true)]
        report.uncompared = ["sa": "why"]
        report.skipped = ["u": "why"]
        report.cursor = .init(table: "t", after: ["n1"])
        report.lastPass = .init(finished: Timestamp(milliseconds: 1), rows: 2, missed: ["sa"])
        return report
    }
}
