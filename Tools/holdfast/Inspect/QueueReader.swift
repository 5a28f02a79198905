import HoldfastCore
import HoldfastTextFormats

/// Reads the blocks of one queue in short transactions, so that none stays open while entries are printed.
///
/// A concurrent writer can merge or split blocks between two transactions. The scans therefore track positions rather
/// than blocks, and return each position once.
final class QueueReader {
    /// One result of a scan: the entries of a block, a block that cannot be read, or positions without a block.
    enum Block {
        case entries(QueueEntries)
        case damaged(position: UInt64, reason: String)
        /// No block has these positions; ``gaps(at:)`` gives the reasons.
        case gap(ClosedRange<UInt64>)
    }

    private let reader: StoreReader
    let region: RegionID
    /// The region's metadata row, with its positions and counters, as it was when the reader was created.
    let row: RegionRow
    private let queue: UInt32
    private var knownGaps: QueueGaps?
    /// The first queued position when the reader was created.
    let head: UInt64
    /// The position after the last queued entry.
    let end: UInt64
    /// The position of the first block stored at or after ``end``; nil in an undamaged store.
    ///
    /// Such a block means that the region's metadata row is older than the blocks of its queue.
    let beyond: UInt64?

    /// How many positions a backward scan searches for blocks at a time; it doubles this where it finds none.
    private static let initialScanWidth: UInt64 = 4096

    /// Creates a reader for the queue that the region's metadata `row` describes.
    ///
    /// `beyond`: The position of the first block at or after the queue's end, read in the same transaction as `row`.
    init(_ reader: StoreReader, _ region: RegionID, _ row: RegionRow, beyond: UInt64?) {
        self.reader = reader
        self.region = region
        self.row = row
        self.beyond = beyond
        queue = row.number
        head = row.headPosition
        end = row.nextPosition
    }

    /// Returns the recorded reasons for missing positions.
    ///
    /// Entries that have left the queue since the reader was created count as acknowledged at its head. A queue can
    /// have many gaps, so the result is cached, and read again only if it does not explain `positions`.
    func gaps(at positions: ClosedRange<UInt64>) throws(HoldfastError) -> QueueGaps {
        if let knownGaps, knownGaps.areRecorded(positions) { return knownGaps }
        let gaps = try reader.withSnapshot { (view) throws(HoldfastError) in try view.gaps(of: region, queue: queue) }
        knownGaps = gaps
        return gaps
    }

    /// The error for a block after the end of the queue; nil if there is no such block.
    func blockBeyondTailError(_ store: String) -> Failure? {
        beyond.map { .blockBeyondTail(region, end: end, block: $0, store) }
    }

    /// Calls `body` with the blocks and the gaps of `range` in ascending order, until `body` returns false.
    func scanForward(_ range: ClosedRange<UInt64>, _ body: (Block) throws -> Bool) throws {
        var key = Self.earliestKey(of: range.lowerBound)
        // The next expected position; nil after a damaged block, because its end is unknown.
        var next: UInt64? = range.lowerBound
        // The positions below this one are not wanted, or were read already.
        var visited = range.lowerBound
        while key <= range.upperBound {
            var found = try readBlocks(from: key, through: range.upperBound).blocks
            if let next, key > range.lowerBound, found.first.map({ $0.position > next }) ?? true,
                let merged = try block(with: next)
            {
                found.insert(merged, at: 0)
            }
            guard let last = found.last else { break }
            for (position, stored) in found {
                if let next, position > next, try !body(.gap(next...(position - 1))) { return }
                if case .success(let block) = stored, block.header.lastPosition < visited {
                    next = visited
                    continue
                }
                let block = read(position, stored, from: visited, before: range.upperBound + 1)
                if case .entries(let entries) = block {
                    next = max(next ?? position, entries.isEmpty ? position : entries.lastPosition + 1)
                    visited = max(visited, next ?? 0)
                } else {
                    next = nil
                }
                guard try body(block) else { return }
            }
            guard last.position < UInt64.max else { return }
            key = max(key, last.position) + 1
        }
        if let next, next <= range.upperBound { _ = try body(.gap(next...range.upperBound)) }
    }

    /// Like ``scanForward(_:_:)``, but from the last block to the first.
    func scanBackward(_ range: ClosedRange<UInt64>, _ body: (Block) throws -> Bool) throws {
        let lowest = Self.earliestKey(of: range.lowerBound)
        var (end, width) = (range.upperBound, Self.initialScanWidth)
        // The positions from here on have been passed to `body`.
        var visited = range.upperBound + 1
        while true {
            let start = end - lowest >= width ? end - width + 1 : lowest
            let positions = try keys(from: start, through: end)
            var left = positions[...]
            while !left.isEmpty {
                for (position, stored) in try readLastBlocks(of: &left).reversed() {
                    let block = read(position, stored, before: visited)
                    if case .entries(let entries) = block {
                        let behind = max(range.lowerBound, (entries.isEmpty ? position : entries.lastPosition) + 1)
                        if behind < visited, try !scanBackward(overGap: behind...(visited - 1), body) { return }
                    }
                    // Record only where the block starts, because the last position of a damaged block is unknown.
                    visited = min(visited, max(range.lowerBound, position))
                    guard try body(block) else { return }
                }
            }
            guard start > lowest else { break }
            end = start - 1
            // If this window of positions had no block, double the next one, because a gap can be very long.
            if positions.isEmpty { width = width.multipliedReportingOverflow(by: 2).overflow ? width : width * 2 }
        }
        if visited > range.lowerBound { _ = try scanBackward(overGap: range.lowerBound...(visited - 1), body) }
    }

    /// Handles the positions for which a backward scan has found no block, and returns the last result of `body`.
    ///
    /// A removal may have split a block since the scan listed the keys, so unexplained positions are read again.
    private func scanBackward(overGap gap: ClosedRange<UInt64>, _ body: (Block) throws -> Bool) throws -> Bool {
        guard try !gaps(at: gap).missing(in: gap).isEmpty else { return try body(.gap(gap)) }
        var (blocks, hasEntries) = ([Block](), false)
        try scanForward(gap) { block in
            if case .entries = block { hasEntries = true }
            blocks.append(block)
            return true
        }
        return try hasEntries ? blocks.reversed().allSatisfy(body) : body(.gap(gap))
    }

    /// Removes positions from the end of `positions`, and reads their blocks.
    ///
    /// It reads many small blocks in one transaction, because each snapshot of a store that is in use also reads the
    /// journal. Blocks that have left the queue since their positions were read are omitted.
    private func readLastBlocks(
        of positions: inout ArraySlice<UInt64>
    ) throws(HoldfastError) -> [Found] {
        var count = min(positions.count, 512)
        while true {
            let part = positions.suffix(count)
            guard let first = part.first, let last = part.last else { return [] }
            let found = try readBlocks(from: first, through: last)
            guard count == 1 || found.isComplete else {
                count = max(1, count / 8)
                continue
            }
            positions.removeLast(count)
            return found.blocks
        }
    }

    /// The block that contains `position`; nil if there is none.
    private func block(with position: UInt64) throws(HoldfastError) -> Found? {
        let start = try reader.withSnapshot { (view) throws(HoldfastError) in
            try view.blockStart(of: queue, at: position)
        }
        guard let found = try readBlocks(from: start, through: start).blocks.first,
            case .success(let block) = found.stored, block.header.lastPosition >= position
        else { return nil }
        return found
    }

    /// The lowest position at which a block that contains `position` can start.
    ///
    /// A block is keyed by its first position, and has at most `FrameContent.entriesMax` entries.
    private static func earliestKey(of position: UInt64) -> UInt64 {
        let before = UInt64(FrameContent.entriesMax - 1)
        return position > before ? position - before : 0
    }

    private typealias Found = (position: UInt64, stored: Result<VerifiedBlock, FormatError>)

    /// Reads the blocks that begin in `start...end`; `isComplete` is false if the transaction's byte limit cut it
    /// short.
    private func readBlocks(
        from start: UInt64,
        through end: UInt64
    ) throws(HoldfastError) -> (blocks: [Found], isComplete: Bool) {
        try reader.withSnapshot { (view) throws(HoldfastError) in
            var found: [Found] = []
            var isComplete = true
            var bytes: UInt64 = 0
            try view.forEachBlock(of: queue, from: start) { (block) throws(HoldfastError) in
                let position = try block.position()
                guard position <= end else { return false }
                do throws(FormatError) {
                    found.append((position, .success(try block.verified())))
                } catch {
                    found.append((position, .failure(error)))
                }
                bytes += block.storedBytes
                isComplete = bytes < UInt64(view.readBytes) || position == end
                return isComplete
            }
            return (found, isComplete)
        }
    }

    private func keys(from start: UInt64, through end: UInt64) throws(HoldfastError) -> [UInt64] {
        try reader.withSnapshot { (view) throws(HoldfastError) in
            var found: [UInt64] = []
            try view.forEachBlockPosition(of: queue, from: start) { position in
                guard position <= end else { return false }
                found.append(position)
                return true
            }
            return found
        }
    }

    /// Decodes a stored block, and returns its entries at the positions `first..<end`, or the reason why it is damaged.
    private func read(
        _ position: UInt64,
        _ stored: Result<VerifiedBlock, FormatError>,
        from first: UInt64 = 0,
        before end: UInt64 = .max
    ) -> Block {
        do throws(FormatError) {
            let block = try stored.get()
            let start = max(first, block.header.firstPosition)
            var entries = QueueEntries()
            _ = entries.append(try block.columns(reader.codec), of: block.header, from: start)
            return .entries(entries.prefix(end > start ? Int(clamping: end - start) : 0))
        } catch {
            return .damaged(position: position, reason: error.description)
        }
    }
}

extension Failure {
    /// The error for missing entries that were neither taken out of the queue nor recorded as lost.
    static func missingEntries(region: RegionID, ranges: [ClosedRange<UInt64>], store: String, suffix end: String)
        -> Failure
    {
        let named = ranges.prefix(5).map { "\($0.lowerBound) to \($0.upperBound)" }.joined(separator: ", ")
        let more = ranges.count > 5 ? " and \(ranges.count - 5) more ranges" : ""
        return damaged(
            store,
            "Region \(region): positions \(named)\(more) are missing.\(end)",
            [("region", region.json), ("missing", .array(ranges.map { $0.json(region) }))]
        )
    }

    /// The error for a block at a position that, according to the region's row, has not been assigned yet.
    static func blockBeyondTail(_ region: RegionID, end: UInt64, block: UInt64, _ store: String) -> Failure {
        damaged(
            store,
            "Region \(region): a block is stored at position \(block), but the region's row says that the queue ends "
                + "before \(end). The row is older than the queue, so its counters and the entries listed up to there "
                + "are incomplete.",
            [("region", region.json), ("nextPosition", end.json), ("block", block.json)]
        )
    }
}

extension ClosedRange<UInt64> {
    /// This range of positions as a JSON object with the fields `region`, `first` and `last`.
    func json(_ region: RegionID) -> JSON { .object([("region", region.json)] + members) }
}
