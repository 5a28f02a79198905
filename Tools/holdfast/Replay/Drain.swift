import ArgumentParser
import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTextFormats

struct Drain: AsyncParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "drain",
        abstract: "Print the entries of a queue as JSON lines, and remove them from the queue.",
        discussion: """
            An entry is removed only after it has been written safely: synced to disk if the output is a file, or \
            consumed by the reader if it is a pipe. Entries that could not be written stay queued. Delivery is at \
            least once: after a crash, a full disk or a closed pipe, some entries may be both in the output and in the \
            queue, and the next drain prints them again with the same positions.

            The command has exclusive use of the queue. If a service has the store open, it finishes the batch that it \
            is sending, and sends no more to this region until the command exits.

            Entries are removed in steps of about 16 MiB. If the command stops early, it reports which entries have \
            been removed. If the reader closes the pipe, the current step stays queued, so use --limit instead of \
            piping into 'head'. A file is the safest output, because a program that reads from a pipe holds the only \
            copy of the entries. Draining to a terminal, to /dev/null or as a table discards data, and therefore \
            requires --yes.

            SIGINT, SIGTERM and SIGHUP stop the command after the current step. If the output is blocked, a second \
            signal, at least 0.2 s later, stops it immediately, and the current step stays queued.

            Example:
              holdfast drain ./store --region eu-west-1 --limit 100 > out.jsonl
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The region whose queue to drain.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @Option(help: "The maximum number of entries to remove (default: all).")
    var limit: UInt64?
    @Option(help: "How values are printed.")
    var values = ByteForm.base64
    @Flag(help: "Remove the entries even if the output is a table or a terminal, which does not keep them.")
    var yes = false
    @Option(help: "With json and jsonl, errors are JSON on standard error. Default: jsonl.")
    var format: StreamFormat?

    private static let stepEntriesMax: UInt64 = 65_536
    private static let stepBytes = 16 << 20

    func validate() throws {
        try values.check("drain")
        try checkLimit(limit)
    }

    func run() async throws {
        guard yes || format != .table else {
            throw Failure(
                .usage,
                "A table lacks some fields of the entries, and cannot be appended again. Nothing was removed. Omit "
                    + "--format, read the entries with 'holdfast records', or add --yes to discard them."
            )
        }
        guard yes || !File.standardOutput.isCharacterDevice else {
            throw Failure(
                .usage,
                "The output is a terminal or another device, so the entries would be lost. Nothing was removed. "
                    + "Write them to a file, read them with 'holdfast records', or add --yes to discard them.",
                next: Advice.typedCommand() + " > \(region).jsonl"
            )
        }
        let output = Output()
        let printer = ListPrinter(format?.format ?? .jsonl, to: output)
        let signals = await DrainSignals(region)
        try await argument.withStore { store in
            let queue = try await store.statistics(of: region)
            signals.begin(queued: queue.entries)
            var (left, lost) = (limit ?? .max, queue.lost)
            while left > 0, !signals.hasCome {
                let most = Int(min(left, Self.stepEntriesMax))
                var step = try await store.head(
                    of: region,
                    entriesMax: most,
                    bytesMax: Self.stepBytes,
                    interrupts: true
                )
                lost = try await reportLostEntries(store, since: lost)
                guard !step.entries.isEmpty else { break }
                try await drainBatch(&step, store: store, printer: printer, output: output, signals: signals)
                left -= UInt64(step.entries.count)
                StoreProgress.report(.remove, signals.account.entries, of: min(queue.entries, limit ?? .max))
            }
            try printer.end(empty: "The queue is empty.")
        }
        try signals.check()
    }

    /// Prints one batch of entries from the head of the queue, and then removes them from the queue.
    ///
    /// If only some of them could be written safely, this removes those and then throws.
    private func drainBatch(
        _ step: inout ReplayStore.Head,
        store: StoreAccess,
        printer: ListPrinter,
        output: Output,
        signals: DrainSignals
    ) async throws {
        signals.willPrint(step.entries.firstPosition...step.entries.lastPosition)
        let (safe, failure) = print(step.entries, printer, output)
        if safe > 0 {
            step.entries = step.entries[0..<safe]
            signals.willRemove()
            defer { signals.removalEnded() }
            do throws(HoldfastError) {
                let last = FailoverCommand.QueuePlace(queue: step.queue, position: step.entries.lastPosition)
                signals.didRemove(
                    try await store.execute(.take(region, through: last)).acknowledged,
                    through: last.position
                )
            } catch {
                throw addingProgress(to: Failure(error.at(argument.store)), signals.account, isKnown: !error.isInDoubt)
            }
        }
        if let failure { throw addingProgress(to: failure, signals.account) }
    }

    /// Prints entries; returns how many were synced to disk or read from the pipe, and the error that stopped the rest.
    private func print(
        _ entries: QueueEntries,
        _ printer: ListPrinter,
        _ output: Output
    ) -> (safe: Int, failure: (any Error)?) {
        var ends: [Int] = []
        var failure: (any Error)?
        do {
            for entry in entries {
                try printer.row(entry, of: region, values.form)
                ends.append(output.printed)
            }
            try printer.flush()
        } catch {
            failure = error
        }
        do {
            let isOnDisk = try output.waitUntilSyncedOrRead()
            guard failure != nil else { return (entries.count, nil) }
            // After a failed write, as on a full disk, the complete lines of a synced JSON lines file still count as
            // safe. An incomplete table or JSON array cannot be used, so none of its entries count.
            let isLines = (format ?? .jsonl) == .jsonl
            return (isOnDisk && isLines ? ends.prefix { $0 <= output.taken }.count : 0, failure)
        } catch {
            return (0, failure ?? error)
        }
    }

    /// Warns if the queue's count of damaged or missing entries has grown beyond `known`, and returns the count.
    private func reportLostEntries(_ store: StoreAccess, since known: UInt64) async throws -> UInt64 {
        let lost = try await store.statistics(of: region).lost
        if lost > known {
            errorOutput(
                "holdfast: \(counted(lost - known, "entry", "entries")) of region \(region) were damaged or missing, "
                    + "and are recorded as lost. Run: holdfast lost \(shellQuoted(argument.store)) --region \(region)"
            )
        }
        return lost
    }

    /// Extends the error with a report of which entries have been removed and which are still queued.
    ///
    /// `isKnown`: Whether it is certain that the entries of the failed step are still queued.
    private func addingProgress(to error: any Error, _ account: DrainProgress, isKnown: Bool = true) -> any Error {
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
    /// Whether the outcome of the change is unknown, because the disk or the service failed.
    fileprivate var isInDoubt: Bool { code == .ioFailed || code == .poisoned || code == .outcomeUnknown }
}

/// The progress of a drain, which is reported if it fails or is interrupted.
struct DrainProgress: Sendable {
    /// The number of entries that were printed and removed from the queue.
    var entries: UInt64 = 0
    /// The position of the last removed entry.
    var last: UInt64 = 0
    var queued: UInt64 = 0
    /// Positions that are still queued, and may have been printed.
    var printing: ClosedRange<UInt64>?

    /// Says how many entries were removed and how many stay queued; the text follows a colon in an error message.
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
