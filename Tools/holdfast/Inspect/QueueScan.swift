import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

/// Reads the selected entries of a store's queues, and collects any damage that it finds.
///
/// The store can be in use. Entries that are appended after the scan was created are not read.
struct QueueScan {
    /// The store's time when the scan was created, against which ages and relative times are computed.
    let now: Timestamp
    let queues: [QueueReader]
    private let store: String
    private var damage = Damage()

    init(_ reader: StoreReader, _ store: String) throws(HoldfastError) {
        let (now, rows) = try reader.withSnapshot { (view) throws(HoldfastError) in
            // Fall back to time 0 if the failover state is damaged, so that the entries can still be read.
            let stored = (try? view.machine().time) ?? Timestamp(milliseconds: 0)
            var rows: [(region: RegionID, row: RegionRow, beyond: UInt64?)] = []
            for (region, row) in try view.regionRows() {
                rows.append((region, row, try view.firstBlockBeyondTail(of: row)))
            }
            return (readingTime(stored, view.superblock.clock), rows)
        }
        (self.now, self.store) = (now, store)
        queues = rows.map { QueueReader(reader, $0.region, $0.row, beyond: $0.beyond) }
    }

    func queue(of region: RegionID) throws(HoldfastError) -> QueueReader {
        guard let queue = queues.first(where: { $0.region == region }) else { throw .unknownRegion(region).at(store) }
        return queue
    }

    func queues(of regions: RegionFilter) throws(HoldfastError) -> [QueueReader] {
        try regions.check(areAmong: queues.map(\.region), in: store)
        return queues.filter { regions.contains($0.region) }
    }

    /// Calls `body` with each selected entry of a queue, until it returns false.
    ///
    /// `reports`: Whether to report the scan as the command's progress.
    mutating func forEach(
        in queue: QueueReader,
        _ selection: EntrySelection,
        reversed: Bool = false,
        reports: Bool = true,
        _ body: (QueueEntry) throws -> Bool
    ) throws {
        try forEachBlock(in: queue, selection, reversed: reversed, reports: reports) { entries, range in
            // Filter first, because copying an entry out of its block costs more than everything else here.
            var selected: [Int] = []
            entries.forEachSummary { index, entry, key in
                if range.contains(entry.position), selection.matches(entry, key: key) { selected.append(index) }
            }
            if reversed { selected.reverse() }
            return try selected.allSatisfy { try body(entries[$0]) }
        }
    }

    /// Calls `body` with the summary and the key of each selected entry of a queue, without copying the entries.
    mutating func forEachSummary(
        in queue: QueueReader,
        _ selection: EntrySelection,
        _ body: (EntrySummary, _ key: Span<UInt8>) -> Void
    ) throws {
        try forEachBlock(in: queue, selection, reversed: false, reports: true) { entries, range in
            entries.forEachSummary { _, entry, key in
                if range.contains(entry.position), selection.matches(entry, key: key) { body(entry, key) }
            }
            return true
        }
    }

    /// Calls `body` with each block that may hold selected entries and with the positions to scan, until it returns
    /// false.
    private mutating func forEachBlock(
        in queue: QueueReader,
        _ selection: EntrySelection,
        reversed: Bool,
        reports: Bool,
        _ body: (QueueEntries, ClosedRange<UInt64>) throws -> Bool
    ) throws {
        damage.beyond = damage.beyond ?? queue.blockBeyondTailError(store)
        guard let range = selection.range(from: queue.head, through: queue.end - 1) else { return }
        var done: UInt64 = 0
        func read(_ block: QueueReader.Block) throws -> Bool {
            switch block {
            case .damaged(let position, let reason): damage.recordDamage(queue.region, position, reason)
            case .gap(let positions):
                damage.recordGap(queue.region, missing: try queue.gaps(at: positions).missing(in: positions))
            case .entries(let entries):
                guard try body(entries, range) else { return false }
                done += UInt64(entries.count)
                if reports { StoreProgress.report(.read, done, of: range.upperBound - range.lowerBound + 1) }
            }
            return true
        }
        if reversed { try queue.scanBackward(range, read) } else { try queue.scanForward(range, read) }
    }

    /// Throws if the scan found damage; `result` says what was done with the other entries, such as "listed".
    func checkDamage(others result: String) throws {
        if let failure = damage.failure(store, result) { throw failure }
    }

    /// The blocks that could not be read, and the positions without a block.
    private struct Damage {
        var count: UInt64 = 0
        var blocks: [(region: RegionID, position: UInt64, reason: String)] = []
        var missing: [(region: RegionID, range: ClosedRange<UInt64>)] = []
        var missingMore = 0
        /// The error for the first queue that has a block beyond the end that its metadata row records.
        var beyond: Failure?

        /// The maximum number of blocks and ranges that the error lists; all blocks are counted.
        private static let namedMax: UInt64 = 1000

        mutating func recordDamage(_ region: RegionID, _ position: UInt64, _ reason: String) {
            count += 1
            guard count <= Self.namedMax else { return }
            blocks.append((region, position, reason))
        }

        mutating func recordGap(_ region: RegionID, missing ranges: [ClosedRange<UInt64>]) {
            for range in ranges {
                if missing.count < Self.namedMax { missing.append((region, range)) } else { missingMore += 1 }
            }
        }

        func failure(_ store: String, _ result: String) -> Failure? {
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
                let damage = count > 0 ? "; \(counted(count, "block was", "blocks were")) damaged" : ""
                return .damaged(
                    store,
                    "Region \(first.region): positions \(range)\(rest) are missing, and no reason is "
                        + "recorded\(damage). The other entries are \(result).",
                    [("missing", .array(missing.map { $0.range.json($0.region) })), ("blocks", damaged.json)]
                )
            }
            guard let first = blocks.first else { return beyond }
            return .damaged(
                store,
                "\(counted(count, "block was", "blocks were")) damaged; the entries of the others are \(result). The "
                    + "first damaged block is in the queue of region '\(first.region)' at position \(first.position): "
                    + "\(first.reason).",
                [("blocks", damaged.json)]
            )
        }
    }
}
