import ArgumentParser
import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

/// The options and the implementation that `drop` and `park` share.
///
/// The tool evaluates the filters, and sends only the matching positions to the store. Positions are never reused, so
/// the selection stays valid while the queue changes.
struct RemovalOptions: ParsableArguments {
    static let limits = """
        A batch that has been sent cannot be recalled, so pause a running replay first. The result says which entries \
        may have been sent. A large selection takes several transactions; after an interruption, run the command \
        again.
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
    @OptionGroup var binding: PlanOption
    @OptionGroup var epoch: EpochOption
    @OptionGroup var format: FormatOption

    func validate() throws { try filter.checkGiven(all: all, "entries") }

    var afterInterruption: String? {
        yes ? "Each selected entry is either removed or still queued. Run the command again to remove the rest." : nil
    }

    /// The maximum number of ranges that a plan lists in JSON.
    private static let rangesListed = 1000

    func run(_ action: Removal.Action) async throws {
        let reader = try argument.openReader()
        guard try !reader.superblock().hasWAL else { throw HoldfastError.removesFromWAL.at(argument.store) }
        var scan = try QueueScan(reader, argument.store)
        let queue = try scan.queue(of: region)
        var selection = try filter.selection(at: scan.now)
        let found = try find(selection, queue, &scan)
        let (id, number, last) = (try reader.superblock().store, queue.row.number, found.last ?? 0)
        let planned = found.tally.entries + (try reader.removedEarlier(action, queue: number, through: last) ?? 0)
        let digest = PlanDigest(id, [UInt64(number), last, planned, try reader.fingerprint(at: last, of: region)])
        guard yes else {
            // End the suggested command at the last match, so that it spares entries that are appended later.
            if selection.positions.isEmpty, last > 0 { selection.to = last }
            return try printPlan(
                action,
                selection: selection,
                found: found,
                digest: digest,
                warning: try inFlightWarning(queue, argument.path)
            )
        }
        try binding.check(digest)
        let cause = LeadCause(by: "", reason: cause.reason ?? "")
        let intent = Removal.Intent(action, region, queue: number, positions: (found.first ?? 0)...last, cause: cause)
        let (result, left) = try await argument.withStore { store in
            (try await remove(found, intent, from: store, id), try await store.statistics(of: region))
        }
        let removed = result.count
        try format.forObject.print(
            [
                Field("region", region), Field(action == .park ? "parked" : "dropped", removed),
                Field("remaining", left.entries, as: "still queued"), Field("dead", left.dead, as: "dead letters"),
            ] + result.warningFields(region)
        )
        guard removed < found.tally.entries else { return }
        throw Failure(
            .other,
            code: "leftMeanwhile",
            "\(found.tally.entries - removed) of the selected entries left the queue before they could be removed, and "
                + "may have been delivered. 'holdfast get' shows what happened to each position.",
            [("region", region.json), ("removed", removed.json)]
        )
    }

    private func find(_ selection: EntrySelection, _ queue: QueueReader, _ scan: inout QueueScan) throws
        -> SelectedEntries
    {
        var (found, missing) = (SelectedEntries(), selection.positions)
        try scan.forEachSummary(in: queue, selection) { entry, _ in
            found.add(entry.position, rawBytes: entry.rawBytes)
            missing.remove(entry.position)
        }
        try scan.checkDamage(others: "unchanged")
        guard !missing.isEmpty || found.last == nil && !selection.isAll else { return found }
        let place = "\(shellQuoted(argument.store)) --region \(region)"
        throw Failure(
            .notFound,
            "The queue of region '\(region)' has no matching "
                + "entry\(missing.min().map { " at position \($0)" } ?? ""). Nothing was changed.",
            next: missing.min().map { "holdfast get \(place) --position \($0)" } ?? "holdfast stats \(place)",
            [("region", region.json), ("positions", missing.sorted().json)]
        )
    }

    private func printPlan(
        _ action: Removal.Action,
        selection: EntrySelection,
        found: SelectedEntries,
        digest: PlanDigest,
        warning: String?
    )
        throws
    {
        let entries = counted(found.tally.entries, "entry", "entries")
        let ranges = found.ranges(count: Self.rangesListed)
        let more =
            (cause.reason.map { " --reason=\(shellQuoted($0))" } ?? "")
            + (epoch.ifEpoch.map { " --if-epoch \($0)" } ?? "")
        try format.forObject.printPlan(
            action == .park
                ? "turn \(entries) into dead letters" : "delete \(entries) from the queue of '\(region)'",
            [
                Field(json: "verb", action.name), Field(json: "store", argument.store), Field(json: "region", region),
                Field(json: "entries", found.tally.entries),
                Field("rawBytes", found.tally.bytes, as: "size", bytesText(found.tally.bytes)),
                Field(
                    "positions",
                    ranges.map { JSON.object($0.members) },
                    ranges.isEmpty ? "none" : positionsText(ranges, most: 12)
                ),
                Field("warning", warning).only(if: warning != nil),
            ],
            next: digest.applied(
                by: "holdfast \(action.name) \(shellQuoted(argument.path.given)) --region \(region) "
                    + "\(selection.words)\(more)"
            )
        )
    }

    /// `id`: The ID of the store in which the entries were found.
    private func remove(_ found: SelectedEntries, _ intent: Removal.Intent, from store: StoreAccess, _ id: StoreID)
        async throws -> RemovalResult
    {
        guard try await store.read({ $0.superblock.store }) == id else {
            throw Failure(.inUse, "The store was replaced during the command. Nothing was changed. Run it again.")
        }
        var result = RemovalResult()
        do throws(HoldfastError) {
            try await found.remove(intent, from: store, ifEpoch: epoch.ifEpoch, &result)
            return result
        } catch {
            var failure = Failure(error.at(argument.store))
            guard result.count > 0 else { throw failure }
            let removed = counted(result.count, "entry was", "entries were")
            failure.append("Before that, \(removed) removed.", [("removed", result.count.json)])
            if let warning = result.warning(region) { failure.append(warning, result.warningFields(region).members) }
            throw failure
        }
    }
}

/// A warning if another process may be sending the entries of a queue right now.
func inFlightWarning(_ queue: QueueReader, _ path: StorePath) throws -> String? {
    guard !queue.row.isPaused, try StoreLocation(path.given).owner() != nil else { return nil }
    return
        "The replay is not paused, so a batch that is being sent can still deliver these entries to '\(queue.region)'."
}
