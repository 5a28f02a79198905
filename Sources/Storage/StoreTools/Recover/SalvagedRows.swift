internal import HoldfastPages
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The rows and blocks found in the leaf pages of a data file, each verified by its own checksum.
///
/// A leaf page does not say which table it belongs to. A row's checksum depends on its table, so the table is
/// identified by trying each candidate until the checksum matches.
///
/// LMDB is copy-on-write, so pages of older commits hold older versions of the same rows. If such pages had to be read,
/// the newest version is chosen by comparing counters in the rows that only increase.
struct SalvagedRows {
    /// The location of a block.
    struct BlockPlace: Sendable {
        var header: BlockHeader
        var location: SalvagedLocation
    }

    private(set) var superblock: [Superblock.Name: [UInt8]] = [:]
    /// The salvaged superblock rows that keep failovers, removals and other changes for longer than the history does.
    private(set) var kept = RetainedChanges()
    private(set) var regions: [RegionID: RegionRow] = [:]
    private(set) var blocks: [UInt32: [BlockPlace]] = [:]
    private(set) var lost: [LedgerOwner: LostRows] = [:]
    private(set) var history: [UInt64: [UInt8]] = [:]
    private(set) var dictionaries: [UInt32: [UInt8]] = [:]
    private(set) var raft: [[UInt8]: [UInt8]] = [:]
    private(set) var seen: [UInt32: IdentitySet] = [:]
    private(set) var dead: [UInt32: SalvagedLetters] = [:]
    /// The fields of the controller's rows, from the newest version found.
    private(set) var controller: [[UInt8]: [UInt8]] = [:]
    /// The region of each queue, from rows of any commit, because queue numbers are never reused.
    private(set) var names: [UInt32: RegionID] = [:]
    /// The queues whose region's row was changed in the journal.
    private(set) var journalQueues: Set<UInt32> = []
    /// The number of key-value pairs whose checksum matches no table.
    private(set) var damaged = 0
    /// Whether one of them has the key and the size of the superblock's row `backup`.
    private var hasDamagedBackupRow = false
    /// Whether the journal ends with write-ahead replication stopped, whatever the data file says.
    private var isWALStopped = false

    /// The controller's rows by page; rows on the same page are from the same commit.
    private var controllerPages: [UInt64: [[UInt8]: [UInt8]]] = [:]
    /// The leaves that may have rows of a table `seen` or `dead`; verifying those needs all queue numbers first.
    private var pendingLeaves: [UInt64] = []

    /// The queue numbers in all rows and blocks.
    var queueNumbers: [UInt32] {
        let named = regions.values.map(\.number) + lost.keys.map(\.queue)
        return named + blocks.keys + seen.keys + dead.keys
    }

    /// The queues that have blocks or dead letters.
    var queuesWithWrites: Set<UInt32> { Set(blocks.keys).union(dead.keys) }

    /// Adds a pair of a leaf page.
    mutating func addPair(_ pair: SalvagedPair, page: UInt64) {
        if let header = try? BlockHeader(verifying: pair.value.span), pair.key == Key.number(header.firstPosition) {
            blocks[header.queue, default: []].append(BlockPlace(header: header, location: .leaf(page)))
        } else if let fields = try? Row.open(pair.value.span, key: pair.key, in: .controller) {
            controllerPages[page, default: [:]][pair.key] = fields
        } else if !addRow(pair) {
            // The pair counts as damaged until `finish` finds its table.
            damaged += 1
            if pendingLeaves.last != page { pendingLeaves.append(page) }
            if pair.key == Key.text(Superblock.Name.backup.rawValue), pair.value.count == 8 + Row.checksumSize {
                hasDamagedBackupRow = true
            }
        }
    }

    /// Adds the blocks and dictionaries in overflow pages, which stay intact when the leaf that refers to them is lost.
    mutating func takeOverflowValues(in pages: [UInt64], of file: PageFile) throws(HoldfastError) {
        // Hashes stand for the headers to save memory; they are as long as the checksums that verify the blocks.
        let found = Set(blocks.values.joined().map(\.header.hashValue))
        var dictionaryPages: [UInt64] = []
        for page in pages {
            guard let bytes = try file.salvage(overflow: page) else { continue }
            if bytes.starts(with: Self.zstdDictionaryMagic) { dictionaryPages.append(page) }
            guard let header = try? BlockHeader(verifyingPrefixOf: bytes.span), !found.contains(header.hashValue)
            else { continue }
            let location = SalvagedLocation.overflow(page, bytes: UInt32(header.blockSize))
            blocks[header.queue, default: []].append(BlockPlace(header: header, location: location))
        }
        for number in Set(blocks.values.joined().compactMap(\.header.dictionary)) {
            for page in dictionaryPages where dictionaries[number] == nil {
                dictionaries[number] = try file.salvage(overflow: page).flatMap { Self.findDictionary(number, in: $0) }
            }
        }
    }

    private static let zstdDictionaryMagic: [UInt8] = [0x37, 0xA4, 0x30, 0xEC]

    /// Finds a dictionary at the start of `bytes`, by trying each key and length until the row's checksum matches.
    private static func findDictionary(_ number: UInt32, in bytes: [UInt8]) -> [UInt8]? {
        for length in (0...min(bytes.count, DictionaryRow.bytesMax + Row.checksumSize)).reversed() {
            for copy in 0..<DictionaryRow.copies {
                let key = DictionaryRow.key(number, copy: copy)
                if let row = try? DictionaryRow.read(key, bytes.span.extracting(first: length)) { return row.bytes }
            }
        }
        return nil
    }

    private mutating func addRow(_ pair: SalvagedPair) -> Bool {
        let (key, value) = (pair.key, pair.value)
        recordQueueOwner(pair)
        if let (region, row) = try? RegionRow.read(key, value.span) {
            if let known = regions[region], !row.isNewer(than: known) { return true }
            regions[region] = row
        } else if let (place, row) = try? LostRow.read(key, value.span) {
            lost[LedgerOwner(place), default: LostRows()][place.first...place.last] = row
        } else if (try? EventRow.read(key, value.span)) != nil, let number = try? Key.number(from: key.span) {
            // Ignore an event numbered `UInt64.max`, because the number of the next event would overflow.
            if number < .max { history[number] = value }
        } else if let (number, _, bytes) = try? DictionaryRow.read(key, value.span) {
            dictionaries[number] = bytes
        } else if let fields = try? Row.open(value.span, key: key, in: .superblock) {
            if (try? kept.merge(row: key, fields.span)) == true { return true }
            guard let name = Superblock.Name(rawValue: String(decoding: key, as: UTF8.self)) else { return true }
            if let known = superblock[name], Self.isOlder(fields, than: known, name) { return true }
            superblock[name] = fields
        } else if (try? Row.open(value.span, key: key, in: .raft)) != nil {
            if key == RaftRows.appliedKey, let known = raft[key], Self.appliedIndex(value) < Self.appliedIndex(known) {
                return true
            }
            raft[key] = value
        } else {
            return false
        }
        return true
    }

    /// Whether one version of a superblock row is from an earlier commit than another.
    private static func isOlder(_ fields: [UInt8], than known: [UInt8], _ name: Superblock.Name) -> Bool {
        switch name {
        // The next queue number and the format's version only increase. The feature bit for write-ahead replication can
        // also be cleared, so `isWALStopped` and `QueueRecovery.hasPlainWrite` override it.
        case .queues, .format: return fields.lexicographicallyPrecedes(known)
        // The last 8 bytes are the number of the last checkpointed transaction.
        case .journal: return !known.suffix(8).lexicographicallyPrecedes(fields.suffix(8))
        case .outbox:
            guard let known = try? OutboxRecord(decoding: known.span) else { return false }
            return (try? OutboxRecord(decoding: fields.span))?.isOlder(than: known) ?? true
        // The versions have no order, so keep the one that withholds the evidence of times.
        case .clock: return (try? StoreClock(decoding: known.span))?.isSetBack == true
        // The last 8 bytes are the highest log index in the row.
        case .processed, .unqueued: return fields.suffix(8).lexicographicallyPrecedes(known.suffix(8))
        case .store, .mode, .incomplete, .backup, .comparison, .declared: return false
        }
    }

    private static func applied(_ value: [UInt8]) -> RaftRows.Applied? {
        guard let fields = try? Row.open(value.span, key: RaftRows.appliedKey, in: .raft) else { return nil }
        return try? RaftRows.Applied(decoding: fields.span)
    }

    private static func appliedIndex(_ value: [UInt8]) -> UInt64 { applied(value)?.index ?? 0 }

    /// The superblock for a recovered store, with the facts that the salvaged rows keep about the old one.
    ///
    /// The rows can be from different commits, and some can be missing, so none is required to agree with another.
    func newSuperblock(store: StoreID, now: Timestamp) -> Superblock {
        var new = Superblock(store: store, created: now)
        var found = [Superblock.Name: [UInt8]](uniqueKeysWithValues: new.encoded())
        for name in [.store, .mode, .outbox, .backup, .unqueued] as [Superblock.Name] {
            found[name] = superblock[name] ?? found[name]
        }
        if let old = try? Superblock(decoding: { (name) throws(FormatError) in found[name] }) {
            (new.created, new.mode, new.outbox) = (old.created, old.mode, old.outbox)
            new.unqueued = old.unqueued
            new.backedUp = old.backedUp
        }
        let clock = superblock[.clock].flatMap { fields in try? StoreClock(decoding: fields.span) }
        if clock?.isSetBack == true { new.clock = clock }
        if new.backedUp == nil, hasDamagedBackupRow { new.backedUp = now }
        let features = superblock[.format].flatMap { try? Superblock.format(decoding: $0).1 } ?? 0
        new.hasWAL = !isWALStopped && (features & Superblock.walFeature != 0 || controller[WALState.key] != nil)
        return new
    }

    /// Records which region a queue belongs to, and ignores the rest of the row, which may be from an older commit.
    mutating func recordQueueOwner(_ pair: SalvagedPair) {
        if let (region, row) = try? RegionRow.read(pair.key, pair.value.span) {
            names[row.number] = region
        } else if let (place, _) = try? LostRow.read(pair.key, pair.value.span) {
            names[place.queue] = place.region
        }
    }

    /// Withdraws the evidence that holds only if no row of the superblock is missing or outdated.
    mutating func distrustSuperblock() {
        kept.requeues.markIncomplete()
        kept.markedByMove = []
    }

    /// Whether writes exist for a queue whose region is unknown.
    var hasUnnamedQueues: Bool { queuesWithWrites.contains { names[$0] == nil } }

    /// Assigns the pending pairs to their queues, and selects the newest version of the controller's rows.
    ///
    /// Call this after the last page has been added.
    mutating func finish(_ file: PageFile) throws(HoldfastError) {
        var candidates = Set(queueNumbers).union(recentQueueNumbers).sorted()
        for leaf in pendingLeaves {
            try file.salvage(leaf: leaf) { pair in
                guard let index = candidates.firstIndex(where: { addQueueRow(pair, ofQueue: $0, at: .leaf(leaf)) })
                else {
                    return
                }
                damaged -= 1
                // The next pair probably belongs to the same queue.
                candidates.swapAt(0, index)
            }
        }
        pendingLeaves = []
        func recency(_ page: [[UInt8]: [UInt8]]) -> (epoch: UInt64, event: UInt64, time: Int64) {
            let fields = page[Key.controller(ControllerRows.Name.time.rawValue)]
            let time = fields.flatMap { fields in try? ControllerRows.time(decoding: fields.span).0 }
            // Order the pages by epoch and event counter, which only increase, and only then by time, which can go
            // back.
            return (page.number(.epoch) ?? 0, page.number(.events) ?? 0, time?.milliseconds ?? .min)
        }
        let pages = controllerPages.sorted { $0.key < $1.key }.map(\.value)
        for page in pages.sorted(by: { recency($0) > recency($1) }) {
            controller.merge(page) { newest, _ in newest }
        }
        controllerPages = [:]
    }

    /// The numbers that the store has assigned last, for a queue of which only dead letters and identities remain.
    ///
    /// If the superblock's queue counter is lost too, these are the lowest numbers, which a store assigns first.
    private var recentQueueNumbers: [UInt32] {
        guard let fields = superblock[.queues] else { return Array(1...UInt32(FailoverConfiguration.regionsMax)) }
        var reader = ByteReader(fields.span)
        guard let next = try? reader.number(UInt32.self, "next queue"), next > 0 else { return [] }
        return Array((1..<next).suffix(StoreLimits.databasesMax))
    }

    /// The identity of the store, from its superblock or else from a block.
    var store: StoreID? {
        guard let fields = superblock[.store] else { return blocks.values.joined().first?.header.store }
        var reader = ByteReader(fields.span)
        return try? StoreID(high: reader.number(UInt64.self, "store"), low: reader.number(UInt64.self, "store"))
    }

    /// Adds the blocks of checkpointed journal records, which can replace blocks that the data file has lost.
    ///
    /// They can also contain entries that were removed since, which only the table `lost` tells.
    mutating func addCheckpointedBlocks(_ changes: [RowChange]) {
        for change in changes where !change.value.isEmpty {
            if case .queue = change.table { apply(change) }
        }
    }

    /// Adds all pairs of checkpointed journal records, as further versions among those from pages of any commit.
    mutating func addCheckpointedPairs(_ changes: [RowChange]) {
        var controllerRows: [[UInt8]: [UInt8]] = [:]
        for change in changes {
            switch change.table {
            case .dead: apply(change)
            case _ where change.value.isEmpty: break
            case .queue, .seen: apply(change)
            case .controller:
                controllerRows[change.key] = try? Row.open(change.value.span, key: change.key, in: .controller)
            default: _ = addRow(SalvagedPair(key: change.key, value: change.value))
            }
        }
        let isNewer = controllerRows.number(.events) ?? 0 > controller.number(.events) ?? 0
        controller.merge(controllerRows) { found, journalled in isNewer ? journalled : found }
    }

    /// Applies a change from the write-ahead journal; call ``finish(_:)`` first.
    mutating func apply(_ change: RowChange) {
        let key = change.key
        if change.table == .controller, key == WALState.key { isWALStopped = change.kind == .delete }
        switch (change.kind, change.table) {
        case (.put, .queue(let queue)), (.add, .queue(let queue)), (.append, .queue(let queue)):
            if let header = try? BlockHeader(verifying: change.value.span) {
                blocks[queue, default: []].append(BlockPlace(header: header, location: .journal(change.value)))
            } else {
                damaged += 1
            }
        case (.put, .regions), (.add, .regions):
            guard let (region, row) = try? RegionRow.read(key, change.value.span) else { break }
            names[row.number] = region
            journalQueues.insert(row.number)
            // Keep the newer row: if the checkpoint is unknown, early journal records can be older than the data file's
            // rows.
            if regions[region]?.isNewer(than: row) != true { regions[region] = row }
        case (.delete, .regions): regions = regions.filter { Key.region($0.key) != key }
        case (.put, _), (.add, _), (.append, _):
            let pair = SalvagedPair(key: key, value: change.value)
            // The journal has the newest record, even if evicted watermarks make it look older.
            if case .superblock = change.table, key == Key.text(Superblock.Name.outbox.rawValue) {
                superblock[.outbox] = nil
            }
            if case .superblock = change.table { kept.requeues.remove(key: key) }
            switch change.table {
            case .controller: controller[key] = try? Row.open(change.value.span, key: key, in: .controller)
            case .seen(let queue), .dead(let queue):
                if !addQueueRow(pair, ofQueue: queue, at: .journal(change.value)) { damaged += 1 }
            default: if !addRow(pair) { damaged += 1 }
            }
        case (.delete, .dead(let queue)):
            if let position = try? Key.number(from: key.span) { dead[queue]?.delete(position) }
        case (.delete, .superblock):
            kept.requeues.remove(key: key)
            if key == RetainedChanges.markedByMoveKey { kept.markedByMove = [] }
        case (.delete, .lost):
            if let place = try? LostKey(decoding: key.span) {
                lost[LedgerOwner(place)]?[place.first...place.last] = nil
            }
        case (.delete, .history): if let number = try? Key.number(from: key.span) { history[number] = nil }
        case (.delete, .controller): controller[key] = nil
        // Only the removal of a region clears these tables, and its queue's number is never used again.
        case (.clear, .dead(let queue)), (.clear, .seen(let queue)):
            blocks[queue] = nil
            dead[queue] = nil
            seen[queue] = nil
        // Deleted blocks are kept, even if their table was cleared: the region's row and the table `lost` say which
        // entries have left. Such a block may have the only copy of entries that a lost record had moved to another
        // block, or be newer than this record, if the checkpoint is unknown. A deleted range of identities is harmless
        // because ranges are merged anyway, and other tables never lose rows.
        default: break
        }
    }

    /// Adds a pair if it is a row of the queue's table `seen` or `dead`, and returns whether it is.
    private mutating func addQueueRow(_ pair: SalvagedPair, ofQueue number: UInt32, at location: SalvagedLocation)
        -> Bool
    {
        if let (position, _) = try? DeadRow.read(pair.key, pair.value.span, in: .dead(number)) {
            dead[number, default: SalvagedLetters()].add(position, at: location)
        } else if let range = try? SeenRow.range(pair.key, pair.value.span, in: .seen(number)) {
            seen[number, default: IdentitySet()].insert(range)
        } else if let (origin, floor) = try? SeenRow.decodeFloor(pair.key, pair.value.span, in: .seen(number)) {
            seen[number, default: IdentitySet()].raiseFloor(to: floor, of: origin)
        } else {
            return false
        }
        return true
    }

    /// Forgets the queues that were removed with their regions, so that a region that was added again is not given one.
    mutating func forgetRemovedQueues() {
        for (owner, rows) in lost where rows.contains(where: { $0.row.reason == .removed }) {
            names[owner.queue] = nil
            blocks[owner.queue] = nil
            dead[owner.queue] = nil
            if regions[owner.region]?.number == owner.queue { regions[owner.region] = nil }
        }
    }
}

extension RegionRow {
    /// Whether the row is from a later commit than another row of its region.
    fileprivate func isNewer(than other: RegionRow) -> Bool {
        func recency(_ row: RegionRow) -> [UInt64] {
            let left = [row.counters.acknowledged, row.counters.drained, row.counters.dropped, row.counters.lost]
            return [UInt64(row.number), row.nextPosition, row.headPosition, left.reduce(0, &+), row.counters.retried]
        }
        return recency(other).lexicographicallyPrecedes(recency(self))
    }
}

extension SalvagedRows {
    /// Whether a region's row or the event counter is older than the blocks or events that were found.
    ///
    /// If so, the other rows on the same page are stale too.
    var areRowsStale: Bool {
        let isQueueBeyond = regions.values.contains { row in
            (blocks[row.number] ?? []).contains { $0.header.firstPosition >= row.nextPosition }
        }
        return isQueueBeyond || history.keys.contains { $0 >= nextEvent }
    }

    /// The number of the next event; `UInt64.max` if the row is missing, so that no event counts as newer.
    var nextEvent: UInt64 { controller.number(.events) ?? .max }
}

extension [[UInt8]: [UInt8]] {
    /// The number in a row of the controller; nil where the row is missing or unreadable.
    func number(_ name: ControllerRows.Name) -> UInt64? {
        self[ReplayFormat.Key.controller(name.rawValue)].flatMap { fields in
            try? ControllerRows.number(decoding: fields.span)
        }
    }
}
