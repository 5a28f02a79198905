private import HoldfastBytes
internal import HoldfastLMDB
package import HoldfastPages
private import HoldfastPlatform
package import RegionFailover
package import ReplayFormat

/// A consistent, read-only snapshot of the store, which verifies the checksum of every row that it reads.
package struct StoreView: RowReader, ~Copyable {
    private let source: RowSource
    package let superblock: Superblock
    package var storeID: StoreID { superblock.store }
    /// The number of bytes after which a read should stop, if it can be split into several reads.
    package let readBytes: Int
    /// Whether the view can see every table of the store; false if it sees only the tables that this process's writer
    /// has opened.
    let knowsTables: Bool

    /// Opens a view on the pages of a store's data file.
    ///
    /// `memtable` holds the changes since that commit; if it is nil, they are replayed from the journal. `isComplete`
    /// rejects a store that is still being loaded from a dump or copied from another store. `isLocked` says that this
    /// process holds the store's lock, so that there can be no concurrent writer.
    static func open(
        _ snapshot: PageSnapshot,
        with memtable: Memtable?,
        isComplete: Bool = true,
        isLocked: Bool = false,
        readBytes: Int = readBytesMax
    ) throws(HoldfastError) -> StoreView {
        var trees: [Table: TreeRecord] = [:]
        var unknown: String?
        for (name, tree) in snapshot.tables {
            let name = String(decoding: name, as: UTF8.self)
            if let table = Table(name: name) { trees[table] = tree } else { unknown = unknown ?? name }
        }
        let stored = StoredRows.pages(PageRows(snapshot: snapshot, trees: trees))
        func open(_ memtable: Memtable) throws(HoldfastError) -> StoreView {
            try self.open(RowSource(stored, memtable), unknown, isComplete: isComplete, readBytes: readBytes)
        }
        if let memtable { return try open(memtable) }
        let view = try open(Memtable())
        guard let note = view.superblock.journal, note.id != nil else { return view }
        let directory = FileSystem.parent(of: snapshot.file.file.path)
        let hasWriter = try system { () throws(SystemError) in
            guard !isLocked else { return false }
            return try DirectoryLock.exclusiveHolder(of: directory) != nil
        }
        return try open(try JournalRecords.replay(note, in: directory, besideWriter: hasWriter).memtable)
    }

    /// Opens a view of the store in the pages of its data file, with all changes from its journal.
    package static func open(_ snapshot: PageSnapshot, isComplete: Bool) throws(HoldfastError) -> StoreView {
        try open(snapshot, with: nil, isComplete: isComplete)
    }

    /// The changes since the last checkpoint.
    var memtable: Memtable { source.memtable }

    /// The first position of the block that contains `position`; `position` itself if no block starts at or before it.
    ///
    /// A read that spans several snapshots must resume here, because blocks may have been merged in between.
    package func blockStart(of queue: UInt32, at position: UInt64) throws(HoldfastError) -> UInt64 {
        try key(upTo: Key.number(position), in: .queue(queue)).flatMap { try? Key.number(from: $0.span) } ?? position
    }

    /// Returns the greatest key of the table that is at most `key`; nil if there is none.
    func key(upTo key: [UInt8], in table: Table) throws(HoldfastError) -> [UInt8]? {
        try source.pair(upTo: key, in: table)?.key
    }

    /// Whether the values that a scan returns stay valid for the lifetime of the view.
    var keepsValues: Bool {
        if case .transaction = source.stored { true } else { false }
    }

    package static let readBytesMax = 1 << 20

    /// Opens a view of the store in the rows of `source`.
    ///
    /// `unknown`: The name of a table that does not belong to a store, if there is one.
    static func open(
        _ source: RowSource,
        _ unknown: String? = nil,
        isComplete: Bool = true,
        readBytes: Int = readBytesMax
    ) throws(HoldfastError) -> StoreView {
        try checkFormat(source, isComplete)
        if let unknown {
            throw HoldfastError(
                code: .damaged,
                message:
                    "The data file has an unknown table '\(unknown)'. The file is damaged, or another program made it."
            ).because(.pages)
        }
        let superblock = try readSuperblock(source)
        return StoreView(source: source, superblock: superblock, readBytes: readBytes, knowsTables: true)
    }

    /// Rejects a newer format before reading anything whose layout may have changed with it.
    ///
    /// The rows `format` and `incomplete` keep their key, layout and checksum in every version.
    private static func checkFormat(_ source: RowSource, _ isComplete: Bool) throws(HoldfastError) {
        guard source.has(.superblock) else {
            throw HoldfastError(
                code: .notFound,
                message: "The data file contains no store, because its creation was interrupted. \(DataFile.makeAgain)"
            )
        }
        let unfinished = try row(Key.text(Superblock.Name.incomplete.rawValue), .superblock, source)
        guard unfinished == nil || !isComplete else { throw incomplete }
        let row = try row(Key.text(Superblock.Name.format.rawValue), .superblock, source)
        guard let row else {
            throw HoldfastError(FormatError("the superblock has no row 'format'"), in: "The superblock")
        }
        let (version, incompatible, _) = try format("The superblock") { () throws(FormatError) in
            try Superblock.format(decoding: row)
        }
        guard version <= Superblock.currentVersion, incompatible & ~Superblock.knownIncompatibleFeatures == 0 else {
            throw .tooNew(version, incompatible)
        }
    }

    /// The error for a store whose load or copy was interrupted.
    package static var incomplete: HoldfastError {
        HoldfastError(
            code: .incomplete,
            message:
                "This store is incomplete, because a load or a copy into it did not finish. If no process is writing "
                + "to it now, load or copy again into a new directory."
        )
    }

    fileprivate static func readSuperblock(_ source: RowSource) throws(HoldfastError) -> Superblock {
        var rows: [Superblock.Name: [UInt8]] = [:]
        for name in Superblock.Name.allCases where name != .comparison {
            // A local store, whose mode is 0, has none of a replica's rows.
            if name.isOfReplica, rows[.mode]?.first == 0 { continue }
            rows[name] = try row(Key.text(name.rawValue), .superblock, source)
        }
        var superblock = try format("The superblock") { () throws(FormatError) in
            try Superblock { (name) throws(FormatError) in rows[name] }
        }
        // Other stores cannot have this row, and are spared the lookup.
        if superblock.hasWAL { superblock.comparison = try row(ComparisonReport.key, .superblock, source) }
        return superblock
    }

    private static func row(
        _ key: [UInt8],
        _ table: Table,
        _ source: RowSource
    ) throws(HoldfastError) -> [UInt8]? {
        guard let value = try source.value(of: key, in: table) else {
            try source.verifyAbsence(of: key, in: table)
            return nil
        }
        return try table.fields(of: value.span, key: key)
    }

    /// The verified fields of a row; nil if the row does not exist.
    package func row(_ key: [UInt8], in table: Table) throws(HoldfastError) -> [UInt8]? {
        try Self.row(key, table, source)
    }

    /// The verified fields of a row of the table `controller`; nil if the row does not exist.
    package func controllerRow(_ key: [UInt8]) throws(HoldfastError) -> [UInt8]? { try row(key, in: .controller) }

    /// Whether this is a replica's store whose log has not configured a deployment yet.
    package func hasNoDeployment() throws(HoldfastError) -> Bool {
        guard superblock.mode != .local else { return false }
        let (rows, regions) = (try machineRows(), try regionRows())
        return rows.isEmpty && regions.isEmpty
    }

    /// The verified fields of every row of the table `controller`, by key.
    package func controllerRows() throws(HoldfastError) -> [[UInt8]: [UInt8]] { try rows(of: .controller) }

    /// A region's row; nil when it is not part of the deployment.
    package func regionRow(_ region: RegionID) throws(HoldfastError) -> RegionRow? {
        guard let fields = try row(Key.region(region), in: .regions) else {
            try verifyNotConfigured(region)
            return nil
        }
        return try format("The row of region '\(region)'") { () throws(FormatError) in
            try RegionRow(decoding: fields.span)
        }
    }

    /// Returns the limits on the entries and bytes of all queues together; unlimited if none are stored.
    package func totalLimits() throws(HoldfastError) -> TotalLimits {
        guard let fields = try controllerRow(Key.controller(ControllerRows.Name.limits.rawValue)) else {
            return .unlimited
        }
        return try format("The total limits") { () throws(FormatError) in try TotalLimits(decoding: fields.span) }
    }

    /// Returns the replay settings of a region's queue, or the defaults if none are stored.
    package func replaySettings(_ region: RegionID) throws(HoldfastError) -> ReplaySettings {
        try ReplaySettings(row: try controllerRow(Key.replaySettings(region)), of: region)
    }

    /// Every region's row, in the order of the names' bytes.
    package func regionRows() throws(HoldfastError) -> [(RegionID, RegionRow)] {
        var rows: [(RegionID, RegionRow)] = []
        try scan(.regions) { (key, value) throws(HoldfastError) in
            let row = try format("A row of 'regions'") { () throws(FormatError) in
                try RegionRow.read(key, value)
            }
            rows.append(row)
            return true
        }
        try verifyRegions(rows.map(\.0))
        return rows
    }

    /// Returns the number that the next failover event will get; nil if the row with this counter does not exist.
    func nextEvent() throws(HoldfastError) -> UInt64? {
        guard let fields = try controllerRow(Key.controller(ControllerRows.Name.events.rawValue)) else { return nil }
        return try format("The event number") { () throws(FormatError) in
            try ControllerRows.number(decoding: fields.span)
        }
    }

    /// Returns the number that the next failover event will get, and the number of events in the history.
    package func historyState() throws(HoldfastError) -> (next: UInt64, count: UInt64) {
        guard let next = try nextEvent() else { return (1, 0) }
        // LMDB's own row count has no checksum, so derive the number of events from the number of the oldest one.
        var first = next
        try scanKeys(.history) { (key) throws(HoldfastError) in
            first = try format("A key of 'history'") { () throws(FormatError) in try Key.number(from: key.span) }
            return false
        }
        return (next, first < next ? min(next - first, UInt64(FailoverConfiguration.historyCapacityMax) + 1) : 0)
    }

    /// Returns the latest changes of the primary, of region states and of the configuration, which the store retains
    /// after the event history has evicted them.
    ///
    /// A damaged row is skipped, because the store can be opened without these changes and 'holdfast check' reports the
    /// damage.
    package func retainedChanges() -> RetainedChanges {
        var kept = RetainedChanges()
        try? scan(.superblock) { (key, value) throws(HoldfastError) in
            if !RequeueLog.has(key: key), let fields = try? Row.open(value, key: key, in: .superblock) {
                _ = try? kept.merge(row: key, fields.span)
            }
            return key.precedes(RequeueLog.traceKey)
        }
        return kept
    }

    /// Returns the numbered events of the history, oldest first, preceded by the older ones that `retainedChanges()`
    /// still has.
    package func longHistory() throws(HoldfastError) -> [(number: UInt64, event: FailoverEvent)] {
        let last = try history()
        let first = last.first?.number ?? .max
        return retainedChanges().changes.filter { $0.number < first }.map { ($0.number, $0.event) } + last
    }

    /// The last events with their numbers, oldest first, as many as the configuration keeps.
    package func history() throws(HoldfastError) -> [(number: UInt64, event: FailoverEvent)] {
        try verifyHistory()
        var events: [(UInt64, FailoverEvent)] = []
        try scan(.history) { (key, value) throws(HoldfastError) in
            let event = try format("A row of 'history'") { () throws(FormatError) in
                try EventRow.read(key, value)
            }
            events.append(event)
            return true
        }
        return events
    }

    /// The number of pairs in a table, based on LMDB's own count, which has no checksum.
    package func count(_ table: Table) throws(HoldfastError) -> Int { try source.count(table) }

    /// The tables that exist, by name.
    package var tables: [Table] { source.tables.sorted { $0.name < $1.name } }

    /// Whether a table exists.
    package func has(_ table: Table) -> Bool { source.has(table) }

    /// Calls `body` with each pair from `start` on, in the order of the keys, until it returns false.
    package func scan(
        _ table: Table,
        from start: [UInt8],
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        try source.scan(table, from: start, body)
    }

    /// Calls `body` with each pair from `start` on, until it returns false; without `readsValues`, the values may be
    /// empty.
    func scan(
        _ table: Table,
        from start: [UInt8],
        readsValues: Bool,
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        try source.scan(table, from: start, readsValues: readsValues, body)
    }

    /// Calls `body` with each key from `start` on, in order, until it returns false; large values are not read.
    package func scanKeys(
        _ table: Table,
        from start: [UInt8] = [],
        _ body: (_ key: [UInt8]) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        try source.scan(table, from: start, readsValues: false) { (key, _) throws(HoldfastError) in try body(key) }
    }

    /// The number of the newest transaction that this snapshot contains; 0 if the store has no journal.
    ///
    /// It is the last one in the memtable, or the last checkpointed one if the memtable is empty.
    package var lastTransaction: UInt64 { source.memtable.transaction ?? superblock.journal?.transaction ?? 0 }

    /// The free space in the data file, and the last transaction of the store.
    package struct Space: Sendable, Hashable {
        /// The number of the last transaction that changed the store.
        package var lastTransaction: UInt64
        /// The total size in bytes of the free pages in the data file.
        package var freeBytes: UInt64

        package init(lastTransaction: UInt64, freeBytes: UInt64) {
            (self.lastTransaction, self.freeBytes) = (lastTransaction, freeBytes)
        }
    }

    /// The sizes of the data file's live and free pages; only for a store that this process has open.
    func pageBytes() throws(HoldfastError) -> (live: UInt64, free: UInt64) {
        guard case .transaction(let rows) = source.stored else { preconditionFailure("the store is not open here") }
        return try rows.pageBytes()
    }

    /// Counts the free pages, which reads the whole free list.
    package func space() throws(HoldfastError) -> Space {
        var space = try source.stored.space()
        space.lastTransaction = max(lastTransaction, space.lastTransaction)
        return space
    }

    /// Declares that a block is read only once, so that a scan of a whole queue does not make the file resident.
    func noteStreamed(_ block: borrowing StoredBlock) {
        guard case .transaction(let rows) = source.stored else { return }
        // The kernel also maps the neighbours of each page, so small blocks cost far more than their size.
        rows.noteStreamed(bytes: max(Int(block.storedBytes), 4 << 10))
    }
}

extension StoreView {
    /// Opens a view of a store that this process has open for writing, and whose format it has checked.
    ///
    /// `known`: The superblock that the writer has published together with these rows; nil if it must be decoded.
    init(ofOpenStore source: RowSource, _ known: Superblock?) throws(HoldfastError) {
        let superblock = if let known { known } else { try Self.readSuperblock(source) }
        assert(Self.agrees(superblock, with: source), "the published superblock differs from its rows: \(superblock)")
        self.init(source: source, superblock: superblock, readBytes: Self.readBytesMax, knowsTables: false)
    }

    /// Compares all but the journal's row; see ``StoreCatalog/superblock``.
    private static func agrees(_ published: Superblock, with source: RowSource) -> Bool {
        guard var stored = try? readSuperblock(source) else { return true }
        stored.journal = published.journal
        return stored == published
    }
}

extension ReplaySettings {
    /// Decodes a region's settings; a region without that row has the defaults.
    init(row fields: [UInt8]?, of region: RegionID) throws(HoldfastError) {
        self = try format("The replay settings of region '\(region)'") { () throws(FormatError) in
            guard let fields else { return .standard }
            return try ReplaySettings(decoding: fields.span)
        }
    }
}
