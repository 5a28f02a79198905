import ArgumentParser
import Holdfast
import StoreTools
import TextFormats

/// The options and the implementation that `drop` and `park` share.
///
/// The tool evaluates the filters, and sends only the matching positions to the store. Positions are never reused, so
/// the selection stays valid while the queue changes.
struct RemovalOptions: ParsableArguments {
    static let limits = """
        A batch that is already in flight cannot be recalled, so pause a running replay first. A large selection takes \
        several transactions; after an interruption, run the command again. Once this command has been used, older \
        releases that lack it refuse to open the store.
        """

    @OptionGroup var argument: StoreArgument
    @Option(help: "The region whose queue has the entries.", completion: .regions, transform: regionArgument)
    var region: RegionID
    @OptionGroup(title: "Filters") var filter: EntryFilter
    @Flag(help: "Select every entry of the queue.")
    var all = false
    @OptionGroup var cause: ReasonOption
    @Flag(help: "Apply the plan (default: print it).")
    var yes = false
    @OptionGroup var epoch: EpochOption
    @OptionGroup var format: FormatOption

    func validate() throws { try filter.checkGiven(all: all, "entries") }

    var afterInterruption: String? {
        yes ? "Each selected entry is either removed or still queued. Run the command again to remove the rest." : nil
    }

    /// The count, size and positions of the queued entries that match the filters.
    private struct Found {
        var tally = Tally()
        /// The matching positions as ranges, of which only the first `rangesListed` are kept.
        var ranges: [ClosedRange<UInt64>] = []
        var last: UInt64 = 0
    }

    /// The maximum number of ranges that a plan lists in JSON.
    private static let rangesListed = 1000
    /// How many removal transactions one scan of the queue prepares; a scan for each would reread the same blocks.
    private static let stepsAhead = 64

    func run(_ action: Removal.Action) async throws {
        let reader = try argument.openReader()
        guard try !reader.superblock().hasWAL else { throw HoldfastError.removesFromWAL.at(argument.store) }
        var scan = try QueueScan(reader, argument.store)
        let queue = try scan.queue(of: region)
        var selection = try filter.selection(at: scan.now)
        let found = try find(selection, queue, &scan)
        let warning = try inFlightWarning(queue, argument.path)
        // End the selection at the last match, so that neither this run nor the command that the plan suggests removes
        // entries that are appended later.
        if selection.positions.isEmpty, found.last > 0 { selection.to = found.last }
        guard yes else { return try printPlan(action, selection, found, warning) }
        let (removed, left) = try await argument.withStore { store in
            (try await remove(action, selection, found, from: store), try await store.statistics(of: region))
        }
        try format.forObject.print([
            Field("region", region), Field(action == .park ? "parked" : "dropped", removed),
            Field("remaining", left.entries, as: "still queued"), Field("dead", left.dead, as: "dead letters"),
            Field("warning", warning).only(if: warning != nil),
        ])
        guard removed < found.tally.entries else { return }
        throw Failure(
            .other,
            code: "leftMeanwhile",
            "\(found.tally.entries - removed) of the selected entries left the queue before they could be removed, and "
                + "may have been delivered. 'holdfast get' shows what happened to each position.",
            [("region", region.json), ("removed", removed.json)]
        )
    }

    private func find(_ selection: EntrySelection, _ queue: QueueReader, _ scan: inout QueueScan) throws -> Found {
        var (found, missing) = (Found(), selection.positions)
        try scan.forEach(in: queue, selection) { entry in
            found.tally.add(entry.write.rawBytes)
            found.ranges.extend(by: entry.position)
            if found.ranges.count > Self.rangesListed { found.ranges.removeLast() }
            found.last = entry.position
            missing.remove(entry.position)
            return true
        }
        try scan.checkDamage(others: "unchanged")
        guard !missing.isEmpty || found.last == 0 && !selection.isAll else { return found }
        let place = "\(shellQuoted(argument.store)) --region \(region)"
        throw Failure(
            .notFound,
            "The queue of region '\(region)' has no matching "
                + "entry\(missing.min().map { " at position \($0)" } ?? ""). Nothing was changed.",
            next: missing.min().map { "holdfast get \(place) --position \($0)" } ?? "holdfast stats \(place)",
            [("region", region.json), ("positions", missing.sorted().json)]
        )
    }

    private func printPlan(_ action: Removal.Action, _ selection: EntrySelection, _ found: Found, _ warning: String?)
        throws
    {
        let entries = counted(found.tally.entries, "entry", "entries")
        let more =
            (cause.reason.map { " --reason=\(shellQuoted($0))" } ?? "")
            + (epoch.ifEpoch.map { " --if-epoch \($0)" } ?? "")
        try format.forObject.printPlan(
            action == .park
                ? "turn \(entries) into dead letters" : "delete \(entries), which '\(region)' will never receive",
            [
                Field(json: "verb", action.name), Field(json: "store", argument.store), Field(json: "region", region),
                Field(json: "entries", found.tally.entries),
                Field("rawBytes", found.tally.bytes, as: "size", bytesText(found.tally.bytes)),
                Field(
                    "positions",
                    found.ranges.map { JSON.object($0.members) },
                    found.last == 0 ? "none" : positionsText(found.ranges, most: 12)
                ),
                Field("warning", warning).only(if: warning != nil),
            ],
            next:
                "holdfast \(action.name) \(shellQuoted(argument.path.given)) --region \(region) "
                + "\(selection.words)\(more) --yes"
        )
    }

    private func remove(_ action: Removal.Action, _ selection: EntrySelection, _ found: Found, from store: StoreAccess)
        async throws -> UInt64
    {
        guard let first = found.ranges.first?.lowerBound else { return 0 }
        // Scan again: the store may have been replaced while this process waited for its lock.
        var scan = try QueueScan(try StoreLocation(argument.path.given).openReader(), argument.store)
        let queue = try scan.queue(of: region)
        let cause = LeadCause(by: "", reason: cause.reason ?? "")
        let intent = Removal.Intent(
            action,
            region,
            queue: queue.row.number,
            positions: first...found.last,
            cause: cause
        )
        var (rest, removed) = (selection, UInt64(0))
        rest.from = first
        while true {
            var steps = StepList()
            try scan.forEach(in: queue, rest, reports: false) { entry in
                steps.add(entry, bytes: action == .park ? entry.write.rawBytes : 0)
                return steps.all.count < Self.stepsAhead
            }
            guard let last = steps.all.last?.last else { return removed }
            for positions in steps.all {
                do throws(HoldfastError) {
                    let command = FailoverCommand.remove(RemovalStep(intent, positions))
                    removed += try await store.execute(command, ["epoch": epoch.ifEpoch]).processed.count
                } catch {
                    var failure = Failure(error.at(argument.store))
                    if removed > 0 {
                        failure.append(
                            "Before that, \(counted(removed, "entry was", "entries were")) removed.",
                            [("removed", removed.json)]
                        )
                    }
                    throw failure
                }
                StoreProgress.note(.remove, removed, of: found.tally.entries)
            }
            rest.from = last.upperBound + 1
        }
    }
}

/// Ascending positions, divided into parts that fit into one ``RemovalStep`` each.
private struct StepList {
    private(set) var all: [[ClosedRange<UInt64>]] = []
    private var last = Tally()

    mutating func add(_ entry: QueueEntry, bytes: Int) {
        let isFull =
            all.last?.count ?? .max >= RemovalStep.rangesMax || last.entries == RemovalStep.positionsMax
            || last.bytes > RemovalStep.parkedBytesMax / 4
        if isFull { (all, last) = (all + [[]], Tally()) }
        all[all.count - 1].extend(by: entry.position)
        last.add(bytes)
    }
}

/// A warning if another process may be sending the entries of a queue right now.
func inFlightWarning(_ queue: QueueReader, _ path: StorePath) throws -> String? {
    guard !queue.row.isPaused, try StoreLocation(path.given).owner() != nil else { return nil }
    return
        "The replay is not paused, so a batch that is being sent can still deliver these entries to '\(queue.region)'."
}
