import ArgumentParser
import Glibc
import HoldfastCore
import HoldfastPlatform
import HoldfastTextFormats
import HoldfastToolOptions

struct Replay: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "replay",
        abstract: "Send a queue to its region in batches, in order and at least once.",
        discussion: """
            With --post, each batch is sent by HTTP POST as JSON lines, in the format of 'drain'. The response status \
            determines what happens next:

              2xx          delivered: the entries are removed from the queue, unless the
                           response is a 207, a web page or lacks a demanded receipt
              no response  the region is unreachable: the batch is retried
              408, 421, 425, 429, 499, 502-504, 507, 509, 520-530, 598, 599
                           unavailable: retried after Retry-After (at most 5 minutes)
              401-407, 410, 411, 414, 415, 417, 426, 431, 494-497, 501, 505, 508, 511
                           wrong credentials, proxy, path or headers: also retried
              3xx          a redirect: also retried, and not followed
              any other    refused: counts towards 'region replay --attempts-max'

            Additional headers, such as a token or another Content-Type, come from a file (--headers) or from the \
            environment variable HOLDFAST_HEADERS, which has the same format. --authority, --certificate and --key \
            configure TLS. All these files are read again for each batch. An unreachable region is probed with empty \
            batches, and delivery resumes as soon as it responds. After a prompt 429 or 503, the requests are spaced \
            to fit the receiver's rate limit.

            With --exec, a command is started for each batch, and receives the same JSON lines on its standard input. \
            Its exit code determines what happens next:

              0            delivered, if the command has read all of its input
              75, 126, 127, 255, or a signal
                           the region is unreachable (ssh uses 255): the batch is retried
              any other    refused; the last line on standard error is the reason

            An exit code above 128, with which a shell reports a signal, counts as a signal. --unreachable-exit adds \
            further codes that mean 'unreachable'. The input is a pipe, which the command must read to its end: if it \
            exits with 0 before that, the send has failed, and is retried. Input that the command has buffered \
            counts as read. The command always receives the whole batch, even if 'holdfast' exits first. It inherits \
            the standard output of 'holdfast', and its environment contains HOLDFAST_REGION, HOLDFAST_FIRST and \
            HOLDFAST_THROUGH (the first and last position of the batch), HOLDFAST_ATTEMPT, HOLDFAST_EPOCH and \
            HOLDFAST_VIA (the sending queue).

            'holdfast append' recognises a delivery by HOLDFAST_VIA, so pass that variable on through ssh or sudo. A \
            queue that has had the writes before ignores them as duplicates, so return them there with 'append \
            --as-new --force'. Otherwise, the sending queue and the store that has numbered the writes refuse them.

            A send that exceeds 'region replay --timeout' is cancelled and retried; an --exec command is killed \
            together with its children. A batch is also sent again if its response was lost, so the receiver must \
            deduplicate by origin, incarnation and sequence. The first failed send is reported immediately, and later \
            ones at growing intervals; --verbose reports all of them. If a region refuses four different writes in a \
            row, it is assumed to be faulty, and the replay is paused.

            By default, 'holdfast replay' runs until it is interrupted, and waits while the replay is paused. The \
            first interrupt gives the current send five more seconds to finish. A second one, at least 0.2 s later, \
            cancels the send immediately, and its entries stay queued. The replay also stops if a send fails after the \
            reader of standard output has closed the pipe.

            Other processes can use the store while the replay waits for the region, for the end of a pause, or for \
            new writes. During continuous delivery, the replay releases the store once a second. If a service has the \
            store open, the replay works through that service, unless the service itself delivers to the region.

            For cron jobs, --once exits when the queue is empty. The exit code is 1 if the replay is paused, and 130 \
            or 143 if a signal stops it earlier. With --give-up-after, the exit code is 75 (retry later) if the region \
            stays unreachable. Damaged entries are skipped, and the exit code is then 65.

            Store errors are reported immediately, and delivered entries are acknowledged once the store has \
            recovered. A damaged store stops the replay with exit code 65. With --once, any other store error that \
            persists for a second also stops it, for example with exit code 74 after a failed write.

            Examples:
              holdfast replay ./store --region eu --once --give-up-after 10min \\
                --post https://eu.example/writes --headers ./token
              holdfast replay ./store --region eu --once --exec 'ssh eu apply-writes'
              holdfast replay ./store --region eu --once --exec \\
                'ssh eu HOLDFAST_VIA=$HOLDFAST_VIA holdfast append store --region eu'
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The region whose queue to send.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @OptionGroup var transport: ReplayTransport
    @Flag(help: "Exit when the queue is empty; fail if the replay is paused.")
    var once = false
    @Option(
        help: ArgumentHelp(
            "Fail with exit code 75 if the queue makes no progress for this long, not counting pauses. Must be "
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
        // Read the header and TLS files first, so that an invalid one is reported before the store is opened.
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
        try summary.readLosses(from: argument.store)
        if once, case .signalled(let number?) = end, summary.left > 0, summary.lost == 0 {
            let members = [("region", region.json), ("summary", summary.json)]
            throw Interrupted(
                by: number,
                summary.sentences + " Run the command again to send the rest.",
                next: "holdfast queues \(shellQuoted(argument.store))",
                members
            )
        }
        try report(end, summary)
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
    private func report(_ end: ReplayRun.End, _ summary: ReplaySummary) throws {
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

    /// The error to exit with, given why the replay ended and how many entries are `left`; nil if it succeeded.
    private func failure(of end: ReplayRun.End, left: UInt64) -> Failure? {
        let store = shellQuoted(argument.store)
        switch end {
        case .empty, .signalled: return nil
        case .outputClosed:
            guard left > 0 else { return nil }
            return Failure(.ioFailed, code: "outputClosed", "The replay has ended, because its output was closed.")
        case .paused(let pause):
            let why = pause.reason.isEmpty ? "" : ": \(printable(pause.reason))"
            let caution = pause.needsResync ? " \(ResyncAdvice.keepPause)" : ""
            let text = "The replay to region '\(region)' is paused\(why).\(caution)"
            return Failure(.other, code: "paused", text, next: "holdfast region resume \(store) --region \(region)")
        case .gaveUp(let milliseconds, let error):
            let why = error.map { " Store error: \(Failure($0.at(argument.store)).message)" } ?? ""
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
