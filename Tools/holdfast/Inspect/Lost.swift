import ArgumentParser
import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

struct Lost: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "lost",
        abstract: "List the entries that left a queue without being delivered.",
        discussion: """
            Each row is a range of positions with its reason: dropped to make room, expired, removed with its region, \
            damaged, missing, deleted with 'drop', parked with 'park', discarded with 'dlq drop', or moved past \
            entries that stayed. The list includes regions that have been removed. Works while another process has \
            the store open.

            'queues' counts dropped, expired, deleted and discarded entries as dropped, and damaged and missing \
            entries as lost. Parked entries became dead letters, and may have been queued again since. The store keeps \
            the bytes of damaged blocks, and --values prints them. Committed writes that a RaftPlug could not queue \
            have no positions, so they are reported on standard error.

            Examples:
              holdfast lost ./store --region eu-west-1
              holdfast lost ./store --values base64 --format jsonl
            """
    )

    @OptionGroup var argument: StorePath
    @Option(help: "List only the entries of this region.", completion: .regions, transform: regionArgument)
    var region: RegionID?
    @Option(help: "The maximum number of rows to list.")
    var limit: Int?
    @Option(help: "How the bytes of damaged blocks are printed.")
    var values = ValueForm.lengthAndHash
    @OptionGroup var format: FormatOption

    func validate() throws { try checkLimit(limit) }

    func run() throws {
        let reader = try argument.openReader()
        let printer = ListPrinter(format.forList)
        var damaged: (count: UInt64, first: String)?
        try reader.ledger(of: region) { item in
            switch item.row {
            // Such a row only records the last position of a removed region.
            case .success(let (_, row)) where row.reason == .removed && row.entries == 0: break
            case .success(let (place, row)): try printer.row(fields(place, row))
            case .failure(let error): damaged = ((damaged?.count ?? 0) + 1, damaged?.first ?? error.description)
            }
            return printer.count < limit ?? .max
        }
        let unqueued = try reader.superblock().unqueued.filter { region == nil || $0.region == region }
        // A removed region can still have records of lost entries, so check that the region exists only if none were
        // listed. `withSnapshot(at:)` throws for an unknown region.
        if let region, printer.count == 0, unqueued.isEmpty { try reader.withSnapshot(at: region) { _, _ in } }
        let marked = markedRegions(reader)
        try printer.end(
            empty: emptyText(marked, explained: unqueued.map(\.region)),
            notes: resyncSteps(for: marked, reader)
        )
        for record in unqueued { HoldfastTool.warn("\(record).") }
        if let damaged {
            throw Failure.damaged(
                argument.store,
                "\(counted(damaged.count, "row")) of the table of lost entries cannot be read; the others are listed. "
                    + "The first error: \(damaged.first)."
            )
        }
    }

    private func markedRegions(_ reader: StoreReader) -> [RegionID] {
        let rows = try? reader.withSnapshot { (view) throws(HoldfastError) in try view.regionRows() }
        return (rows ?? []).filter { name, row in row.needsResync && (region == nil || name == region) }.map(\.0)
    }

    private func resyncSteps(for marked: [RegionID], _ reader: StoreReader) -> [String] {
        // Write-ahead replication ends a mark by itself, and while a primary is awaited, clearing a mark names it.
        guard let first = marked.first, let state = try? reader.state(), state.wal == nil,
            !state.machine.leases.awaitsPrimary
        else { return [] }
        return [
            ResyncAdvice.steps(store: shellQuoted(argument.store), region: marked.count == 1 ? "\(first)" : "REGION")
        ]
    }

    /// The message for an empty list, which warns if a region needs a resync although no loss is recorded.
    ///
    /// That happens after a move, and in a restored store.
    ///
    /// `explained`: The regions with unqueued writes, which are a known cause of their marks.
    private func emptyText(_ marked: [RegionID], explained: [RegionID]) -> String {
        let marked = marked.filter { !explained.contains($0) }.map { "'\($0)'" }
        guard !marked.isEmpty else { return explained.isEmpty ? "Nothing was lost." : "No queued entry was lost." }
        return """
            No lost entries are recorded, but a resync is needed for \(marked.joined(separator: ", ")). Two kinds of \
            missing writes have no record here: those that were moved to another queue and, in a restored store, \
            those that were accepted after its backup.
            """
    }

    private func fields(_ place: LostKey, _ row: LostRow) -> [Field] {
        let isKept = !row.block.isEmpty
        let block = Field("blockKept", isKept, as: "block", isKept ? values.text(row.block) : "-").inTable(
            if: values != .none
        )
        let fields = [
            Field("region", place.region), Field("queue", place.queue).optional(rank: 0), Field("first", place.first),
            Field("through", place.last), Field("entries", row.entries),
            Field("rawBytes", row.rawBytes, as: "raw", bytesText(row.rawBytes)).optional(rank: 2),
            Field("reason", row.reason.name),
            Field("atMs", row.at, as: "recorded"),
            values.carriesBytes ? block : block.optional(rank: 1),
        ]
        return fields + (isKept ? values.members("block", row.block).map { Field(json: $0.0, $0.1) } : [])
    }
}
