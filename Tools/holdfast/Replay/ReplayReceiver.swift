import FoundationEssentials
import Glibc
import HTTPTransport
import HoldfastCore
import HoldfastPlatform
import HoldfastProcess
import HoldfastTextFormats

/// Sends batches to a region, either to a shell command that is started for each batch, or to a URL by HTTP POST.
final class ReplayReceiver: Sendable {
    /// A batch that the region did not accept.
    struct Failed: Sendable {
        var positions: ClosedRange<UInt64>
        var outcome: String
        var reason: String

        var text: String {
            "positions \(positions.lowerBound)-\(positions.upperBound), \(outcome): \(printable(reason))"
        }

        var json: JSON {
            .object([
                ("first", positions.lowerBound.json), ("through", positions.upperBound.json), ("outcome", outcome.json),
                ("reason", reason.json),
            ])
        }
    }

    /// The number of batches by outcome.
    struct Tally: Sendable {
        var received: UInt64 = 0
        var refused: UInt64 = 0
        var unavailable: UInt64 = 0
        var lastFailure: Failed?
    }

    private struct State: Sendable {
        var tally = Tally()
        var sink: HTTPSink?
        var progress: Progress?
        var entries: UInt64 = 0
        /// Whether the replay is shutting down, in which case a killed command is not reported as a timeout.
        var isEnding = false
        var isOutputClosed = false
        /// The number of failed sends in total, and since the last success.
        var failures: UInt64 = 0
        var failuresInRow: UInt64 = 0
        var lastReportNanoseconds: UInt64 = 0

        /// Counts a failure, and returns whether to report it.
        ///
        /// Reports back off exponentially, so that a region that is down for hours does not flood the log. A failure is
        /// reported if the total count is a power of two, or if the count of consecutive failures is a power of two and
        /// the last report is at least a minute old.
        mutating func countFailure() -> Bool {
            failures += 1
            failuresInRow += 1
            let now = System.monotonicNanoseconds
            let minute: UInt64 = 60_000_000_000
            let isReported =
                failures & (failures - 1) == 0
                || failuresInRow & (failuresInRow - 1) == 0 && now - lastReportNanoseconds >= minute
            if isReported { lastReportNanoseconds = now }
            return isReported
        }
    }

    private let transport: ReplayTransport
    private let turns: TransientStore
    private let region: RegionID
    /// Whether every batch is reported on standard error, with the output of the command.
    private let isVerbose: Bool
    /// Whether reports are JSON, one object per line.
    private let asJSON: Bool
    private let environment = ProcessInfo.processInfo.environment
    private let state: Lock<State>
    /// Whether an `--exec` command is running.
    private let isCommanding = Lock(false)

    init(
        _ transport: ReplayTransport,
        _ turns: TransientStore,
        _ before: QueueStatistics,
        isVerbose: Bool,
        asJSON: Bool
    ) {
        self.transport = transport
        self.turns = turns
        region = before.region
        (self.isVerbose, self.asJSON) = (isVerbose, asJSON)
        state = Lock(State(progress: isVerbose ? nil : Progress("entries", total: Int64(clamping: before.entries))))
    }

    var tally: Tally { state.withLock(\.tally) }

    /// Whether a send failed because the reader of standard output has closed it.
    var isOutputClosed: Bool { state.withLock(\.isOutputClosed) }

    func endProgress() { state.withLock { $0.progress?.end() } }

    /// Records that the replay is shutting down, so that a killed command is not reported as a timeout.
    func markShuttingDown() { state.withLock { $0.isEnding = true } }

    /// Sends a batch; returns when the region has received it.
    func send(_ batch: ReplayBatch) async throws {
        try await record(batch) {
            if let command = transport.exec { return try await run(command, batch) }
            try await sink()?.send(batch)
        }
    }

    /// Runs a send, and counts and reports its result.
    ///
    /// `isPipelined`: Whether the batch was sent while an earlier one was in flight. A failure of the earlier batch
    /// cancels this send, and that cancellation is not counted as another failure.
    private func record(_ batch: ReplayBatch, isPipelined: Bool = false, _ send: () async throws -> Void) async throws {
        if isOutputClosed { throw RegionUnavailable(own: Self.closedText) }
        let started = System.monotonicNanoseconds
        func milliseconds() -> UInt64 { (System.monotonicNanoseconds - started) / 1_000_000 }
        do {
            try await send()
        } catch let declined as BatchDeclined {
            if isVerbose {
                report(batch, outcome: "declined", milliseconds: milliseconds(), reason: declined.description)
            }
            throw declined
        } catch let cancelled as CancellationError where isPipelined {
            throw cancelled
        } catch {
            throw fail(batch, error, milliseconds())
        }
        state.withLock { state in
            state.tally.received += 1
            state.entries += UInt64(batch.entries.count)
            state.failuresInRow = 0
            state.progress?.updateStep(state.entries, done: Int64(clamping: state.entries))
        }
        if isVerbose { report(batch, outcome: "received", milliseconds: milliseconds()) }
    }

    /// Counts and reports a failed send, and returns the error to throw to the `ReplayService`.
    private func fail(_ batch: ReplayBatch, _ error: any Error, _ milliseconds: UInt64) -> any Error {
        // The command inherits standard output. If that pipe is closed, the command may have failed for this reason, so
        // do not count the failure as a refusal of the batch.
        if File.standardOutput.isReaderGone {
            state.withLock { $0.isOutputClosed = true }
            return RegionUnavailable(own: Self.closedText)
        }
        let size = batch.largeWriteNote.map { ". \($0)" } ?? ""
        // Unless a person reads it, standard error is a log, in which the receiver's text must not end up.
        let failure = SendFailure(error)
        let text = isVerbose || isatty(STDERR_FILENO) == 1 ? failure.text : failure.summary
        let (isReported, number, failed) = state.withLock { state in
            let (outcome, reason) =
                switch error {
                case is RegionUnavailable: ("unavailable", text)
                case is CancellationError where state.isEnding: ("killed", "the replay was cancelled")
                case is CancellationError: ("killed", "it took longer than 'region replay --timeout' allows" + size)
                default: ("refused", text)
                }
            if outcome == "refused" { state.tally.refused += 1 } else { state.tally.unavailable += 1 }
            let failed = Failed(positions: batch.first...batch.through, outcome: outcome, reason: reason)
            state.tally.lastFailure = failed
            return (state.countFailure(), state.failures, failed)
        }
        if isVerbose || isReported {
            report(batch, outcome: failed.outcome, milliseconds: milliseconds, reason: failed.reason, failure: number)
        }
        return error
    }

    private static let closedText = "the reader of standard output has closed it"

    // MARK: Sending

    /// Whether batches go to an HTTP server (`--post`), which can be probed and can offer compression and pipelining.
    var isHTTP: Bool { transport.post != nil }

    /// Returns once the region's server has responded to a probe.
    func probe() async throws { try await sink()?.probe() }

    func probe(naming confirmed: WriteIdentity?) async throws -> ProbeResponse {
        try await sink()?.probe(naming: confirmed) ?? ProbeResponse()
    }

    /// Reaps the zombie processes that `--exec` commands have left behind.
    ///
    /// When this process is PID 1 of a container, orphans are reparented to it, and stay in the process table until it
    /// waits for them.
    func reapOrphans() {
        // Do not reap while a command runs: `ShellCommand` must be the one to collect its exit status.
        isCommanding.withLock { if !$0 { while waitpid(-1, nil, WNOHANG) > 0 {} } }
    }

    private var path: DeliveryPath { DeliveryPath().appending(region, of: turns.storeID) }

    /// The sink is kept, because it remembers whether the servers behind a proxy have failed.
    private func sink() throws -> HTTPSink? {
        if let sink = state.withLock(\.sink) { return sink }
        let sink = try transport.sink(path) { [turns] in turns.epoch }
        state.withLock { $0.sink = sink }
        return sink
    }

    private func run(_ command: String, _ batch: ReplayBatch) async throws {
        var input: [UInt8] = []
        for entry in batch.entries {
            entry.jsonWithBoundary(region, transport.values.form).write(into: &input)
            input.append(UInt8(ascii: "\n"))
        }
        let own = [
            "HOLDFAST_REGION": region.rawValue, "HOLDFAST_FIRST": "\(batch.first)",
            "HOLDFAST_THROUGH": "\(batch.through)", "HOLDFAST_ATTEMPT": "\(batch.attempt)",
            "HOLDFAST_EPOCH": "\(turns.epoch)", DeliveryPath.variable: path.description,
        ]
        let command = ShellCommand(command, environment: environment.merging(own) { $1 }, input: input)
        let left: ShellCommand.Outcome
        isCommanding.withLock { $0 = true }
        defer {
            isCommanding.withLock { $0 = false }
            reapOrphans()
        }
        do throws(SystemError) {
            left = try await command.run { [isVerbose, asJSON] bytes in
                if isVerbose, !asJSON { try? File.standardError.write(bytes) }
            }
        } catch {
            throw RegionUnavailable(own: "the command could not be started: \(error.description)", isUnreachable: true)
        }
        try checkOutcome(left, input)
    }

    private func checkOutcome(_ left: ShellCommand.Outcome, _ input: [UInt8]) throws {
        let line = Self.text(left.lastLine)
        let said = line.isEmpty ? "" : ": \(line)"
        switch left.ending {
        case .signalled(9) where Task.isCancelled: throw CancellationError()
        case .signalled(let number): throw RegionUnavailable(own: "signal \(number) ended the command", quoting: said)
        case .exited(0): try checkInputWasRead(left.inputRead, input)
        case .exited(let code) where meansUnreachable(code):
            // Exit code 75 (EX_TEMPFAIL) can also mean that the region is overloaded. With any other of these codes, a
            // command that read none of its input cannot have sent anything, so the region counts as unreachable.
            throw RegionUnavailable(
                own: "the command ended with exit \(code)",
                quoting: said,
                isUnreachable: code != 75 && left.inputRead == 0
            )
        case .exited(let code):
            let summary = "the command ended with exit \(code)"
            throw BatchRejected(line.isEmpty ? summary : line, summary: summary)
        }
    }

    /// Whether an exit code means that the region cannot be reached.
    ///
    /// These are EX_TEMPFAIL (75); 126 and 127, with which the shell reports a command that cannot be run; 128 plus the
    /// number of a signal; 255, with which ssh reports a failed connection; and those of `--unreachable-exit`.
    private func meansUnreachable(_ code: Int32) -> Bool {
        [75, 126, 127, 255].contains(code) || (129...192).contains(code)
            || transport.unreachableExit?.contains(code) ?? false
    }

    /// Throws if a command reported success without reading all of its input.
    private func checkInputWasRead(_ read: Int, _ input: [UInt8]) throws {
        guard read > 0 else {
            throw RegionUnavailable(
                own: "the command ended with exit 0, but it had not read its standard input: pass that on, for example "
                    + "with -i for docker or kubectl, and without -n for ssh",
                isUnreachable: true
            )
        }
        guard read < input.count else { return }
        let newline = UInt8(ascii: "\n")
        let (lines, all) = (input.prefix(read).count { $0 == newline }, input.count { $0 == newline })
        throw RegionUnavailable(
            own: "the command ended with exit 0, but it had read only \(lines) of \(all) entries "
                + "(\(read) of \(input.count) bytes): it has to read its standard input to the end"
        )
    }

    /// Decodes bytes as UTF-8, and truncates the result to `ShellCommand.lineMax` bytes.
    ///
    /// The replacement characters for invalid bytes can make the text longer than the input.
    private static func text(_ bytes: [UInt8]) -> String {
        var text = String(decoding: bytes, as: UTF8.self)
        while text.utf8.count > ShellCommand.lineMax { text.removeLast() }
        return text
    }

    // MARK: Reporting

    /// Prints a report on standard error, as a JSON object or as text.
    private func report(_ members: [(String, JSON)], _ text: String) {
        endProgress()
        errorOutput(asJSON ? JSON.object([("region", region.json)] + members).line : "holdfast: \(text)")
    }

    private func report(
        _ batch: ReplayBatch,
        outcome: String,
        milliseconds: UInt64,
        reason: String? = nil,
        failure: UInt64 = 0
    ) {
        let members: [(String, JSON)] = [
            ("first", batch.first.json), ("through", batch.through.json), ("attempt", UInt64(batch.attempt).json),
            ("outcome", outcome.json), ("milliseconds", milliseconds.json),
        ]
        let why = reason.map { ": \(printable($0))" } ?? ""
        let attempt = batch.attempt > 1 ? ", attempt \(batch.attempt)" : ""
        let count = isVerbose || failure == 0 ? "" : " (failure \(failure); --verbose prints each)"
        report(
            members + (reason.map { [("reason", $0.json)] } ?? []),
            "\(region) \(batch.first)-\(batch.through)\(attempt): \(outcome) after \(milliseconds) ms\(why)\(count)"
        )
    }

    /// Reports that sending is paused.
    func report(_ pause: ReplayRun.Pause) {
        let why = pause.reason.isEmpty ? "" : ": \(printable(pause.reason))"
        let caution = pause.needsResync ? "\(ResyncAdvice.keepPause) " : ""
        let then =
            pause.until.map { "It resumes at \($0.text)." }
            ?? "\(caution)To resume: holdfast region resume \(shellQuoted(turns.path)) --region \(region)"
        let fields = [
            Field(json: "paused", true), Field(json: "pauseReason", pause.reason).inJSON(if: !pause.reason.isEmpty),
            Field(json: "pausedUntilMs", pause.until).unlessNull,
        ]
        report(fields.members, "\(region) is paused\(why). \(then)")
    }

    /// Reports an error of the store, after which the replay tries again.
    func report(_ error: HoldfastError) {
        let message = Failure(error.at(turns.path)).message
        let text = "Replay to \(region) waits for the store and will retry: \(printable(message))"
        report([("storeError", message.json)], text)
    }
}

extension ReplayReceiver: NegotiatingTarget {
    func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
        var features = ReceiverFeatures()
        try await record(batch, isPipelined: options.after != nil) {
            features = try await sink()?.send(batch, options) ?? features
        }
        return features
    }
}
