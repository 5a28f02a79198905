private import FoundationEssentials
package import RegionFailover

// Quantities as text for operators. FoundationEssentials has no formatter for sizes or durations.

/// A number of bytes, as text for a user.
package func bytesText(_ count: UInt64) -> String {
    let units = ["KiB", "MiB", "GiB", "TiB", "PiB", "EiB"]
    var (value, unit) = (Double(count), "B")
    for larger in units where value >= 1024 { (value, unit) = (value / 1024, larger) }
    return unit == "B" ? "\(count) B" : "\(decimal(value)) \(unit)"
}

/// A count with its noun, such as "2 writes"; `many` is the plural, and defaults to `one` followed by an "s".
package func counted(_ count: UInt64, _ one: String, _ many: String? = nil) -> String {
    count == 1 ? "1 \(one)" : "\(count) \(many ?? one + "s")"
}

/// A number with one decimal place.
package func decimal(_ value: Double) -> String {
    guard value.isFinite, value.magnitude < 1e15 else { return "\(value)" }
    let tenths = Int64((value * 10).rounded())
    return "\(tenths < 0 ? "-" : "")\(tenths.magnitude / 10).\(tenths.magnitude % 10)"
}

/// A duration, as text for a user.
package func durationText(_ milliseconds: Int64) -> String {
    switch milliseconds {
    case ..<1000: "\(milliseconds) ms"
    case ..<60_000: "\(decimal(Double(milliseconds) / 1000)) s"
    case ..<3_600_000: "\(milliseconds / 60_000) min \(milliseconds / 1000 % 60) s"
    case ..<172_800_000: "\(milliseconds / 3_600_000) h \(milliseconds / 60_000 % 60) min"
    default: "\(milliseconds / 86_400_000) d \(milliseconds / 3_600_000 % 24) h"
    }
}

/// A time as text for a user: UTC, to the second.
package func timeText(_ time: Timestamp) -> String {
    // The formatter supports the years 1 to 9999; other times are printed as milliseconds.
    let range: ClosedRange<Int64> = -62_135_596_800_000...253_402_300_799_999
    guard range.contains(time.milliseconds) else { return "\(time.milliseconds) ms" }
    return Date(timeIntervalSince1970: Double(time.milliseconds) / 1000).formatted(.iso8601)
}
