package import HoldfastBytes
private import HoldfastZstd
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// The header of a dump, as of one commit.
package struct DumpHeader: Sendable {
    /// The part of a dump's header that describes one region's queue.
    package struct Region: Sendable {
        package var region: RegionID
        package var queue: UInt32
        /// The first queued position, and the last position in the dump.
        package var head: UInt64
        package var through: UInt64
        /// The hash chain's digest before the first entry and before each entry that follows a gap, keyed by position.
        package var anchors: [UInt64: Hash128]
        /// The position of the first block after `through`; set only if the region's row is older than its queue.
        package var beyond: UInt64?
        /// The ranges of positions that the table `lost` records as gaps; nil in a header that was parsed from a dump.
        package var gaps: QueueGaps?

        package init(
            region: RegionID,
            queue: UInt32,
            head: UInt64,
            through: UInt64,
            anchors: [UInt64: Hash128],
            beyond: UInt64? = nil,
            gaps: QueueGaps? = nil
        ) {
            self.region = region
            self.queue = queue
            self.head = head
            self.through = through
            self.anchors = anchors
            self.beyond = beyond
            self.gaps = gaps
        }
    }

    package var store: StoreID
    package var created: Timestamp
    package var regions: [Region] = []
    /// The tables whose rows ``StoreReader/forEachRow(of:_:)`` returns.
    var tables: [DumpedTable] = []
    package var regionRows: [RegionID: RegionRow] = [:]

    /// Whether ``StoreReader/forEachRow(of:_:)`` still has to read dead letters from the store.
    package var hasUnreadRows: Bool { tables.contains { $0.nextKey != nil } }
}

extension StoreReader {
    /// Reads the header and the rows for a dump; the entries and most dead letters are read afterwards.
    ///
    /// `withRows`: Whether to read and verify the rows of the other tables.
    /// `letterBytesMax`: How many bytes of dead letters to read at once, so that a concurrent retry cannot affect them.
    package func dumpHeader(withRows: Bool = true, letterBytesMax: Int = 8 << 20) throws(HoldfastError) -> DumpHeader {
        try withSnapshot { (view) throws(HoldfastError) in
            var header = DumpHeader(store: view.superblock.store, created: view.superblock.created)
            if withRows { header.tables = try view.dumpedTables(letterBytesMax: letterBytesMax) }
            if withRows { try view.verifyHistory() }
            for (region, row) in try view.regionRows() {
                if withRows { try view.verifyDeadLetters(region, row) }
                header.regionRows[region] = row
                header.regions.append(
                    DumpHeader.Region(
                        region: region,
                        queue: row.number,
                        head: row.headPosition,
                        through: row.nextPosition - 1,
                        anchors: try view.anchors(region, row, codec),
                        beyond: try view.firstBlockBeyondTail(of: row),
                        gaps: try view.gaps(of: region, queue: row.number)
                    )
                )
            }
            return header
        }
    }
}

extension StoreView {
    /// The hash chain's digest before the first queued entry and after each later gap, keyed by the next position.
    fileprivate func anchors(
        _ region: RegionID,
        _ row: RegionRow,
        _ codec: FrameCodec
    ) throws(HoldfastError) -> [UInt64: Hash128] {
        var anchors: [UInt64: Hash128] = [:]
        let recorded = try recordedGaps(of: region, queue: row.number)
        let gaps = QueueGaps(row: row, noted: recorded.map(\.range))
        if let first = try firstAnchor(row, from: 0, codec) {
            // Record the digest only if this block really starts the queue, that is, if the table `lost` accounts for
            // all positions between the head and the block.
            let isBeginning = first.position <= row.headPosition
            if isBeginning || gaps.missing(in: row.headPosition...(first.position - 1)).isEmpty {
                anchors[first.position] = first.chain
            }
        }
        for (range, anchor) in recorded {
            let afterGap = range.upperBound &+ 1
            // No entry follows a gap that the head has passed, except for the first one.
            guard afterGap >= row.headPosition, anchors[afterGap] == nil else { continue }
            if anchor != .zero {
                anchors[afterGap] = anchor
            } else if afterGap > row.headPosition,
                let next = try firstAnchor(row, from: afterGap, codec), next.position == afterGap
            {
                anchors[afterGap] = next.chain
            }
        }
        return anchors
    }

    /// The first queued position in the first block at or after a position, and the chain's digest before it.
    ///
    /// Returns nil if no such block exists, or it is damaged.
    private func firstAnchor(
        _ row: RegionRow,
        from position: UInt64,
        _ codec: FrameCodec
    ) throws(HoldfastError) -> (position: UInt64, chain: Hash128)? {
        var found: (UInt64, Hash128)?
        try forEachBlock(of: row.number, from: position) { (stored) throws(HoldfastError) in
            let position = try stored.position()
            guard let block = try? stored.verified(), let entries = try? block.entries(codec) else { return false }
            var chain = Chain(block.header.chainBefore)
            for entry in entries where entry.position < row.headPosition {
                chain.add(entry.write, enqueuedAt: entry.enqueuedAt)
            }
            found = (max(row.headPosition, position), chain.digest)
            return false
        }
        return found
    }
}
