import FoundationEssentials
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats

/// `holdfast queues --watch`: polls a store, and prints its queues.
struct QueueWatch {
    let store: String
    let regions: RegionFilter
    let isJSON: Bool
    let intervalMilliseconds: Int64
    let count: Int?
    let style: Style

    /// The last successful sample of the queues, the notice to show with it, and the error if the last poll failed.
    private struct State {
        var sight: QueuesSample?
        var note: String?
        var failure: HoldfastError?
        /// Whether the last poll produced a new message to print.
        var hasNewMessage = false
    }

    /// Polls until the user quits, or `count` polls have been made.
    ///
    /// Throws if the first poll fails. After a later failure, polling continues until the store can be read again.
    func run() throws {
        var state = State()
        poll(&state)
        if let failure = state.failure { throw failure }
        if Output.isTerminal, !isJSON, ProcessInfo.processInfo.environment["TERM"] != "dumb" {
            try draw(&state)
        } else {
            try list(&state)
        }
        if let failure = state.failure { throw failure }
    }

    private func poll(_ state: inout State) {
        do throws(HoldfastError) {
            // Open the store each time, so that the numbers are current after a compaction or a restore, too.
            let place = StoreLocation(store)
            var snapshot = try QueuesSnapshot(at: place.store, of: regions)
            snapshot.errors = place.sendErrors()
            state.hasNewMessage = state.failure != nil
            if state.failure != nil { state.note = nil }
            state.failure = nil
            if let before = state.sight?.snapshot, before.store != snapshot.store {
                state.note = "As of \(timeText(snapshot.time)), this path holds a different store: \(snapshot.store)"
                state.hasNewMessage = true
            }
            if let damage = snapshot.damage(store)?.message, state.note != damage {
                state.note = damage
                state.hasNewMessage = true
            }
            state.sight = QueuesSample(snapshot, after: state.sight?.snapshot)
        } catch {
            state.hasNewMessage = state.failure?.code != error.code
            state.failure = error
            state.note = "Not up to date: \(error.message)"
        }
    }

    // MARK: Lines

    private func list(_ state: inout State) throws {
        var (looks, due) = (0, System.monotonicNanoseconds)
        while true {
            if looks > 0 { poll(&state) }
            looks += 1
            if state.hasNewMessage {
                errorOutput("holdfast: \(printable(state.note ?? "The store can be read again."))")
            }
            if state.failure == nil, let sight = state.sight {
                try Output().print(sight.snapshot.queues.map { line($0, sight) })
            }
            if let count, looks >= count { return }
            due = nextPollTime(after: due)
            System.sleep(milliseconds: Self.wait(until: due))
        }
    }

    private func line(_ queue: QueueStatistics, _ sight: QueuesSample) -> String {
        let (now, rate) = (sight.snapshot.time, sight.rates[queue.region])
        let outlook = rate?.drainForecast(queue.entries)
        guard !isJSON else {
            var seconds: Double?
            if case .drained(let left)? = outlook { seconds = left }
            var fields = [Field(json: "atMs", now)] + queue.fields(now: now)
            fields += [
                Field(json: "inPerSecond", rate?.incoming), Field(json: "outPerSecond", rate?.outgoing),
                Field(json: "secondsToDrained", seconds),
                Field(json: "lastError", sight.snapshot.errors[queue.region]).unlessNull,
            ]
            return JSON.object(fields.members).line
        }
        let damage = sight.snapshot.beyond[queue.region] == nil ? [] : ["damaged"]
        let marks = (damage + queue.problemLabels(now: now)).map { $0.split(separator: " ").joined(separator: "-") }
        var words = [
            timeText(now), queue.region.rawValue, "entries=\(queue.entries)", "storedBytes=\(queue.storedBytes)",
            "in/s=\(rate.map { decimal($0.incoming) } ?? "-")", "out/s=\(rate.map { decimal($0.outgoing) } ?? "-")",
            "oldest=\(queue.oldestMilliseconds(now: now).map { shortDuration(Double($0)) } ?? "-")",
            "left=\(outlook?.text ?? "-")",
        ]
        if let use = queue.limitUse(at: now) { words.append("use=\(percentText(use))") }
        words.append("flags=\(marks.isEmpty ? "-" : marks.joined(separator: ","))")
        if let error = sight.snapshot.errors[queue.region] { words.append("error=\(printable(error.json.line))") }
        return words.joined(separator: " ")
    }

    // MARK: The view

    /// Draws each sample on the terminal's alternate screen, and the last one on the normal screen, where it stays.
    private func draw(_ state: inout State) throws {
        let events = try TerminalEvents()
        let output = Output()
        var (looks, due) = (1, nextPollTime(after: System.monotonicNanoseconds))
        func enter() throws {
            output.text("\u{1B}[?1049h\u{1B}[?25l")
            try show()
        }
        func leave() throws {
            output.text("\u{1B}[?25h\u{1B}[?1049l")
            try output.flush()
        }
        func show() throws {
            // Clear the screen and turn line wrapping off, so that a narrow window truncates long lines.
            output.text("\u{1B}[H\u{1B}[2J\u{1B}[?7l")
            try table(state, rows: File.standardOutput.terminalSize?.rows ?? 24, to: output)
            output.text("Press q or Ctrl-C to quit.\u{1B}[?7h")
            try output.flush()
        }
        var ending: CInt?
        do {
            try enter()
            watching: while looks < count ?? .max {
                switch events.next(within: Self.wait(until: due)) {
                case .none:
                    guard System.monotonicNanoseconds >= due else { continue }
                    poll(&state)
                    looks += 1
                    due = nextPollTime(after: due)
                    try show()
                case .resized: try show()
                case .suspended:
                    try leave()
                    events.suspend()
                    try enter()
                case .typed(let keys): if keys.contains(UInt8(ascii: "q")) { break watching }
                case .ended(let signal):
                    ending = signal
                    break watching
                }
            }
        } catch {
            try? leave()
            throw error
        }
        try? leave()
        try? table(state, rows: .max, to: output)
        guard let ending else {
            if count == nil { state.failure = nil }
            return
        }
        events.end()
        System.end(bySignal: ending)
    }

    /// Prints the last sample as a table that fits in `rows` lines, leaving one line for the hint on how to quit.
    private func table(_ state: State, rows: Int, to output: Output) throws {
        guard let sight = state.sight else { return }
        let snapshot = sight.snapshot
        let primary = snapshot.actingPrimary.map { "\($0) is primary" } ?? "no primary"
        let title = "\(printable(store))  \(primary), epoch \(snapshot.epoch)  \(timeText(snapshot.time))"
        try output.line(style.bold(title))
        // Reserve lines for the title, the column headers, the notes and the hint.
        let errors = snapshot.errors.sorted { $0.key < $1.key }.prefix(max(1, rows / 4))
        let shown = snapshot.first(rows - 5 - errors.count)
        var notes = (state.note.map { [$0] } ?? []) + errors.map { "\($0.key): the last send failed: \($0.value)" }
        if shown.count < snapshot.queues.count {
            notes.insert("... and \(snapshot.queues.count - shown.count) more", at: 0)
        }
        let printer = ListPrinter(.table, to: output, style: style)
        for queue in shown { try printer.row(fields(queue, sight)) }
        try printer.end(empty: "The deployment has no region.", notes: notes)
    }

    private func fields(_ queue: QueueStatistics, _ sight: QueuesSample) -> [Field] {
        let (snapshot, rate) = (sight.snapshot, sight.rates[queue.region])
        let use = queue.limitUse(at: snapshot.time)
        let hasLimits = snapshot.queues.contains { $0.limitUse(at: snapshot.time) != nil }
        let oldest = queue.oldestMilliseconds(now: snapshot.time)
        return [
            Field("region", queue.region), Field("entries", queue.entries),
            Field(text: "stored", bytesText(queue.storedBytes), isNumber: true),
            Field(text: "in/s", rate.map { decimal($0.incoming) } ?? "-", isNumber: true),
            Field(text: "out/s", rate.map { decimal($0.outgoing) } ?? "-", isNumber: true),
            Field(text: "oldest", oldest.map { shortDuration(Double($0)) } ?? "-", isNumber: true),
            Field(text: "left", rate?.drainForecast(queue.entries).text ?? "-", isNumber: true),
            Field(text: "use", use.map(percentText) ?? "-", isNumber: true).inTable(if: hasLimits),
            Field(flags: snapshot.problemLabels(queue)),
        ]
    }

    /// The monotonic time in nanoseconds of the poll after the one at `due`; missed polls are skipped.
    private func nextPollTime(after due: UInt64) -> UInt64 {
        let interval = UInt64(intervalMilliseconds) * 1_000_000
        return max(due + interval, System.monotonicNanoseconds)
    }

    private static func wait(until due: UInt64) -> Int64 {
        let now = System.monotonicNanoseconds
        return now >= due ? 0 : Int64(clamping: (due - now) / 1_000_000 + 1)
    }
}
