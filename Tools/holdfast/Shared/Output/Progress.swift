import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTextFormats

/// A progress line on standard error, shown only on a terminal and after the first second.
struct Progress {
    private let unit: String
    private var total: Int64?
    private let isWanted = File.standardError.isTerminal
    private let started = System.monotonicNanoseconds
    private let commandStarted: UInt64
    /// The monotonic time in nanoseconds at which the progress line was last drawn; 0 while it is not on the screen.
    private(set) var printed: UInt64

    private static let second: UInt64 = 1_000_000_000

    /// Starts to measure progress; `total` is the amount of work that `done` counts towards, or nil if it is unknown.
    ///
    /// `commandStarted`, `printed`: When the command began and when the line was last drawn, if this line replaces that
    /// of an earlier phase of the same command.
    init(_ unit: String, total: Int64? = nil, commandStarted: UInt64? = nil, printed: UInt64 = 0) {
        (self.unit, self.total, self.printed) = (unit, total, printed)
        self.commandStarted = commandStarted ?? started
    }

    /// Updates the line if `count`, the number of finished items, is a multiple of 64.
    ///
    /// `done`: The amount of work completed, in the unit of `newTotal`. That can be bytes while `count` counts entries.
    mutating func update(_ count: UInt64, done: Int64, of newTotal: Int64? = nil) {
        if count.isMultiple(of: 64) { updateStep(count, done: done, of: newTotal) }
    }

    /// Like `update`, but for any `count`, which suits callers that report rarely; it redraws at most every 100 ms.
    mutating func updateStep(_ count: UInt64, done: Int64, of newTotal: Int64? = nil) {
        guard isWanted else { return }
        let now = System.monotonicNanoseconds
        guard now - commandStarted > Self.second, now - max(started, printed) > Self.second / 10 else { return }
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

    mutating func end() {
        if printed > 0 { drawProgress("") }
        printed = 0
    }
}

/// Replaces the progress line on standard error.
func drawProgress(_ text: String) {
    try? File.standardError.write(Array(("\r\u{1B}[K" + text).utf8))
}

/// Shows the progress that ``StoreProgress`` reports, for whichever subcommand runs.
enum PassProgress {
    private struct State {
        var pass: StoreProgress.Pass
        var progress: Progress
        var done: UInt64 = 0
        var total: UInt64?
    }

    private static let state = Lock<State?>(nil)
    private static let started = System.monotonicNanoseconds

    /// Runs `body`, and shows on a terminal the progress of each of its passes over a store, such as a read or a copy.
    static func showing(_ body: () async throws -> Void) async rethrows {
        _ = started
        defer { erase() }
        StoreProgress.observe { update($0, $1, of: $2) }
        try await body()
    }

    /// Stops showing passes, for a subcommand that draws a progress line of its own.
    static func hide() { StoreProgress.observe { _, _, _ in } }

    private static func update(_ pass: StoreProgress.Pass, _ done: UInt64, of total: UInt64?) {
        state.withLock { state in
            if state?.pass != pass || done < state?.done ?? 0 {
                let drawnAt = state?.progress.printed ?? 0
                state = State(pass: pass, progress: Progress(pass.rawValue, commandStarted: started, printed: drawnAt))
            }
            state?.done = done
            state?.total = total
            state?.progress.updateStep(done, done: Int64(clamping: done), of: total.map { Int64(clamping: $0) })
        }
    }

    /// Erases the line, so that other output can follow.
    static func erase() { state.withLock { $0?.progress.end() } }

    /// The percentage of a store copy that is done, for the report after a signal; nil if the last pass was not a copy.
    static var copiedPercent: UInt64? {
        state.withLock { $0.flatMap { $0.pass == .copy ? $0.done * 100 / max(1, $0.total ?? 1) : nil } }
    }
}
