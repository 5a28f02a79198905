internal import RegionFailover
internal import ReplayFormat

/// One pass through all tables, which turns the regions' samples into findings.
///
/// A difference is reported at once. The bounds of the ranges move as rows come and go, so it is cleared only when the
/// region's whole table has been compared again.
struct ComparisonPass: Sendable {
    private typealias Difference = ComparisonReport.Difference

    private struct Table: Sendable {
        var differences: [Difference] = []
        /// The regions for which a range could not be compared.
        var uncomparedRegions: Set<RegionID> = []
        var skipped: String?
    }

    /// The maximum number of ranges that are listed for one table in one region.
    private static let rangesMax = 3

    private(set) var cursor: ComparisonReport.Cursor
    /// The ``RowSample/endKeys`` of the primary's last sample.
    private(set) var endKeys: [[String]] = []
    /// The number of the operator's last request when the pass began, if it runs without pauses; otherwise nil.
    let urgentRequest: UInt64?
    /// False for a pass that continues the work of another process, and so has not seen all rows.
    private let coversAllRows: Bool
    private var rows: UInt64 = 0
    private var tables: [String: Table] = [:]
    /// The regions that have missed a sample.
    private var missedRegions: Set<RegionID> = []

    init(from cursor: ComparisonReport.Cursor = .start, urgentRequest request: UInt64? = nil) {
        (self.cursor, urgentRequest, coversAllRows) = (cursor, request, cursor == .start)
    }

    /// Records samples of the same ranges, including the primary's, and begins the next pass after the last table.
    mutating func record(
        _ samples: [RegionID: RowSample],
        primary: RowSample,
        of regions: Set<RegionID>,
        in report: inout ComparisonReport,
        now: Timestamp
    ) {
        missedRegions.formUnion(samples.count > 1 ? regions.subtracting(samples.keys) : regions)
        for (index, range) in primary.ranges.enumerated() {
            let ranges = samples.compactMapValues { $0.ranges.dropFirst(index).first }
            var table = tables[range.table] ?? Table(uncomparedRegions: range.after == nil ? [] : regions)
            let reasons = ranges.compactMap { region, range in range.skipReason.map { "in \(region), \($0)" } }
            table.skipped = range.skipReason ?? reasons.min() ?? table.skipped
            tables[range.table] = table
            compare(range, checksums: ranges.compactMapValues(\.checksum), regions: regions, report: &report)
            Self.reportUnreadable(range.table, ranges, of: regions, in: &report)
            rows += UInt64(range.rows)
        }
        for name in Set(samples.values.flatMap(\.extraTables)).sorted() {
            let checksums = samples.mapValues {
                $0.extraTables.contains(name) ? "present" : RowSample.Range.missingTableChecksum
            }
            compare(RowSample.Range(table: name), checksums: checksums, regions: regions, report: &report)
        }
        if let next = primary.next { (cursor, endKeys) = (next, primary.endKeys) } else { finish(&report, now: now) }
        (report.cursor, report.rows) = (cursor, rows)
        report.normalise()
    }

    /// Reports a region that alone cannot read a range, which is how damage looks that the database does not recognise.
    private static func reportUnreadable(
        _ table: String,
        _ ranges: [RegionID: RowSample.Range],
        of regions: Set<RegionID>,
        in report: inout ComparisonReport
    ) {
        let (failed, others) = (ranges.filter(\.value.isUnreadable), ranges.filter { $0.value.skipReason == nil }.keys)
        guard failed.count == 1, let (region, range) = failed.first, others.count == regions.count - 1,
            !report.differences.contains(where: { $0.region == region && $0.table == table })
        else { return }
        let place = "only this region cannot read it: \(range.skipReason ?? "")"
        report.differences.append(
            Difference(
                region: region,
                others: others.sorted(),
                table: table,
                range: place,
                isOutvoted: others.count > 1
            )
        )
    }

    private mutating func compare(
        _ range: RowSample.Range,
        checksums: [RegionID: String],
        regions: Set<RegionID>,
        report: inout ComparisonReport
    ) {
        var table = tables[range.table] ?? Table()
        defer { tables[range.table] = table }
        let known = report.differences.filter { $0.table == range.table }
        let outvoted = Set(known.filter(\.isOutvoted).map(\.region))
        let majority = checksums.values.first { one in 2 * checksums.values.count { $0 == one } > regions.count }
        // While too few regions respond for a majority, an earlier vote stands.
        let trusted = Set(checksums.filter { !outvoted.contains($0.key) }.values)
        let correct = majority ?? (trusted.count == 1 ? trusted.first : nil)
        let compared = checksums.count > 1 && (majority != nil || !trusted.isEmpty) ? checksums : [:]
        table.uncomparedRegions.formUnion(regions.subtracting(compared.keys))
        for (region, checksum) in compared where checksum != correct {
            let others = compared.filter { $0.value != checksum }
            let difference = Difference(
                region: region,
                others: others.keys.sorted(),
                table: range.table,
                range: Self.describeDifference(in: range, checksum: checksum, others: Array(others.values)),
                isOutvoted: correct != nil || outvoted.contains(region)
            )
            func isAlike(_ other: Difference) -> Bool {
                other.region == region && other.isOutvoted == difference.isOutvoted
            }
            if !known.contains(where: isAlike) { report.differences.append(difference) }
            if table.differences.count(where: isAlike) < Self.rangesMax, !table.differences.contains(difference) {
                table.differences.append(difference)
            }
        }
        guard range.through == nil else { return }
        report.differences.removeAll { $0.table == range.table && !table.uncomparedRegions.contains($0.region) }
        report.differences += table.differences.filter { !table.uncomparedRegions.contains($0.region) }
        report.skipped[range.table] = table.skipped
    }

    private static func describeDifference(in range: RowSample.Range, checksum: String, others: [String]) -> String {
        if checksum == RowSample.Range.missingTableChecksum { return "the table is missing" }
        if others.allSatisfy({ $0 == RowSample.Range.missingTableChecksum }) { return "the others lack the table" }
        let isReshaped = [[checksum], others].contains {
            $0.allSatisfy { $0.hasPrefix(RowSample.Range.schemaMismatchPrefix) }
        }
        return isReshaped ? "its columns or its primary key" : range.text
    }

    private mutating func finish(_ report: inout ComparisonReport, now: Timestamp) {
        if coversAllRows {
            // These tables have been dropped or excluded.
            report.differences.removeAll { tables[$0.table] == nil && !missedRegions.contains($0.region) }
            report.skipped = report.skipped.filter { tables[$0.key] != nil }
            report.lastPass = ComparisonReport.Pass(finished: now, rows: rows, missed: missedRegions.sorted())
            report.verified = urgentRequest ?? report.verified
        }
        self = ComparisonPass()
    }
}
