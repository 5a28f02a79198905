private import Glibc
internal import HoldfastPages
internal import HoldfastPlatform
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// Creates a new store from the readable data of a damaged data file.
///
/// Recovery bypasses LMDB and reads leaf pages directly. It selects them with the first of these methods that works:
///
/// 1. Walk the B-trees from the newest meta page.
/// 2. If the meta page is torn, reconstruct the newest commit from the free list and the trees.
/// 3. If a tree is damaged but the free list is intact, read every page that is not free.
/// 4. Read every leaf page in the file, which can mix rows from different commits.
///
/// Each row and block is verified by its own checksum. The journal's newer records are then applied on top, and its
/// checkpointed ones stand in for pairs that the data file has lost.
package enum StoreRecover {
    /// The result for one region's queue.
    package struct Region: Sendable, Hashable {
        package var region: RegionID
        /// The number of queued entries in the new store.
        package var recovered: UInt64 = 0
        /// The number of recovered dead letters.
        package var dead: UInt64 = 0
        /// The positions of queued entries and of parked ones that could not be read.
        package var lost: [ClosedRange<UInt64>] = []
        /// The number of past entries for which no readable row says whether they were delivered, dropped or parked.
        package var unaccounted: UInt64 = 0
        /// Whether some recovered entries may have been acknowledged before, because the region's row is unreadable or
        /// from an older commit.
        package var isAcknowledgedUnknown = false
        /// The number of accepted writes whose identity was lost, so that a duplicate of them would not be detected.
        package var forgotten: UInt64 = 0
        /// Whether the queue's region is unknown; the new store then has a new region, named after the queue's number.
        package var isNameUnknown = false
    }

    /// A queue that was left out, because its region has been removed, or the evidence of that region is lost.
    package struct UnusedQueue: Sendable, Hashable {
        package var number: UInt32
        /// The region to which it belonged, if that is known.
        package var region: RegionID?
        /// The number of entries and dead letters that were found, including entries that have been acknowledged.
        package var writes: UInt64
    }

    /// Values that the operator supplies in place of unreadable rows.
    package struct Overrides: Sendable, Hashable {
        /// The region to make primary, if the controller's rows cannot be read.
        package var local: RegionID?
        /// The greatest epoch ever used; needed if no row has an epoch.
        package var epoch: UInt64?
        /// The region of each queue whose row cannot be read, by the queue's number; nil for a region that was removed.
        package var queues: [UInt32: RegionID?]

        package init(local: RegionID? = nil, epoch: UInt64? = nil, queues: [UInt32: RegionID?] = [:]) {
            (self.local, self.epoch, self.queues) = (local, epoch, queues)
        }
    }

    /// The result of a recovery.
    package struct Report: Sendable, Hashable {
        package var store: StoreID
        package var regions: [Region] = []
        /// The number of leaf pages that were read.
        package var leaves: UInt64 = 0
        /// The number of key-value pairs that failed checksum verification.
        package var damagedPairs = 0
        /// The number of key-value pairs of the newest commit that were on unreadable pages.
        package var missingPairs: UInt64 = 0
        /// The number of journal records that were newer than the data file, and were applied.
        package var journalRecords = 0
        /// A description of each part of the journal that is missing, or could not be read or used.
        package var journalLosses: [String] = []
        /// The queues whose writes were found, but that belong to no region of the new store.
        package var unusedQueues: [UnusedQueue] = []
        /// Whether every page of the newest commit could be read, so only the entries in ``Region/lost`` are missing.
        package var isTreeWhole = false
        /// Whether the pages of the newest commit could not be identified, so limits, pauses and other settings can be
        /// out of date.
        package var isMixed = false
        /// Whether the controller's state was unreadable or out of date, and was created again.
        package var isControllerNew = false
        /// The epoch of the new store.
        package var epoch: UInt64 = 0
        /// Whether the newest events are missing.
        package var isHistoryCut = false
        /// Whether the new store's digest differs from the damaged one's, although no row is known to be missing.
        package var isDifferent = false
        /// When the backup was made, if the damaged store was one; the result is then a backup too.
        package var backedUp: Timestamp?
        /// Whether the superblock was lost, so that it is unknown whether the damaged store was a backup.
        package var mayBeBackup = false

        package var isComplete: Bool {
            regions.allSatisfy {
                $0.lost.isEmpty && $0.unaccounted == 0 && !$0.isAcknowledgedUnknown && $0.forgotten == 0
            } && !isControllerNew && !isMixed && !isHistoryCut && !isDifferent && damagedPairs == 0
                && missingPairs == 0 && journalLosses.isEmpty
        }
    }

    /// Recovers the store at `path` into a new directory; on return, the new store has passed a full check and is on
    /// the disk.
    ///
    /// The source is not changed. The new store has a new identity, and is a backup if the source was one.
    ///
    /// - Throws: ``HoldfastError``, with `damaged` also if the rows lack information that `knowledge` must provide.
    ///   Nothing was written then.
    package static func run(
        _ path: String,
        to destination: String,
        knowing knowledge: Overrides = Overrides(),
        now: Timestamp
    ) throws(HoldfastError) -> Report {
        let data: File
        do throws(HoldfastError) { data = try DataFile.open(path + "/" + DataFile.name) } catch { throw error.at(path) }
        let file = try pages { () throws(PageError) in try PageFile.salvaging(data) }
        var source = try pages { () throws(PageError) in try Source(file) }
        var salvage = try Salvage(file, source.leaves)
        if source.isRebuilt, salvage.rows.damaged > 0 {
            // Rows are damaged as well as the meta page, so the reconstructed tree may include pages of older commits.
            // Fall back to reading every page of the file.
            source = try pages { () throws(PageError) in try Source(all: file) }
            salvage = try Salvage(file, source.leaves)
        }
        FaultPoint.reach(.recoverRead)
        var rows = salvage.rows
        if let (version, features, _) = rows.superblock[.format].flatMap({ try? Superblock.format(decoding: $0) }),
            version > Superblock.currentVersion || features & ~Superblock.knownIncompatibleFeatures != 0
        {
            throw HoldfastError.tooNew(version, features).at(path)
        }
        // If more pairs were found than the tables should hold, some pages are from older commits.
        if let held = source.pairs, salvage.pairs > held { source.isTrusted = false }
        let (journal, unused) = addJournal(in: path, of: file, source, to: &rows)
        if !source.isWhole { try rows.takeOverflowValues(in: source.leaves, of: file) }
        // Some queues have no known region, so search every page for older rows that map queue numbers to regions.
        if rows.hasUnnamedQueues {
            for page in stride(from: 2, to: try pages { () throws(PageError) in try file.pages() }, by: 1) {
                try file.salvage(leaf: page) { rows.recordQueueOwner($0) }
            }
        }
        rows.forgetRemovedQueues()
        // If journal records were lost, any row may be out of date.
        if !journal.losses.isEmpty { source.isTrusted = false }
        if rows.areRowsStale { source.isTrusted = false }
        var report = Report(store: .random(), isTreeWhole: source.isWhole, isMixed: !source.isTrusted)
        report.leaves = salvage.leaves
        report.journalRecords = journal.records
        report.journalLosses = journal.losses + unused
        report.damagedPairs = rows.damaged
        if let held = source.pairs, salvage.pairs < held { report.missingPairs = held - salvage.pairs }
        if !source.isTrusted || report.damagedPairs > 0 || report.missingPairs > 0 { rows.distrustSuperblock() }
        guard !rows.regions.isEmpty || !rows.queuesWithWrites.isEmpty else {
            throw HoldfastError.damaged(
                "The data file has no readable row or block of a store, and no journal of it has any, so nothing can "
                    + "be recovered. Restore a backup, if one exists."
            ).at(path)
        }
        let recovery = Recovery(file, rows, knowledge, isTrusted: source.isTrusted, now: now)
        let machine = try recovery.machine()
        report.isControllerNew = machine.isNew
        report.epoch = machine.snapshot.epoch
        report.isHistoryCut = recovery.isHistoryCut
        report.regions = try recovery.write(machine.snapshot, to: destination, as: report.store)
        FaultPoint.reach(.recover)
        report.unusedQueues = try recovery.unusedQueues(machine.snapshot)
        report.backedUp = rows.newSuperblock(store: report.store, now: now).backedUp
        report.mayBeBackup = report.backedUp == nil && rows.superblock[.format] == nil
        // Rows that this version does not recognise or copy are not counted as missing. Comparing the digests detects
        // such a loss.
        if report.isComplete, let meta = source.meta, let before = digest(file, meta) {
            let written = try StoreReader.open(destination)
            let after = try written.withSnapshot { (view) throws(HoldfastError) in try StoreDigest(view) }
            report.isDifferent = before.whole != after.whole
        }
        return report
    }
}

extension StoreRecover {
    /// Reads the journal in the directory `path`, and adds its changes to the rows that were salvaged from `source`.
    ///
    /// - Returns: The journal, and a description of the records that could have replaced lost pages but were not used.
    private static func addJournal(
        in path: String,
        of file: PageFile,
        _ source: Source,
        to rows: inout SalvagedRows
    ) -> (journal: SalvagedJournal, unused: [String]) {
        let row = rows.superblock[.journal].flatMap { try? JournalMetadata(decoding: $0.span) }
        let isOneCommit = source.isTrusted && !rows.areRowsStale
        let isUndamaged = isOneCommit && source.isWhole && rows.damaged == 0
        let evidence = SalvagedJournal.Evidence(
            row: row,
            isRowCurrent: row == nil ? isUndamaged : isOneCommit,
            commit: (source.meta ?? (try? file.newestMeta()))?.transaction,
            store: rows.store
        )
        let journal = SalvagedJournal(in: path, evidence)
        var unused: [String] = []
        if !isOneCommit {
            rows.addCheckpointedPairs(journal.checkpointedChanges)
        } else if !isUndamaged, source.lostRows == UInt64(rows.lost.values.joined().count { _ in true }) {
            rows.addCheckpointedBlocks(journal.checkpointedChanges)
        } else if !isUndamaged, journal.checkpointedRecords > 0 {
            unused.append(
                "\(journal.checkpointedRecords) checkpointed records were not used, because data.mdb has lost its "
                    + "record of which entries were removed since"
            )
        }
        for change in journal.changes { rows.apply(change) }
        return (journal, unused)
    }

    /// The digest of the damaged store; nil if its rows cannot be read.
    private static func digest(_ file: PageFile, _ meta: Meta) -> StoreDigest? {
        guard let snapshot = try? PageSnapshot(file, meta),
            let view = try? StoreView.open(snapshot, isComplete: false)
        else { return nil }
        return try? StoreDigest(view)
    }
}

/// The leaf pages to read, and what is known about their commit.
private struct Source {
    let leaves: [UInt64]
    /// The meta page of the commit to which the leaf pages belong; nil unless that commit's trees are complete.
    var meta: Meta?
    /// Whether the leaf pages were found by walking the complete, undamaged trees of one commit.
    var isWhole = false
    /// Whether the pages have data of the newest commit only.
    var isTrusted = false
    /// Whether the commit was reconstructed from its pages, because its meta page was torn.
    var isRebuilt = false
    /// The number of pairs in the commit's tables, if known.
    var pairs: UInt64?
    /// The number of rows in the commit's table `lost`, if known.
    var lostRows: UInt64?
}

extension Source {
    init(_ file: PageFile) throws(PageError) {
        let walk: PageWalk? = if let meta = try? file.newestMeta() { try PageWalk(file, meta, .trees) } else { nil }
        if let walk, walk.isSound {
            self.init(leaves: walk.leaves.map(\.page), meta: walk.meta, isWhole: true, isTrusted: true)
            pairs = walk.entries
            lostRows = walk.entriesByTable[Table.lost.name]
        } else if let walk = try file.rebuiltWalk() {
            self.init(leaves: walk.leaves.map(\.page), meta: walk.meta, isWhole: true, isTrusted: true, isRebuilt: true)
        } else if let walk, walk.isFreeListWhole, !walk.findings.contains(where: { $0.code == "torn" }) {
            // Every page that is not free belongs to this commit, even if the damaged tree no longer reaches it.
            let used = (2..<walk.free.end).filter { !walk.free.contains($0) && !walk.listed.contains($0) }
            self.init(
                leaves: used,
                isTrusted: true,
                pairs: walk.entries,
                lostRows: walk.entriesByTable[Table.lost.name]
            )
        } else {
            try self.init(all: file)
        }
    }

    /// Uses every page of the file, of any commit.
    init(all file: PageFile) throws(PageError) { self.init(leaves: Array(2..<max(2, try file.pages()))) }
}

/// The rows and blocks that were read from a set of leaf pages, with counts of the pages and key-value pairs.
private struct Salvage {
    private(set) var rows = SalvagedRows()
    /// The number of leaf pages with data.
    private(set) var leaves: UInt64 = 0
    /// The number of readable key-value pairs on those leaf pages.
    private(set) var pairs: UInt64 = 0

    init(_ file: PageFile, _ numbers: [UInt64]) throws(HoldfastError) {
        for (index, leaf) in numbers.enumerated() {
            let before = pairs
            try file.salvage(leaf: leaf) { pair in
                pairs += 1
                rows.addPair(pair, page: leaf)
            }
            if pairs > before { leaves += 1 }
            StoreProgress.report(.salvage, UInt64(index), of: UInt64(numbers.count))
        }
        try rows.finish(file)
    }
}
