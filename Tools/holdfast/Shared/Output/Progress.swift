import Platform

/// A progress line on standard error, shown only on a terminal and after the first second.
struct Progress {
    private let unit: String
    private var total: Int64?
    private let isWanted = File.standardError.isTerminal
    private let started = System.monotonicNanoseconds
    private var printed: UInt64 = 0

    private static let second: UInt64 = 1_000_000_000

    /// Starts the measurement; `total` is the final value of `done`, nil where it is unknown.
    init(_ unit: String, total: Int64? = nil) {
        self.unit = unit
        self.total = total
    }

    /// Reports that `count` units are finished, and `done` of the total.
    mutating func note(_ count: UInt64, done: Int64, of newTotal: Int64? = nil) {
        if count.isMultiple(of: 64) { noteStep(count, done: done, of: newTotal) }
    }

    /// Does the same for long steps, where reading the clock each time costs little.
    mutating func noteStep(_ count: UInt64, done: Int64, of newTotal: Int64? = nil) {
        guard isWanted else { return }
        let now = System.monotonicNanoseconds
        guard now - started > Self.second, now - max(started, printed) > Self.second / 5 else { return }
        printed = now
        total = newTotal ?? total
        let seconds = Double(now - started) / Double(Self.second)
        var text = "\(count) \(unit), \(UInt64(Double(count) / seconds)) a second"
        if let total, done > 0, total >= done {
            let left = seconds * Double(total - done) / Double(done)
            text += ", \(Int(100 * Double(done) / Double(total))) %, \(durationText(Int64(min(left, 1e9) * 1000))) left"
        }
        drawProgress(text)
    }

    func end() {
        if printed > 0 { drawProgress("") }
    }
}

/// Replaces the progress line on standard error.
func drawProgress(_ text: String) {
    try? File.standardError.write(Array(("\r\u{1B}[K" + text).utf8))
}
