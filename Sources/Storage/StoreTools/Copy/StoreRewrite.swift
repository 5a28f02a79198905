private import HoldfastBytes
private import HoldfastPlatform
internal import HoldfastZstd
package import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The options for rewriting a store.
package struct Rewriting: Sendable {
    /// What the copy is for, which the superblock records.
    package enum Purpose: Sendable, Hashable {
        /// A plain copy, which keeps the source's superblock and therefore its identity.
        case same
        /// A backup that was made at this time.
        case backup(Timestamp)
        /// A new store with another identity.
        case restored(Restoration)
    }

    package var purpose = Purpose.same
    /// Whether to merge small neighbouring blocks, as a compaction does.
    package var mergesBlocks = false
    /// The number of entries above which a block is not merged with others.
    var mergedEntriesMax = Int.max
    /// Whether to keep the dictionaries although blocks are merged; a compaction replaces them.
    var keepsDictionaries = false
    /// The zstd level for every block; nil copies blocks that are not merged without compressing them again.
    package var level: Int?
    /// Whether to train a dictionary on the queued entries, and compress every block with it.
    package var trainsDictionary = false

    package init(_ purpose: Purpose = .same) { self.purpose = purpose }

    /// Whether the copy has the table `raft` of the source; a restored store does not belong to the source's log.
    var keepsRaftTable: Bool { restoration == nil }

    var restoration: Restoration? { if case .restored(let restoration) = purpose { restoration } else { nil } }

    /// How the positions in the copy differ from those in the source, which `view` reads.
    func shift(of view: borrowing StoreView) throws(HoldfastError) -> PositionShift {
        guard let gap = restoration?.positionGap else { return PositionShift() }
        return try PositionShift(of: view, gap: gap)
    }

    /// The default zstd level for merged blocks; it is higher than for an append, because latency does not matter here.
    static let mergeLevel = 3
}

/// Copies a store to a new file.
struct StoreRewrite {
    let rewriting: Rewriting
    /// Decompresses the blocks of the source.
    let codec: FrameCodec
    /// The numbers and sizes of the blocks and entries that have been copied so far.
    private(set) var report = StoreCompact.Report()
    private(set) var usedDictionaries: Set<UInt32> = []
    private(set) var shift = PositionShift()

    /// The superblock of the copy.
    private func superblock(of view: borrowing StoreView) throws(HoldfastError) -> Superblock {
        var superblock = view.superblock
        // The copy's data file includes the changes in the source's journal, so the copy starts without one.
        superblock.journal?.id = nil
        superblock.journal?.transaction = view.lastTransaction
        switch rewriting.purpose {
        case .same: break
        case .backup(let time): superblock.backedUp = time
        case .restored(let restoration): try restoration.updateSuperblock(&superblock, of: view)
        }
        return superblock
    }

    /// Copies every row and block, verifying each; returns the copy's superblock.
    mutating func copy(
        _ view: borrowing StoreView,
        to builder: StoreBuilder
    ) throws(HoldfastError) -> Superblock {
        var total: UInt64 = 0
        for table in view.tables { total += UInt64(clamping: try view.count(table)) }
        var done: UInt64 = 0
        func count() {
            done += 1
            StoreProgress.report(.copy, done, of: total)
        }
        shift = try rewriting.shift(of: view)
        let rows = try view.regionRows()
        let known = Set(rows.map(\.1.number))
        var dictionaries = try view.dictionaries()
        // A dictionary contains fragments of the entries it was trained on. Those entries may have left the queue
        // since, and their bytes must not survive a compaction, so the dictionary is replaced.
        let isCompaction = rewriting.mergesBlocks && !rewriting.keepsDictionaries
        let replaces = rewriting.trainsDictionary || isCompaction && !dictionaries.isEmpty
        let encoder = replaces ? FrameCodec() : codec
        if replaces { dictionaries = [:] }
        if replaces, let trained = try DictionaryTraining.train(view, codec) {
            // Give the new dictionary a number above all existing ones, including those of unreadable rows. If the
            // number overflows, restart at 1, which is safe because the copy has no other dictionary.
            let number = max(1, try view.lastDictionary() &+ 1)
            if encoder.add(dictionary: trained, number: number) {
                dictionaries[number] = trained
                (report.dictionary, report.dictionaryBytes) = (number, trained.count)
                FaultPoint.reach(.dictionaryTrain)
            }
        }
        for (region, row) in rows {
            try copyQueue(from: view, to: builder, region: region, row: row, encoder: encoder, onBlock: count)
        }
        for table in view.tables
        where RowChecksums.isCopiedVerbatim(table, queues: known) && (table != .raft || rewriting.keepsRaftTable) {
            switch table {
            case .seen, .dead: try builder.createTable(table)
            default: break
            }
            try view.scan(table) { (key, value) throws(HoldfastError) in
                _ = try Self.decodeOrAbort(in: table) { () throws(FormatError) in
                    try Row.open(value, key: key, in: table)
                }
                let shifted = try shift.applied(toRow: key, value, in: table)
                try builder.putRaw(shifted?.value ?? value.array, key: shifted?.key ?? key, in: table)
                count()
                return true
            }
        }
        // Copy the dictionaries that blocks use, and the newest one, which new blocks will use.
        for (number, bytes) in dictionaries.sorted(by: { $0.key < $1.key })
        where usedDictionaries.contains(number) || number == dictionaries.keys.max() {
            for copy in 0..<DictionaryRow.copies {
                try builder.put(bytes, key: DictionaryRow.key(number, copy: copy), in: .dictionaries)
                FaultPoint.reach(.dictionaryPut)
            }
        }
        StoreProgress.report(.copy, total, of: total)
        let superblock = try superblock(of: view)
        var kept = view.retainedChanges()
        kept.requeues = try view.requeueLog()
        shift.apply(to: &kept, queues: rows.map(\.1))
        try rewriting.restoration?.record(in: &kept, of: view)
        try builder.writeSuperblock(superblock, kept)
        return superblock
    }

    /// Copies one queue, and its region's row with the new size of the blocks.
    private mutating func copyQueue(
        from view: borrowing StoreView,
        to builder: StoreBuilder,
        region: RegionID,
        row: RegionRow,
        encoder: FrameCodec,
        onBlock count: () -> Void
    ) throws(HoldfastError) {
        let table = Table.queue(row.number)
        try builder.createTable(table)
        var queue = QueueRewrite(
            row: row,
            rewriting: rewriting,
            store: try superblock(of: view).store,
            positionOffset: shift.offset(of: row.number),
            codec: codec,
            encoder: encoder
        )
        try view.forEachBlock(of: row.number) { (block) throws(HoldfastError) in
            try queue.add(
                try Self.decodeOrAbort(in: table) { () throws(FormatError) in try block.verified() },
                to: builder
            )
            count()
            return true
        }
        try queue.flush(to: builder)
        usedDictionaries.formUnion(queue.usedDictionaries)
        report.entries &+= row.entries
        report.blocksBefore += queue.blocksBefore
        report.blocksAfter += queue.blocksAfter
        report.storedBefore &+= row.storedBytes
        report.storedAfter &+= queue.storedBytes
        var written = shift.applied(to: row)
        written.storedBytes = queue.storedBytes
        try builder.put(written.encoded(), key: Key.region(region), in: .regions)
    }

    /// Runs `body` to decode a row or block, and converts a format error into a `damaged` error that aborts the copy.
    static func decodeOrAbort<Value>(in table: Table, _ body: () throws(FormatError) -> Value) throws(HoldfastError)
        -> Value
    {
        do throws(FormatError) {
            return try body()
        } catch {
            throw .damaged(
                "A row of '\(table.name)' is damaged, so the store was not copied: \(error.description). Run "
                    + "'holdfast check --level full'."
            )
        }
    }
}

/// Copies one queue, greedily merging adjacent blocks as long as the result fits into one block.
///
/// Blocks are never split. Afterwards no two neighbours can be merged further, and a full block of queued entries is
/// copied byte for byte unless it has to be recompressed.
private struct QueueRewrite {
    let row: RegionRow
    let rewriting: Rewriting
    let store: StoreID
    let positionOffset: UInt64
    let codec: FrameCodec
    /// Compresses the new blocks; it differs from `codec` if the copy does not keep the source's dictionaries.
    let encoder: FrameCodec
    /// The adjacent source blocks that the next flush writes as one block.
    var group: [VerifiedBlock] = []
    var groupEntries = 0
    var groupBytes = 0
    var blocksBefore = 0
    var blocksAfter = 0
    var storedBytes: UInt64 = 0
    /// The dictionaries that the written blocks use.
    var usedDictionaries: Set<UInt32> = []

    /// Adds the next source block to the group to merge, after flushing that group if the block cannot join it.
    mutating func add(_ block: VerifiedBlock, to builder: StoreBuilder) throws(HoldfastError) {
        blocksBefore += 1
        let header = block.header
        let bytes = Int(header.rawBytes) + 16 * header.entries
        let follows = group.last.map { $0.header.lastPosition + 1 == header.firstPosition } ?? true
        let fits =
            groupEntries + header.entries <= FrameContent.entriesMax && groupBytes + bytes <= FrameContent.bytesTarget
        let areSmall = max(header.entries, group.last?.header.entries ?? 0) <= rewriting.mergedEntriesMax
        if !rewriting.mergesBlocks || !follows || !fits || !areSmall { try flush(to: builder) }
        group.append(block)
        groupEntries += header.entries
        groupBytes += bytes
    }

    /// Writes the pending group of source blocks to the copy as one block.
    mutating func flush(to builder: StoreBuilder) throws(HoldfastError) {
        guard !group.isEmpty else { return }
        let first = group[0].header
        // The bytes of entries that have left the queue must not reach the copy. So re-encode a block that begins
        // before the head of the queue, and also one with skipped duplicates, which can be copies of such entries.
        let hasOthers = first.firstPosition < row.headPosition || first.skipped != nil
        let isEncodedAgain =
            rewriting.level != nil || rewriting.trainsDictionary || first.dictionary != nil && encoder !== codec
        let isWhole = group.count == 1 && !hasOthers && !isEncodedAgain
        let (header, bytes) =
            try isWhole ? group[0].relocated(to: store, positionOffset: positionOffset) : mergedBlock()
        if let dictionary = header.dictionary { usedDictionaries.insert(dictionary) }
        try builder.putRaw(bytes, key: Key.number(header.firstPosition), in: .queue(row.number))
        storedBytes &+= UInt64(bytes.count + 8)
        blocksAfter += 1
        group = []
        (groupEntries, groupBytes) = (0, 0)
    }

    /// Merges the queued entries of the group into one block, without those that have left the queue or were skipped.
    private func mergedBlock() throws(HoldfastError) -> (header: BlockHeader, bytes: [UInt8]) {
        var chain = Chain(group[0].header.chainBefore)
        var before = chain.digest
        var entries: [FrameContent.Entry] = []
        for block in group {
            guard block.header.chainBefore == chain.digest else {
                throw .damaged(
                    "The digest chain of queue \(row.number) breaks before position \(block.header.firstPosition), so "
                        + "the store was not copied. Run 'holdfast check --level full'."
                )
            }
            let queued = try StoreRewrite.decodeOrAbort(in: .queue(row.number)) { () throws(FormatError) in
                try block.entries(codec)
            }
            for entry in queued {
                chain.add(entry.write, enqueuedAt: entry.enqueuedAt)
                if entry.position < row.headPosition {
                    before = chain.digest
                } else {
                    entries.append(FrameContent.Entry(entry))
                }
            }
        }
        guard !entries.isEmpty else {
            throw .damaged(
                "Queue \(row.number) has a block without queued entries, so the store was not copied. Run "
                    + "'holdfast check --level full'."
            )
        }
        let level = rewriting.level ?? Rewriting.mergeLevel
        let frame = PreparedFrame(entries, codec: encoder, level: level, isThorough: true)
        let position = max(row.headPosition, group[0].header.firstPosition) + positionOffset
        let header = frame.header(store: store, queue: row.number, at: position, chain: &before)
        return (header, header.block(with: frame.bytes))
    }
}

extension VerifiedBlock {
    /// The same block in `store`, with positions that are higher by `positionOffset`.
    fileprivate func relocated(to store: StoreID, positionOffset: UInt64) -> (header: BlockHeader, bytes: [UInt8]) {
        guard store != header.store || positionOffset > 0 else { return (header, bytes) }
        var header = header
        header.store = store
        header.firstPosition += positionOffset
        return (header, header.block(with: Array(bytes[header.size..<(header.size + header.frameLength)])))
    }
}
