import HoldfastCore
import HoldfastTextFormats

/// Warns once when `timestampMs` seems to be in another unit.
///
/// A time of this century has 13 digits in milliseconds, 10 in seconds, 16 in microseconds and 19 in nanoseconds.
struct TimestampUnits {
    private var hasWarned = false

    mutating func check(_ timestamp: Timestamp?, _ object: InputObject) {
        guard !hasWarned, let milliseconds = timestamp?.milliseconds else { return }
        let unit: String
        switch milliseconds {
        case 100_000_000..<100_000_000_000: unit = "seconds: multiply it by 1000"
        case 100_000_000_000_000..<100_000_000_000_000_000: unit = "microseconds: divide it by 1000"
        case 100_000_000_000_000_000...: unit = "nanoseconds: divide it by 1000000"
        default: return
        }
        hasWarned = true
        errorOutput(
            "holdfast: \(object.place().name): \"timestampMs\" seems to be in \(unit). The value is used unchanged, as "
                + "milliseconds. Other lines are not checked for this."
        )
    }
}
