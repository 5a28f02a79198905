import ArgumentParser
import Holdfast
import TextFormats

struct Records: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "records",
        abstract: "List the queued entries.",
        discussion: """
            Values are printed only with --values. Works while another process has the store open: entries that are \
            acknowledged meanwhile may be missing, and those appended meanwhile are not listed.

            Examples:
              holdfast records ./store --region eu-west-1 --from 100 --to 199
              holdfast records ./store --since 15min
              holdfast records ./store --key-prefix user: --reverse --limit 10 --values utf8
            """
    )

    @OptionGroup var argument: StorePath
    @Option(
        name: .customLong("region"),
        help: ArgumentHelp("Only this region's queue; can be repeated.", valueName: "region"),
        completion: .regions,
        transform: regionArgument
    )
    var regions: [RegionID] = []
    @Option(help: "The first position.")
    var from: UInt64?
    @Option(help: "The last position.")
    var to: UInt64?
    @Option(
        help: ArgumentHelp("Only entries appended at this time or later: \(TypedTime.help).", valueName: "time"),
        transform: TypedTime.init
    )
    var since: TypedTime?
    @Option(
        help: ArgumentHelp("Only entries appended at this time or earlier, written like --since.", valueName: "time"),
        transform: TypedTime.init
    )
    var until: TypedTime?
    @Option(help: "Only writes of this origin.", completion: .regions, transform: regionArgument)
    var origin: RegionID?
    @Option(help: "Only keys that begin with this text.")
    var keyPrefix: String?
    @Option(help: "The most entries to list, over all regions.")
    var limit: UInt64?
    @Flag(help: "List the newest entries first.")
    var reverse = false
    @Option(help: "How values are printed.")
    var values = ValueForm.lengthAndHash
    @OptionGroup var format: FormatOption

    func validate() throws {
        if let from, let to, from > to { throw ValidationError("--from \(from) is greater than --to \(to).") }
        guard limit != 0 else { throw ValidationError("--limit must be at least 1.") }
    }

    func run() throws {
        let reader = try argument.openReader()
        let (now, rows) = try reader.look { (view) throws(HoldfastError) in
            // Entries can be listed even if the controller's rows are damaged.
            let stored = (try? view.machine().time) ?? Timestamp(milliseconds: 0)
            var rows: [(region: RegionID, row: RegionRow, beyond: UInt64?)] = []
            for (region, row) in try view.regionRows() { rows.append((region, row, try view.blockBeyond(row))) }
            return (readingTime(stored, view.superblock.clock), rows)
        }
        let times = try times(now)
        for region in regions where !rows.contains(where: { $0.region == region }) {
            throw HoldfastError.unknownRegion(region).at(argument.store)
        }
        let printer = ListPrinter(format.forList)
        var damaged = Damage()
        var left = limit ?? .max
        // Reading an option takes longer than printing a number, so do not read it again for each entry.
        let (values, isReverse, fits) = (values, reverse, filter(times))
        for (region, row, beyond) in rows where regions.isEmpty || regions.contains(region) {
            guard left > 0 else { break }
            let queue = QueueReader(reader, region, row, beyond: beyond)
            damaged.beyond = damaged.beyond ?? queue.failureBeyond(argument.store)
            guard let range = range(queue) else { continue }
            func list(_ block: QueueReader.Block) throws -> Bool {
                switch block {
                case .damaged(let position, let reason): damaged.note(region, position, reason)
                case .gap(let positions): damaged.note(region, missing: try queue.gaps().missing(in: positions))
                case .entries(let entries):
                    for entry in isReverse ? entries.reversed() : entries
                    where range.contains(entry.position) && fits(entry) {
                        guard left > 0 else { return false }
                        try printer.row(entry.json(region, values), entry.cells(region, values))
                        left -= 1
                    }
                }
                return left > 0
            }
            if isReverse { try queue.backward(range, list) } else { try queue.forward(range, list) }
        }
        try printer.end(empty: "No queued entry matches.")
        if let failure = damaged.failure(argument.store) { throw failure }
    }

    /// The blocks that could not be read, and the positions without a block.
    private struct Damage {
        var count: UInt64 = 0
        var blocks: [(region: RegionID, position: UInt64, reason: String)] = []
        var missing: [(region: RegionID, range: ClosedRange<UInt64>)] = []
        var missingMore = 0
        /// A region whose row is older than its queue.
        var beyond: Failure?

        /// The most blocks and ranges that the error lists; all blocks are counted.
        private static let namedMax: UInt64 = 1000

        mutating func note(_ region: RegionID, _ position: UInt64, _ reason: String) {
            count += 1
            guard count <= Self.namedMax else { return }
            blocks.append((region, position, reason))
        }

        mutating func note(_ region: RegionID, missing ranges: [ClosedRange<UInt64>]) {
            for range in ranges {
                if missing.count < Self.namedMax { missing.append((region, range)) } else { missingMore += 1 }
            }
        }

        func failure(_ store: String) -> Failure? {
            let damaged = blocks.map { block in
                JSON.object([
                    ("region", block.region.json), ("position", block.position.json), ("reason", block.reason.json),
                ])
            }
            if let first = missing.first {
                let others = missing.dropFirst().prefix(4).map {
                    ", region \($0.region): \($0.range.lowerBound) to \($0.range.upperBound)"
                }
                let more = missing.count + missingMore - 1 - others.count
                let rest = others.joined() + (more > 0 ? " and \(more) more ranges" : "")
                let range = "\(first.range.lowerBound) to \(first.range.upperBound)"
                return .damaged(
                    store,
                    "Region \(first.region): positions \(range)\(rest) are missing, and no reason is "
                        + "recorded\(count > 0 ? "; \(count) blocks were damaged" : ""). The other entries are listed.",
                    [("missing", .array(missing.map { $0.range.json($0.region) })), ("blocks", damaged.json)]
                )
            }
            guard let first = blocks.first else { return beyond }
            return .damaged(
                store,
                "\(counted(count, "block was", "blocks were")) damaged; the entries of the others are listed. The "
                    + "first damaged block is in the queue of region '\(first.region)' at position \(first.position): "
                    + "\(first.reason).",
                [("blocks", damaged.json)]
            )
        }
    }

    /// The range of append times from `--since` and `--until`; prints how they were understood.
    private func times(_ now: Timestamp) throws -> ClosedRange<Timestamp> {
        var (first, last) = (Timestamp(milliseconds: .min), Timestamp(milliseconds: .max))
        if let since {
            first = since.before(now)
            since.explain("--since", as: first)
        }
        if let until {
            last = until.before(now)
            until.explain("--until", as: last)
            // Times are printed to the second, so include all entries of that second.
            if until.isWholeSecond { last = last.advanced(by: 999) }
        }
        guard first <= last else {
            throw ValidationError("--since, \(timeText(first)), is after --until, \(timeText(last)).")
        }
        return first...last
    }

    private func range(_ queue: QueueReader) -> ClosedRange<UInt64>? {
        let first = max(from ?? 0, queue.head)
        let last = min(to ?? .max, queue.end - 1)
        return first <= last ? first...last : nil
    }

    /// Whether an entry fits the options.
    private func filter(_ times: ClosedRange<Timestamp>) -> (QueueEntry) -> Bool {
        let (origin, prefix) = (origin, keyPrefix.map { Array($0.utf8) })
        return { entry in
            guard times.contains(entry.enqueuedAt) else { return false }
            if let origin, entry.write.origin != origin { return false }
            return prefix.map { entry.write.key.starts(with: $0) } ?? true
        }
    }
}
