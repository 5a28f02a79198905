import ArgumentParser
import HTTPTransport
import HoldfastCore
import HoldfastPlatform
import HoldfastProcess
import HoldfastTextFormats

struct Append: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "append",
        abstract: "Queue writes, given as JSON objects, for one or more regions.",
        discussion: """
            Each object needs a key and a value, and may have the fields kind, timestampMs and clock. The kind is \
            "put", the default, or "delete", which needs no value. A null counts as an absent field. Give binary data \
            as keyBase64 or keyHex, and valueBase64 or valueHex. The objects can be on one line each, span several \
            lines, or form an array, in UTF-8, or in UTF-16 with a byte order mark.

            Each batch is one durable commit. After a failure, earlier batches stay committed, and nothing of the \
            failed batch is queued. If the input is a pipe, the part that was not queued is saved to a file in TMPDIR \
            or /var/tmp, and the error gives its path. While the pipe is idle, other processes can use the store.

            A queue remembers the identities of the writes that 'drain' has removed, and treats them as duplicates. If \
            you append such writes, the command saves them to a file in the same way and fails. It also fails if \
            its standard input brings back writes that this store has numbered. To queue them again, use --as-new.

            Exported entries are refused if the queue has a write of the same key that is newer, or may be, or if the \
            region has already received other writes. --force skips that check.

            Each object is an append of its own. To keep several in one delivered batch, add "continues":true to all \
            but the last.

            Exported entries must all come from one queue, so give 'records' the option --region. A file with \
            entries of several queues is refused as a whole, and a pipe at the first entry of the second queue.

            To make the command idempotent, give each object an identity: an origin, a sequence, and an incarnation \
            (or --incarnation). Writes that were already accepted then count as duplicates, and are not queued twice. \
            Without identities, resume an interrupted run after the last input line that --print-acks reported.

            Example:
              echo '{"key":"user:7","value":"blue"}' | holdfast append ./store --region eu
            """
    )

    @OptionGroup var argument: StoreArgument
    @Argument(help: "The JSON file to read (default or '-': standard input).", completion: .file())
    var file: String?
    @Option(
        name: .customLong("region"),
        help: ArgumentHelp("A region that still has to receive the writes; can be repeated.", valueName: "region"),
        completion: .regions,
        transform: regionArgument
    )
    var regions: [RegionID]
    @Option(help: "The incarnation to use for objects that have none.")
    var incarnation: UInt64?
    @Flag(help: "Ignore origin, incarnation and sequence, and queue every object as a new write.")
    var asNew = false
    @Flag(help: "Queue exported entries even if their keys may have newer writes.")
    var force = false
    @Option(
        help: """
            The number of objects per commit, 1 to \(StoreLimits.callEntriesMax) (default: 256, or fewer when the \
            input pauses).
            """
    )
    var batch: Int?
    @Flag(help: "Print a line for each commit, once it is durable.")
    var printAcks = false
    @Flag(
        help: """
            Report malformed lines and continue, instead of stopping at the first. A missing incarnation always stops \
            the command, unless --incarnation is given.
            """
    )
    var skipMalformed = false
    @Option(
        help: "Save the lines that --skip-malformed skips to a new file, to correct and append them later.",
        completion: .file()
    )
    var rejected: String?
    @OptionGroup var epoch: EpochOption
    @OptionGroup var format: FormatOption

    func validate() throws {
        guard (1...StoreLimits.callEntriesMax).contains(batch ?? 1) else {
            throw ValidationError("--batch must be 1 to \(StoreLimits.callEntriesMax).")
        }
        guard skipMalformed || rejected == nil else {
            throw ValidationError("--rejected needs --skip-malformed, whose skipped lines it saves.")
        }
        guard !asNew || incarnation == nil else { throw ValidationError("Give either --as-new or --incarnation.") }
        guard !regions.isEmpty else { throw ValidationError("Name at least one region with --region.") }
        guard Set(regions).count == regions.count else { throw ValidationError("Name each region once.") }
    }

    func run() async throws {
        let outcome = try await AppendRun(self, try ObjectReader(file)).run()
        if let file, outcome.read == 0, outcome.malformed == 0 {
            errorOutput("holdfast: The input '\(file)' contains no JSON object, so nothing was queued.")
        }
        if !printAcks { try printSummary(outcome) }
        for region in regions where HoldfastTool.takesText || printAcks {
            if let warning = outcome.order?.warning(for: region, count: outcome.read) {
                errorOutput("holdfast: \(warning)")
            }
        }
        if outcome.read > 0, outcome.totals.allSatisfy({ $0.duplicates == outcome.read }), !HoldfastTool.wantsJSON {
            errorOutput(
                "holdfast: Nothing was queued, because every write was queued before. If the writes are new, use a "
                    + "higher incarnation, or omit origin, incarnation and sequence."
            )
        }
    }

    /// Whether `holdfast replay --exec` supplies the input, which it keeps after a failure, so that it needs no saving.
    ///
    /// Under sudo, only the pipe shows that, because the variable is dropped.
    static var isRunByReplay: Bool {
        System.variable(DeliveryPath.variable) != nil || ShellCommand.suppliesStandardInput
    }

    /// Saves piped input after the command line failed to parse, and returns the error with the file's path added.
    static func savingInput(after error: any Error, _ arguments: [String]) -> any Error {
        // If an argument names a file, standard input may belong to the calling script, and must not be consumed.
        let namesFile = arguments.dropFirst().contains { FileSystem.exists($0) && !FileSystem.isDirectory($0) }
        guard !namesFile, !isRunByReplay, var source = try? ObjectReader(nil), source.isStream else { return error }
        var failure = HoldfastTool.failure(for: error)
        let unqueued = UnqueuedInput()
        unqueued.addRest(of: &source, hasEntries: false, waits: !arguments.contains("--print-acks"))
        unqueued.finish(reportingIn: &failure)
        return failure
    }

    private func printSummary(_ outcome: AppendRun.Outcome) throws {
        let printer = ListPrinter(format.forList)
        for total in outcome.totals {
            let (positions, warning) = (total.positions, outcome.order?.warning(for: total.region, count: outcome.read))
            try printer.row([
                Field("region", total.region), Field("read", outcome.read), Field("accepted", total.accepted),
                Field("duplicates", total.duplicates), Field("malformed", outcome.malformed),
                Field("dropped", total.dropped).inJSON(if: total.dropped > 0),
                Field("first", positions?.lowerBound).unlessNull, Field("through", positions?.upperBound).unlessNull,
                Field(json: "orderWarning", warning).only(if: warning != nil),
            ])
        }
        try printer.end(empty: "The input was empty.")
    }
}
