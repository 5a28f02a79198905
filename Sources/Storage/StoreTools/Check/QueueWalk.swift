private import HoldfastBytes
internal import HoldfastZstd
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Verifies the blocks of one queue in order, and recomputes the counters in its region's row.
///
/// Every position between the head and the end of the queue must be in exactly one block, or in a gap that the table
/// `lost` records. The digest chain must continue from each block to the next. After a gap, it resumes from the gap's
/// anchor, which is the digest that was recorded for the end of the gap.
struct QueueWalk {
    /// Positions that a row of the table `lost` lists.
    typealias LostRange = (first: UInt64, last: UInt64, row: LostRow)

    struct Finding {
        var code: String
        var message: String
        var positions: ClosedRange<UInt64>?
    }

    let region: RegionID
    let row: RegionRow
    /// The gaps that the table `lost` lists.
    private let ranges: LazyFilterSequence<[LostRange]>
    private let gaps: QueueGaps
    /// The hash chain's digest after each gap in the queue, keyed by the gap's last position.
    private let anchors: [UInt64: Hash128]
    private(set) var findings: [Finding] = []
    private(set) var identities: QueuedIdentities

    /// The position at which the next block should begin; nil before the first block.
    private var next: UInt64?
    /// The hash chain's digest after the blocks checked so far; nil if it is unknown, for example after damage.
    private var chain: Hash128?
    private var entries: UInt64 = 0
    private var rawBytes: UInt64 = 0
    private var storedBytes: UInt64 = 0
    private var isDamaged = false
    /// A damaged block whose end is not known yet: the index of its finding, and its first position.
    private var damaged: (finding: Int, position: UInt64)?

    /// Completes the finding for a damaged block, now that the block is known to end before `end`.
    ///
    /// Returns whether that block accounts for the positions that are missing from `start` onwards.
    private mutating func finishDamagedRange(from start: UInt64, before end: UInt64) -> Bool {
        guard let (finding, position) = damaged else { return false }
        damaged = nil
        chain = nil
        findings[finding].positions = position...max(position, end - 1)
        return start >= position
    }

    init(region: RegionID, row: RegionRow, ranges: [LostRange], seen: [RegionID: SeenRanges]) {
        self.region = region
        self.row = row
        self.ranges = ranges.lazy.filter(\.row.isGap)
        gaps = QueueGaps(row: row, noted: self.ranges.map { $0.first...$0.last })
        anchors = Dictionary(self.ranges.map { ($0.last, $0.row.anchor) }) { _, last in last }
        identities = QueuedIdentities(seen)
    }

    private mutating func addFinding(_ code: String, _ message: String, first: UInt64? = nil, last: UInt64? = nil) {
        let positions = first.map { $0...max($0, last ?? $0) }
        findings.append(Finding(code: code, message: message, positions: positions))
    }

    private mutating func reportMissing(_ first: UInt64, _ last: UInt64) {
        isDamaged = true
        for range in gaps.unrecorded(in: first...last) {
            let (first, last) = (range.lowerBound, range.upperBound)
            addFinding("missing", "Positions \(first) to \(last) are missing.", first: first, last: last)
        }
    }

    mutating func checkBlock(_ stored: borrowing StoredBlock, decodes: Bool, codec: FrameCodec) {
        storedBytes += stored.storedBytes
        guard let position = try? stored.position() else {
            isDamaged = true
            return addFinding("block", "A key of the queue of region '\(region)' is not a position.")
        }
        let block: VerifiedBlock
        do throws(FormatError) {
            block = try stored.verified()
        } catch {
            isDamaged = true
            // The damaged block's last position is unknown, so remember its finding and complete it at the next
            // readable block or at the end of the queue.
            damaged = (findings.count, position)
            if next == nil { next = position }
            return addFinding("block", "The block at position \(position): \(error.description).", first: position)
        }
        checkBlockPosition(block.header, decodes: decodes)
        next = block.header.lastPosition + 1
        guard decodes else {
            // The quick level decodes no entries and reads only the first and last block, so it cannot follow the hash
            // chain.
            chain = nil
            return
        }
        do throws(FormatError) {
            try count(block, codec)
        } catch {
            isDamaged = true
            chain = nil
            let message = "The block at position \(position): \(error.description)"
            addFinding("block", message, first: position, last: block.header.lastPosition)
        }
    }

    /// Whether the table `lost` lists every position from `first` to `last`.
    private func areRecordedAsLost(_ first: UInt64, _ last: UInt64) -> Bool { gaps.areRecorded(first...last) }

    private mutating func checkBlockPosition(_ header: BlockHeader, decodes: Bool) {
        let position = header.firstPosition
        if let next {
            if position > next, decodes, !finishDamagedRange(from: next, before: position) {
                chain = anchors[position - 1]
                if chain == .zero { chain = nil }
                if !areRecordedAsLost(next, position - 1) {
                    chain = nil
                    reportMissing(next, position - 1)
                }
            } else if position < next {
                isDamaged = true
                addFinding(
                    "order",
                    "The block at \(position) overlaps the one before it.",
                    first: position,
                    last: next - 1
                )
            }
        } else if position > row.headPosition, !areRecordedAsLost(row.headPosition, position - 1) {
            reportMissing(row.headPosition, position - 1)
        }
        if let chain, chain != header.chainBefore {
            addFinding(
                "chain",
                "The digest chain breaks before position \(position).",
                first: position,
                last: header.lastPosition
            )
        }
        chain = header.chainBefore
        if header.lastPosition < row.headPosition {
            let message = "The block at \(position) was acknowledged, but still exists."
            addFinding("extra", message, first: position, last: header.lastPosition)
        }
        if header.lastPosition >= row.nextPosition {
            addFinding(
                "extra",
                "The block at \(position) is after the end of the queue.",
                first: position,
                last: header.lastPosition
            )
        }
    }

    private mutating func count(_ block: VerifiedBlock, _ codec: FrameCodec) throws(FormatError) {
        var known = chain.map { Chain($0) }
        let kept = try block.columns(codec)
        defer { chain = known?.digest }
        known?.add(kept)
        let first = block.header.firstPosition
        for index in 0..<kept.count where first + UInt64(index) >= row.headPosition {
            if entries == 0, kept.enqueuedAt(index) != row.oldestEnqueuedAt {
                addFinding("counters", "The row of region '\(region)' has the wrong time for its oldest entry.")
            }
            entries += 1
            rawBytes += UInt64(kept.rawBytes(index))
            identities.add(kept.identity(index))
        }
        if kept.rawBytes != Int(block.header.rawBytes) || kept.enqueuedAt(0) != block.header.firstEnqueuedAt {
            addFinding("block", "The header at position \(first) does not match its entries.")
        }
        checkRules(block, kept)
    }

    /// Reports violations of the format that readers tolerate.
    private mutating func checkRules(_ block: VerifiedBlock, _ entries: FrameEntries) {
        let (header, first) = (block.header, block.header.firstPosition)
        if header.isCompressed {
            let frame = block.bytes.span.extracting(header.size..<(header.size + header.frameLength))
            if let oddity = FrameCodec.unexpectedFeature(of: frame) {
                addFinding(
                    "block",
                    "The block at position \(first) has \(oddity).",
                    first: first,
                    last: header.lastPosition
                )
            }
        }
        do throws(FormatError) {
            try entries.checkRules()
        } catch {
            addFinding(
                "block",
                "The block at position \(first): \(error.description).",
                first: first,
                last: header.lastPosition
            )
        }
        if first == 1, header.chainBefore != .zero {
            addFinding("chain", "The digest chain does not start with zero.", first: first, last: header.lastPosition)
        }
    }

    /// The number of positions between the head and the end of the queue that lie in recorded gaps.
    private var positionsInGaps: UInt64 {
        ranges.reduce(into: 0) { sum, range in
            let first = max(range.first, row.headPosition)
            if range.last >= first, range.last < row.nextPosition { sum &+= range.last - first &+ 1 }
        }
    }

    /// Finishes the check of the queue, by comparing the totals and the final digest with those in the region's row.
    mutating func finish(isFull: Bool, blocks: Int) {
        let end = next ?? row.headPosition
        if damaged != nil, finishDamagedRange(from: end, before: row.nextPosition) || !isFull { return }
        if end < row.nextPosition, !areRecordedAsLost(end, row.nextPosition - 1),
            isFull || blocks > 0 || row.entries > 0
        {
            reportMissing(end, row.nextPosition - 1)
        }
        if blocks == 0, row.entries > 0, !isDamaged {
            addFinding("counters", "The region's row counts \(row.entries) entries, but the queue is empty.")
        }
        if row.entries &+ positionsInGaps != row.nextPosition - row.headPosition {
            let message =
                "The row of region '\(region)' counts \(row.entries) entries, which does not match a queue from "
                + "position \(row.headPosition) to before \(row.nextPosition)."
            addFinding("counters", message)
        }
        // Skip the comparison of digest and totals after damage: they would differ, and the damage is already reported.
        guard isFull, !isDamaged else { return }
        // If the queue ends with lost positions, the row holds the digest after the last remaining entry. An operator's
        // removal leaves the row's digest unchanged, so in that case it must equal the anchor of the last gap.
        if ranges.contains(where: { $0.first >= end && $0.row.isRemoval }) {
            chain = anchors[row.nextPosition - 1].flatMap { $0 == .zero ? nil : $0 }
        }
        if let chain, chain != row.chain, end <= row.nextPosition {
            addFinding("chain", "The digest chain does not end with the digest in the region's row.")
        }
        if (entries, rawBytes, storedBytes) != (row.entries, row.rawBytes, row.storedBytes) {
            let message =
                "The queue has \(entries) entries of \(rawBytes) bytes, stored in \(storedBytes) bytes. The row of "
                + "region '\(region)' counts \(row.entries), \(row.rawBytes) and \(row.storedBytes)."
            addFinding("counters", message)
        }
    }
}
