import ArgumentParser
import Holdfast
import TextFormats

struct Append: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "append",
        abstract: "Queue writes, given as JSON objects, for one or more regions.",
        discussion: """
            Each object has a key and a value. Optional are kind, timestampMs and clock. A delete needs no value; null \
            means absent. Give binary data as keyBase64 or keyHex, and valueBase64 or valueHex. The objects can be on \
            one line each, on several lines, or in an array, in UTF-8 or UTF-16.

            Each batch is one durable commit. After a failure, earlier batches stay committed, and nothing of the \
            failed one is queued.

            To run the same input again safely, number the writes: give each object an origin, a sequence, and an \
            incarnation or --incarnation. Writes that were accepted before then count as duplicates, and are not \
            queued twice. Otherwise go on after the last line that --print-acks has printed.

            Example:
              echo '{"key":"user:7","value":"blue"}' | holdfast append ./store --region eu
            """
    )

    @OptionGroup var argument: StoreArgument
    @Argument(help: "The JSON file; default or '-': standard input.", completion: .file())
    var file: String?
    @Option(
        name: .customLong("region"),
        help: ArgumentHelp("A region that still has to receive the writes; can be repeated.", valueName: "region"),
        completion: .regions,
        transform: regionArgument
    )
    var regions: [RegionID]
    @Option(help: "The incarnation for objects without one.")
    var incarnation: UInt64?
    @Option(help: "The number of objects in a commit, 1 to \(StoreLimits.callEntriesMax).")
    var batch = 256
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
        guard (1...StoreLimits.callEntriesMax).contains(batch) else {
            throw ValidationError("--batch must be 1 to \(StoreLimits.callEntriesMax).")
        }
        guard skipMalformed || rejected == nil else {
            throw ValidationError("--rejected needs --skip-malformed, whose skipped lines it saves.")
        }
        guard !regions.isEmpty else { throw ValidationError("Name at least one region with --region.") }
        guard Set(regions).count == regions.count else { throw ValidationError("Name each region once.") }
    }

    func run() async throws {
        var source = try ObjectReader(file)
        let outcome = try await argument.withStore { store in
            let state = try await store.state()
            for region in regions { try state.check(region, argument.store) }
            return try await append(&source, store)
        }
        if let file, outcome.read == 0, outcome.malformed == 0 {
            talk("holdfast: The input '\(file)' contains no JSON object, so nothing was queued.")
        }
        if !printAcks { try printSummary(outcome) }
        if outcome.read > 0, outcome.totals.allSatisfy({ $0.duplicates == outcome.read }), !HoldfastTool.wantsJSON {
            talk(
                "holdfast: Nothing was queued, because every write was queued before. If the writes are new, raise the "
                    + "incarnation, or leave out origin, incarnation and sequence."
            )
        }
    }

    private typealias Outcome = (read: UInt64, malformed: UInt64, totals: [AppendCommits.Total])

    private func append(_ source: inout ObjectReader, _ store: StoreAccess) async throws -> Outcome {
        var read: UInt64 = 0
        var progress = Progress("writes", total: source.size)
        var skipped = try SkippedObjects(savingTo: rejected)
        var units = TimestampUnits()
        var decoder = InputWrites(incarnation: incarnation)
        let commits = AppendCommits(
            AppendCall(store: store, regions: regions, ifEpoch: epoch.ifEpoch, printsAcks: printAcks)
        )
        do {
            while let object = try source.next() {
                guard let write = try parse(object, &decoder, &skipped, commits) else { continue }
                units.check(write.timestamp, object)
                // The size of a call is limited in bytes too, so a batch with large values has fewer writes.
                if commits.bytes + write.rawBytes > StoreLimits.callBytesMax { try await commits.submit() }
                commits.add(write, object.place())
                read += 1
                progress.note(read, done: source.bytesRead)
                guard commits.count == batch else { continue }
                skipped.tell()
                try await commits.submit()
            }
            try await commits.submit()
            try await commits.finish()
        } catch {
            progress.end()
            // Finish the running commit, so that its outcome is known and its acknowledgement is printed.
            try? await commits.finish()
            try? skipped.end()
            throw error
        }
        progress.end()
        try skipped.end()
        return (read, skipped.count, commits.totals)
    }

    /// Parses an object; returns nil for a malformed one that is skipped.
    private func parse(
        _ object: InputObject,
        _ decoder: inout InputWrites,
        _ skipped: inout SkippedObjects,
        _ commits: AppendCommits
    ) throws -> InputWrite? {
        let fault: MalformedLine
        do throws(MalformedLine) {
            return try decoder.decode(object)
        } catch {
            fault = error
        }
        // A missing --incarnation affects all lines, so skipping them would skip the whole input.
        if skipMalformed, !fault.lacksIncarnation, !object.hidesOthers {
            try skipped.add(object, fault)
            return nil
        }
        let again = commits.goingOn(after: object.place())
        let advice: String =
            if fault.lacksIncarnation {
                "Add --incarnation N to the command, for objects without an incarnation."
            } else if object.hidesOthers {
                "Its line has more objects after it, but their start cannot be found, so it cannot be skipped alone. "
                    + "Correct the line and \(again)."
            } else {
                "Correct it and \(again), or skip such lines with --skip-malformed."
            }
        let place = object.place(line: fault.line)
        throw Failure(
            fault.lacksIncarnation ? .usage : .damaged,
            code: fault.lacksIncarnation ? "usage" : "malformedLine",
            "\(place.name): \(fault.reason). Earlier batches are committed; nothing of this batch is. \(advice)",
            [("line", .unsigned(place.line))] + (place.object.map { [("object", .unsigned($0))] } ?? [])
        )
    }

    private func printSummary(_ outcome: Outcome) throws {
        let printer = ListPrinter(format.forList)
        for total in outcome.totals {
            let positions = total.positions
            try printer.row([
                Field("region", total.region), Field("read", outcome.read), Field("accepted", total.accepted),
                Field("duplicates", total.duplicates), Field("malformed", outcome.malformed),
                Field("dropped", total.dropped).inJSON(if: total.dropped > 0),
                Field("first", positions?.lowerBound).unlessNull, Field("through", positions?.upperBound).unlessNull,
            ])
        }
        try printer.end(empty: "The input was empty.")
    }
}
