import ArgumentParser
import Holdfast
import Platform
import StoreTools
import TextFormats

struct Drain: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain",
        abstract: "Print the entries of a queue as JSON lines, and remove them from the queue.",
        discussion: """
            An entry is removed only after its output is safe: synced to the file's disk, or read from the pipe by a \
            process that reads to the end. Entries that could not be printed stay queued. After a crash, a full disk \
            or a closed pipe, some entries may be both in the output and in the queue. The next drain prints them \
            again, with the same positions (at-least-once delivery). No other process can take entries meanwhile. A service \
            that has the store open finishes the batch that it is sending, and sends no more until the command ends.

            Entries are removed in steps of about 16 MiB. If the command ends early, it reports which entries have \
            left the queue. If the reader closes the pipe, the current step stays queued, so do not pipe into 'head'; \
            use --limit. A terminal or /dev/null cannot keep the entries, so such an output needs --yes. A program that \
            has read entries from the pipe has the only copy: a file is the safest output.

            SIGINT, SIGTERM and SIGHUP end the command after the current step. If the output is not being read, a \
            second signal, at least 0.2 s later, ends the command at once, and the step stays queued.

            Example:
              holdfast drain ./store --region eu-west-1 --limit 100 > out.jsonl
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The region whose queue to drain.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @Option(help: "The most entries to remove; default: all.")
    var limit: UInt64?
    @Option(help: .hidden)
    var max: UInt64?
    @Option(help: "How values are printed.")
    var values = ByteForm.base64
    @Flag(help: "Remove the entries even if the output is a terminal or another device, which does not keep them.")
    var yes = false
    @Option(help: "With json and jsonl, errors are JSON on standard error. Default: jsonl.")
    var format: StreamFormat?

    private static let stepEntriesMax: UInt64 = 65_536
    private static let stepBytes = 16 << 20

    func validate() throws {
        try values.check("drain")
        try checkLimit(limit)
        try checkLimit(max, "--max")
    }

    func run() async throws {
        guard yes || !File.standardOutput.isCharacterDevice else {
            throw Failure(
                .usage,
                "The output is a terminal or another device, so the entries would be gone for good. Nothing was removed. "
                    + "Write them to a file, read them with 'holdfast records', or add --yes to discard them.",
                next: Advice.typed() + " > \(region).jsonl"
            )
        }
        let output = Output()
        let printer = ListPrinter(format?.format ?? .jsonl, to: output)
        let signals = await DrainSignals(region)
        try await argument.withStore { store in
            let queue = try await store.statistics(of: region)
            signals.begin(queued: queue.entries)
            var (left, lost) = (limit ?? max ?? .max, queue.lost)
            while left > 0, !signals.hasCome {
                let most = Int(min(left, Self.stepEntriesMax))
                var step = try await store.head(
                    of: region,
                    entriesMax: most,
                    bytesMax: Self.stepBytes,
                    interrupts: true
                )
                lost = try await tellLost(store, since: lost)
                guard !step.entries.isEmpty else { break }
                try await take(&step, store, printer, output, signals)
                left -= UInt64(step.entries.count)
                StoreProgress.note(.remove, signals.account.entries, of: min(queue.entries, limit ?? max ?? .max))
            }
            try printer.end(empty: "The queue is empty.")
        }
        try signals.check()
    }

    /// Prints a step, and removes its entries from the queue; if only some could be printed safely, removes those and
    /// throws.
    private func take(
        _ step: inout ReplayStore.Head,
        _ store: StoreAccess,
        _ printer: ListPrinter,
        _ output: Output,
        _ signals: DrainSignals
    ) async throws {
        signals.prints(step.entries.firstPosition...step.entries.lastPosition)
        let (safe, failure) = print(step.entries, printer, output)
        if safe > 0 {
            step.entries = step.entries[0..<safe]
            signals.takes()
            defer { signals.ended() }
            do throws(HoldfastError) {
                let last = FailoverCommand.QueuePlace(queue: step.queue, position: step.entries.lastPosition)
                signals.took(try await store.execute(.take(region, through: last)).acknowledged, through: last.position)
            } catch {
                throw telling(Failure(error.at(argument.store)), signals.account, isKnown: !error.isInDoubt)
            }
        }
        if let failure { throw telling(failure, signals.account) }
    }

    /// Prints entries; returns how many of them are safe in the output, and the error that stopped the others.
    private func print(
        _ entries: QueueEntries,
        _ printer: ListPrinter,
        _ output: Output
    ) -> (safe: Int, failure: (any Error)?) {
        var ends: [Int] = []
        var failure: (any Error)?
        do {
            for entry in entries {
                try printer.row(entry.json(region, values.form), entry.cells(region, values.form))
                ends.append(output.printed)
            }
            try printer.flush()
        } catch {
            failure = error
        }
        do {
            let isOnDisk = try output.settle()
            guard failure != nil else { return (entries.count, nil) }
            // On a full disk, all lines before the truncated one are complete. An incomplete table or JSON array cannot
            // be used.
            let isLines = (format ?? .jsonl) == .jsonl
            return (isOnDisk && isLines ? ends.prefix { $0 <= output.taken }.count : 0, failure)
        } catch {
            return (0, failure ?? error)
        }
    }

    /// Reports entries found damaged or missing since the count was `known`; returns the current count.
    private func tellLost(_ store: StoreAccess, since known: UInt64) async throws -> UInt64 {
        let lost = try await store.statistics(of: region).lost
        if lost > known {
            errorOutput(
                "holdfast: \(counted(lost - known, "entry", "entries")) of region \(region) were damaged or missing, "
                    + "and are recorded as lost. Run: holdfast lost \(shellQuoted(argument.store)) --region \(region)"
            )
        }
        return lost
    }

    /// Adds to the error which entries have left the queue, and which have not.
    ///
    /// `isKnown`: Whether it is certain that the entries of the failed step are still queued.
    private func telling(_ error: any Error, _ account: DrainAccount, isKnown: Bool = true) -> any Error {
        switch error {
        case var failure as Failure:
            failure.message += " Region \(region): \(account.sentence)"
            if !isKnown {
                failure.message +=
                    " It is not certain that they are still queued: check with 'holdfast queues'."
            }
            if account.printing == nil { failure.message += " The output may end with a part of the next line." }
            failure.add([("message", .string(failure.message))] + account.members)
            return failure
        case is ClosedPipe:
            return Failure(
                .ioFailed,
                code: "outputClosed",
                "Standard output was closed before all entries were read. Region \(region): \(account.sentence)",
                account.members
            )
        default: return error
        }
    }
}

extension HoldfastError {
    /// Whether the change may have been applied or not, since the disk or the service has failed.
    fileprivate var isInDoubt: Bool { code == .ioFailed || code == .poisoned || code == .outcomeUnknown }
}

/// The state of a queue that is being drained.
struct DrainAccount: Sendable {
    /// The number of entries that were printed and removed from the queue.
    var entries: UInt64 = 0
    /// The position of the last removed entry.
    var last: UInt64 = 0
    var queued: UInt64 = 0
    /// Positions that are still queued, and may have been printed.
    var printing: ClosedRange<UInt64>?

    /// The state as text, to follow a colon.
    var sentence: String {
        let taken =
            entries == 0
            ? "no entry was removed"
            : "\(counted(entries, "entry was", "entries were")) printed and removed from the queue, the last one at "
                + "position \(last)"
        let rest = queued == 0 ? "nothing is left" : "\(counted(queued, "entry stays", "entries stay")) queued"
        let again =
            printing.map {
                " Of these, positions \($0.lowerBound) to \($0.upperBound) may be in the output, all or in part: the "
                    + "next drain prints them again."
            } ?? ""
        return "\(taken); \(rest).\(again)"
    }

    var members: [(String, JSON)] {
        JSON.members([
            "taken": entries.json, "queued": queued.json, "last": entries > 0 ? last.json : nil,
            "printedAndQueued": printing.map { .object($0.members) },
        ])
    }
}
