import ArgumentParser
import Glibc
import Holdfast
import Platform
import TextFormats
import ToolOptions

struct Replay: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "replay",
        abstract: "Send a queue to its region in batches, in order and at least once.",
        discussion: """
            With --post, each batch is sent by HTTP POST as JSON lines, in the format of 'drain'. The status decides:

              2xx          delivered: the entries leave the queue
              no response  the region cannot be reached: the batch is sent again
              408, 421, 425, 429, 499, 502-504, 507, 509, 520-530, 598, 599
                           the same, after the time in Retry-After (at most 5 minutes)
              401-407, 410, 411, 414, 415, 417, 426, 431, 494-497, 501, 505, 511
                           the same: credentials, a proxy, the path or headers are wrong
              3xx          the region has moved: the replay ends with exit code 1 and
                           names the new address, to which nothing is sent
              any other    refused: an attempt (see region replay --attempts-max)

            Headers, for example with a token or another Content-Type, come from a file (--headers) or from the \
            variable HOLDFAST_HEADERS, in the same format. While the region is away, it gets empty batches; when it \
            answers, the writes follow at once. --authority, --certificate and --key set up TLS. All files are read \
            again for each batch.

            With --exec, a command is started for each batch, with the same lines on its standard input. Its exit code \
            decides:

              0            delivered: the entries leave the queue
              75, 126, 127, 255, or a signal
                           the region cannot be reached (ssh uses 255 for that)
              any other    refused; the last line on standard error is the reason

            A shell's exit code above 128 for a signal counts as a signal. --unreachable-exit adds more codes. The \
            command must read its input to the end: reading only a part and ending with 0 counts as a failure. \
            Buffered input counts as read. The command's environment has HOLDFAST_REGION, HOLDFAST_FIRST, \
            HOLDFAST_THROUGH (positions), HOLDFAST_ATTEMPT and HOLDFAST_EPOCH. Its input is complete even if this \
            process ends. It inherits the standard output of 'holdfast'.

            A send that takes longer than 'region replay --timeout' is cancelled (a command is killed with its \
            children) and tried again. A batch is also sent again if its response was lost, so the receiver must \
            detect duplicates by origin, incarnation and sequence. The first failed send is reported at once, later \
            ones less and less often; --verbose reports all. If a region refuses four different writes in a row, the \
            region is assumed to be faulty, and the replay is paused.

            The command runs until it is interrupted, and waits while the replay is paused. The first interrupt gives \
            the current send five more seconds. A second one, at least 0.2 s later, cancels the send at once. The \
            entries of a cancelled send stay queued. The command also ends if a send fails after the reader of its standard output has closed the pipe. \
            Other processes can use the store while this one waits for the region, for the end of a pause, or for new \
            writes. During continuous sending, they get access once a second. While a service has the store \
            open, the command works through that service, unless the service sends to the region itself.

            For cron: --once ends the command when the queue is empty, and fails with exit code 1 if the replay is \
            paused, and with 130 or 143 if a signal ends it earlier. --give-up-after fails with exit code 75 if the region cannot be reached (try later). Damaged \
            entries are skipped, and the exit code is then 65. An error of the store is reported at once, and \
            delivered entries are acknowledged when the store works again. A damaged store ends the replay with exit \
            code 65. With --once, every other error of the store that lasts for a second also ends it, with exit code \
            74 if the system refused a write.

            Examples:
              holdfast replay ./store --region eu --once --give-up-after 10min \\
                --post https://eu.example/writes --headers ./token
              holdfast replay ./store --region eu --once --exec 'ssh eu apply-writes'

            With curl, for features that --post does not have, such as a Unix socket:
              holdfast replay ./store --region eu --once --exec '
                set -- -so /dev/null -w "%{http_code}" --data-binary @-;
                case $(curl "$@" https://eu.example/writes || echo 000) in 2??) ;;
                400|409|413|422|500) exit 1 ;; *) exit 75 ;; esac'
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The region whose queue to send.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @OptionGroup var transport: ReplayTransport
    @Flag(help: "End when the queue is empty; fail if the replay is paused.")
    var once = false
    @Option(
        help: ArgumentHelp(
            "Fail with exit code 75 if no queued entry has left the queue for this long, not counting pauses. Must be "
                + "longer than 'region replay --timeout'.",
            valueName: "duration"
        )
    )
    var giveUpAfter: DurationArgument?
    @Flag(help: "Report each batch on standard error, and print the command's standard error.")
    var verbose = false
    @Option(
        help: """
            With json and jsonl, the summary, the reports and the errors are JSON on standard \
            error, one object per line.
            """
    )
    var format: StreamFormat?

    private var asJSON: Bool { format == .json || format == .jsonl }

    func validate() throws {
        guard giveUpAfter?.milliseconds != 0 else { throw ValidationError("--give-up-after must be at least 1ms.") }
    }

    func run() async throws {
        // From here on, signals do not end the process; `ReplayRun` handles them.
        let signals = await Signals([SIGINT, SIGTERM])
        // Check the files first, so that an invalid one is reported before anything else happens.
        for name in try transport.checkFiles() {
            errorOutput("The header '\(printable(name))' is not sent as given: 'holdfast replay' sets it itself.")
        }
        let turns = try await TransientStore.open(argument.path.given, region)
        let end: ReplayRun.End
        var summary: ReplaySummary
        do {
            (end, summary) = try await send(turns, signals)
            await turns.close()
        } catch {
            await turns.close()
            throw (error as? HoldfastError)?.at(argument.store) ?? error
        }
        try summary.lookUp(argument.store)
        if once, case .signalled(let number?) = end, summary.left > 0, summary.lost == 0 {
            let members = [("region", region.json), ("summary", summary.json)]
            throw Interrupted(
                by: number,
                summary.sentences + " Run the command again to send the rest.",
                next: "holdfast queues \(shellQuoted(argument.store))",
                members
            )
        }
        try tell(end, summary)
    }

    private func send(_ turns: TransientStore, _ signals: Signals) async throws -> (ReplayRun.End, ReplaySummary) {
        let before = try turns.queueStatistics()
        let receiver = ReplayReceiver(transport, turns, before, isVerbose: verbose, asJSON: asJSON)
        defer { receiver.endProgress() }
        let run = ReplayRun(turns, receiver, once: once, giveUpAfterMilliseconds: giveUpAfter?.milliseconds)
        ServiceManager.reportReady()
        let end = try await run.send(signals)
        let after = try turns.queueStatistics()
        return (end, ReplaySummary(before: before, after: after, tally: receiver.tally, redelivered: run.redelivered))
    }

    /// Reports the outcome; throws if the replay has failed.
    private func tell(_ end: ReplayRun.End, _ summary: ReplaySummary) throws {
        let store = shellQuoted(argument.store)
        var failure = failure(of: end, left: summary.left)
        if summary.lost > 0 {
            let said = failure.map { "\($0.message) " } ?? ""
            let text = "\(said)\(summary.sentences) The region needs a resynchronisation."
            failure = Failure(.damaged, text, next: "holdfast lost \(store) --region \(region)")
        } else {
            failure?.message += " \(summary.sentences)"
        }
        guard var failure else {
            return errorOutput(
                asJSON ? summary.json.line : printable(summary.text(store: argument.store), keepingLines: true)
            )
        }
        failure.add([("message", failure.message.json), ("region", region.json), ("summary", summary.json)])
        throw failure
    }

    /// The failure for an outcome; nil for a success.
    private func failure(of end: ReplayRun.End, left: UInt64) -> Failure? {
        let store = shellQuoted(argument.store)
        switch end {
        case .empty, .signalled: return nil
        case .outputClosed:
            guard left > 0 else { return nil }
            return Failure(.ioFailed, code: "outputClosed", "The replay has ended, because its output was closed.")
        case .paused(let reason):
            let why = reason.isEmpty ? "" : ": \(printable(reason))"
            let text = "The replay to region '\(region)' is paused\(why)."
            return Failure(.other, code: "paused", text, next: "holdfast region resume \(store) --region \(region)")
        case .misdirected(let reason):
            let text = "Sending has stopped for region '\(region)': \(printable(reason))"
            return Failure(.other, code: "redirected", text)
        case .gaveUp(let milliseconds, let error):
            let why = error.map { " The store: \(Failure($0.at(argument.store)).message)" } ?? ""
            let text = "No entry has left the queue of region '\(region)' for \(durationText(milliseconds)).\(why)"
            return Failure(.inUse, code: "gaveUp", text, next: "holdfast queues \(store)")
        case .storeFailed(let error):
            var failure = Failure(error.at(argument.store))
            failure.message +=
                " Entries that the region received but the store could not acknowledge will be sent again."
            return failure
        case .cancelled:
            return Failure(.other, code: "cancelled", "The second signal cancelled the send; its entries stay queued.")
        }
    }
}
