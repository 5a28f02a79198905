import ArgumentParser
import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

struct Recover: ParsableCommand, Interruptible {
    static let configuration = CommandConfiguration(
        commandName: "recover",
        abstract: "Create a new store from the readable data of a damaged one.",
        discussion: """
            This scans the data file and the journal, copies all rows and blocks with a valid checksum to a new store \
            with a new identity, and verifies that store. It works even if the damaged store can no longer be opened. \
            The damaged store is not changed, and no process may have it open. If it is a backup, so is the result.

            Data that could not be read is reported by region and position, and recorded as lost (see 'holdfast \
            lost'). The affected regions are marked as needing a resynchronisation. The exit code is 65 if data is \
            missing.

            Example:
              holdfast recover ./store --to ./recovered
            """
    )

    @OptionGroup var argument: StoreArgument
    @Option(help: "The new store's directory, which must be empty or not exist yet.", completion: .directory)
    var to: String
    @Option(help: "The region to make primary, if the controller's rows cannot be read.", transform: regionArgument)
    var local: RegionID?
    @Option(
        help: ArgumentHelp(
            "The highest epoch that any region or receiver has seen, if the controller's rows cannot be read.",
            valueName: "number"
        )
    )
    var epoch: UInt64?
    @Option(
        name: .customLong("queue"),
        help: ArgumentHelp(
            "The region of a queue whose metadata row cannot be read, or 'none' to discard the queue. Can be repeated.",
            valueName: "number=region"
        ),
        transform: QueueOwner.init
    )
    var queues: [QueueOwner] = []
    @OptionGroup var format: FormatOption

    var afterInterruption: String? {
        Interruption.leftIncomplete(to)
    }

    func run() throws {
        try checkNewDirectory(to)
        let lock = try ClosedStore.lock(argument.store, alternative: ": a store that can be opened needs no recovery.")
        defer { withExtendedLifetime(lock) {} }
        let report = try StoreRecover.run(
            argument.store,
            to: to,
            knowing: StoreRecover.Overrides(
                local: local,
                epoch: epoch,
                queues: Dictionary(queues.map { ($0.queue, $0.region) }) { _, last in last }
            ),
            now: Timestamp(milliseconds: SystemTime().wallMilliseconds)
        )
        let format = format.forObject
        switch format {
        case .table: try printTable(report)
        case .csv: try format.print(rows: report.regions.map(\.fields))
        case .json, .jsonl: try format.print(report.json(to))
        }
        if !report.isComplete { throw ExitStatus.damaged.exitCode }
    }

    private func printTable(_ report: StoreRecover.Report) throws {
        let output = Output()
        let printer = ListPrinter(.table, to: output)
        for region in report.regions { try printer.row(region.fields) }
        try printer.end(empty: "")
        let style = Style()
        let verdict = report.isComplete ? style.green("complete") : style.red("incomplete")
        func printLine(if condition: Bool = true, _ text: String) throws {
            for line in condition ? wrapped(text, to: Output.terminalColumns) : [] { try output.line(line) }
        }
        let kind = report.backedUp == nil ? "store" : "backup"
        try printLine("\(verdict): \(to) is a new \(kind), synced and verified, with the identity \(report.store)")
        let damaged = report.damagedPairs > 0 ? "; \(report.damagedPairs) rows in them are damaged" : ""
        try printLine("\(counted(report.leaves, "leaf page was", "leaf pages were")) read\(damaged)")
        try printLine(
            if: report.journalRecords > 0,
            "\(counted(UInt64(report.journalRecords), "record")) of the journal had newer changes than the data file"
        )
        for loss in report.journalLosses { try printLine("In the journal, \(loss).") }
        try printLine(
            if: !report.journalLosses.isEmpty,
            "The journal has the newest writes. If you recovered a copy, fetch the original's files journal.*, and "
                + "check the copy again before you use this result."
        )
        try printLine(
            if: report.missingPairs > 0,
            "Leaf pages with \(counted(report.missingPairs, "row")) could not be read. In addition to the "
                + "entries listed as lost, write identities, events, dead letters or settings may be missing."
        )
        try printLine(
            if: report.isMixed,
            "The newest pages could not be identified, so limits, pauses and other settings may be out of date. Check "
                + "them in the new store."
        )
        try printLine(
            if: report.isControllerNew,
            "The controller's state could not be read, or was out of date. The new store starts with epoch "
                + "\(report.epoch), one above the highest known epoch."
        )
        try printLine(
            if: report.mayBeBackup,
            "The superblock could not be read. If the damaged store was a backup, run 'holdfast restore' on the new "
                + "one, because it lacks the later writes."
        )
        try printLine(if: report.isHistoryCut, "The newest events of the history are missing.")
        try printLine(
            if: report.isDifferent,
            "No row is known to be missing, but the digest differs from that of the damaged store, probably because of "
                + "a row that this program does not know. Compare the two stores with 'holdfast dump'."
        )
        for region in report.regions where region.forgotten > 0 {
            try printLine(
                "\(region.region): the identities of \(region.forgotten) accepted writes are lost. If these writes are "
                    + "appended again, they are queued twice."
            )
        }
        for region in report.regions where region.isNameUnknown {
            try printLine(
                "\(region.region): the region of this queue is unknown. If you know it, recover again into another "
                    + "directory, with --queue \(region.region.rawValue.dropFirst("queue-".count))=REGION."
            )
        }
        for queue in report.unusedQueues { try printLine(queue.text(among: report.regions.map(\.region))) }
        let hasLost = report.regions.contains { !$0.lost.isEmpty || $0.unaccounted > 0 }
        try printLine(
            if: hasLost,
            "The identities of lost entries are still recorded, so appending them again has no effect. Append them "
                + "under a new incarnation, or bring the region up to date by other means."
        )
        let restore = "restore \(shellQuoted(to)) --to \(Advice.siblingPath(to, "-restored"))"
        let inspect = "\(hasLost ? "lost" : "queues") \(shellQuoted(to))"
        try printLine("next: holdfast \(report.backedUp == nil ? inspect : restore)")
        try output.flush()
    }
}

/// The option `--queue`: a queue of the damaged store, and its region.
struct QueueOwner: Sendable {
    let queue: UInt32
    /// The region that the queue belongs to; nil for `none`, which discards the queue.
    let region: RegionID?

    init(_ text: String) throws {
        let parts = text.split(separator: "=", maxSplits: 1).map(String.init)
        guard parts.count == 2, let queue = UInt32(parts[0]) else {
            throw ValidationError("'\(text)' is not of the form NUMBER=REGION or NUMBER=none.")
        }
        self.queue = queue
        region = parts[1] == "none" ? nil : try regionArgument(parts[1])
    }
}

extension StoreRecover.Region {
    private var lostText: String {
        let unknown = unaccounted > 0 ? "\(unaccounted) at unknown positions" : ""
        guard !lost.isEmpty else { return unaccounted > 0 ? unknown : "-" }
        let count = lost.reduce(0) { $0 + UInt64($1.count) }
        return "\(count): \(positionsText(lost, most: 8))" + (unaccounted > 0 ? ", and \(unknown)" : "")
    }

    fileprivate var fields: [Field] {
        let unknown = isAcknowledgedUnknown ? "unknown-ack: some may have been acknowledged, or be missing" : "-"
        return [
            Field("region", region), Field("recovered", recovered), Field("dead", dead, as: "dead letters"),
            Field("lost", lost.map { JSON.object($0.members) }, lostText), Field(json: "unaccounted", unaccounted),
            Field(json: "unknownAck", isAcknowledgedUnknown), Field(json: "forgotten", forgotten),
            Field(json: "nameUnknown", isNameUnknown), Field(text: "unknown", unknown),
        ]
    }
}

extension StoreRecover.UnusedQueue {
    /// Says why the queue was left out of a store with `regions`, and how to get it if that was wrong.
    fileprivate func text(among regions: [RegionID]) -> String {
        let found = "Queue \(number) was left out, with up to \(counted(writes, "write"))"
        guard let region else { return found + ", as --queue has requested." }
        guard !regions.contains(region) else { return found + ", because '\(region)' has a newer queue." }
        return found + ", because the recovered deployment has no region '\(region)'. Unless that region was removed, "
            + "recover again into another directory, with --queue \(number)=\(region)."
    }

    fileprivate var json: JSON { .object([("queue", number.json), ("region", region.json), ("writes", writes.json)]) }
}

extension StoreRecover.Report {
    fileprivate func json(_ path: String) -> JSON {
        .object([
            ("store", path.json), ("storeUUID", store.description.json), ("complete", isComplete.json),
            ("treeWhole", isTreeWhole.json), ("mixed", isMixed.json), ("missingPairs", missingPairs.json),
            ("journalLosses", journalLosses.map(\.json).json),
            ("controllerNew", isControllerNew.json), ("epoch", epoch.json), ("historyCut", isHistoryCut.json),
            ("different", isDifferent.json), ("leaves", leaves.json), ("damagedPairs", damagedPairs.json),
            ("regions", regions.map { JSON.object($0.fields.members) }.json), ("backedUpMs", backedUp.json),
            ("mayBeBackup", mayBeBackup.json), ("journalRecords", journalRecords.json),
            ("unusedQueues", unusedQueues.map(\.json).json),
        ])
    }
}
