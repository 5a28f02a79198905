private import HoldfastBytes
internal import HoldfastPages
internal import ReplayFormat

/// A merged view of the data file and the memtable that overlays it.
///
/// All reads that combine the two go through this type.
struct RowSource {
    let stored: StoredRows
    let memtable: Memtable

    init(_ stored: StoredRows, _ memtable: Memtable = Memtable()) {
        self.stored = stored
        self.memtable = memtable
    }

    /// The tables that exist.
    var tables: [Table] {
        memtable.isEmpty ? stored.tables : Array(Set(stored.tables).union(memtable.tables.map(\.table)))
    }

    func has(_ table: Table) -> Bool { memtable[table] != nil || stored.has(table) }

    /// A copy of the value of `key`; nil if the key or the table does not exist.
    func value(of key: [UInt8], in table: Table) throws(HoldfastError) -> [UInt8]? {
        if let pair = memtable[table]?.pair(key) { return pair.value }
        return try stored.value(of: key, in: table)
    }

    /// Throws if `key` appears to be missing only because the key of its row was corrupted.
    ///
    /// A row's checksum covers its key. A neighbouring row is therefore the wanted one if its checksum fails with its
    /// stored key but matches with `key`. A neighbour with a wrong checksum is also suspect if the two keys differ only
    /// by one trailing byte, because a flipped bit can change the length of a key.
    ///
    /// - Throws: `damaged`.
    func verifyAbsence(of key: [UInt8], in table: Table) throws(HoldfastError) {
        // If the key was changed or deleted since the last checkpoint, the data file does not matter.
        guard memtable[table]?.pair(key) == nil else { return }
        for pair in try stored.neighbours(of: key, in: table) where table.hasRows {
            guard (try? Row.open(pair.value.span, key: pair.key, in: table)) == nil else { continue }
            let isLonger = pair.key.count == key.count + 1 && pair.key.starts(with: key)
            let isShorter = pair.key.count + 1 == key.count && key.starts(with: pair.key)
            if isLonger || isShorter || (try? Row.open(pair.value.span, key: key, in: table)) != nil {
                let error = FormatError("a row's key is not the one that was written")
                throw HoldfastError(error, in: "A row of '\(table.name)'")
            }
        }
    }

    /// Returns the pair with the greatest key that is at most `key`; nil if there is none.
    func pair(upTo key: [UInt8], in table: Table) throws(HoldfastError) -> (key: [UInt8], value: [UInt8])? {
        let changes = memtable[table]
        if let pair = changes?.appended.last(upTo: key), let value = pair.value { return (pair.key, value) }
        var found: (key: [UInt8], value: [UInt8])?
        if changes?.isCleared != true {
            found = try stored.neighbours(of: key, in: table).first { !key.precedes($0.key) }
            while let pair = found, changes?.pair(pair.key) != nil {
                found = try stored.neighbours(of: pair.key, in: table).first {
                    $0.key.precedes(pair.key)
                }
            }
        }
        guard let changed = changes?.rows.last(upTo: key), let value = changed.value else { return found }
        if let found, changed.key.precedes(found.key) { return found }
        return (changed.key, value)
    }

    /// Calls `body` with each pair from `start` on, in the order of the keys, until it returns false.
    ///
    /// `readsValues`: Whether `body` needs the values. If not, it may get empty ones, and large values are not read.
    func scan(
        _ table: Table,
        from start: [UInt8],
        readsValues: Bool = true,
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        guard let changes = memtable[table] else {
            return try stored.scan(table, from: start, readsValues: readsValues, body)
        }
        var merge = Merge(changes.rows, from: start)
        if !changes.isCleared {
            // `changes.front` lists the keys that were deleted from the front of the data file's table. If they all
            // precede `start`, scan from `start`; otherwise scan from the first pair after them.
            let isFurther = changes.deletedFromFront.last.map { $0.precedes(start) } ?? true
            let (start, front) = isFurther ? (start, []) : ([], changes.deletedFromFront)
            try stored.scan(table, from: start, behind: front, readsValues: readsValues) {
                (key, value) throws(HoldfastError) in
                try merge.merge(key: key, value: value, body)
            }
        }
        try merge.finish(body)
        try merge.emit(changes.appended, from: start, body)
    }

    /// Returns the number of pairs in a table: the count that the data file records, adjusted for the memtable's
    /// changes.
    func count(_ table: Table) throws(HoldfastError) -> Int {
        guard let changes = memtable[table] else { return try stored.count(table) }
        var count = changes.isCleared ? 0 : try stored.count(table)
        count -= changes.deletedFromFront.count
        for _ in changes.appended { count += 1 }
        for pair in changes.rows {
            let isStored = !changes.isCleared && !pair.isNew && !changes.isDeletedFromFront(pair.key)
            if isStored, try stored.value(of: pair.key, in: table) != nil { count -= 1 }
            if pair.value != nil { count += 1 }
        }
        return count
    }
}

/// Merges the pairs of the data file with the memtable's changes, in the order of their keys.
private struct Merge {
    typealias Body = (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool

    private let rows: SortedRows
    private var place: SortedRows.Location
    /// Whether the scan continues; false once the caller's `body` has returned false.
    private var shouldContinue = true

    init(_ rows: SortedRows, from start: [UInt8]) {
        self.rows = rows
        place = rows.lowerBound(of: start)
    }

    /// Passes to `body` the memtable's pairs that sort before the data file's pair with `key`, and then that pair,
    /// unless the memtable replaces or deletes it.
    mutating func merge(key: [UInt8], value: Span<UInt8>, _ body: Body) throws(HoldfastError) -> Bool {
        while shouldContinue, let pair = rows[place], pair.key.precedes(key) { try emit(pair, body) }
        guard shouldContinue else { return false }
        if let pair = rows[place], pair.key == key {
            try emit(pair, body)
        } else {
            shouldContinue = try body(key, value)
        }
        return shouldContinue
    }

    /// Passes to `body` the memtable's remaining pairs, which sort after every pair of the data file.
    mutating func finish(_ body: Body) throws(HoldfastError) {
        while shouldContinue, let pair = rows[place] { try emit(pair, body) }
    }

    /// Passes to `body` the pairs that the memtable has appended at the end of the table, from `start` on.
    mutating func emit(_ added: SortedRows, from start: [UInt8], _ body: Body) throws(HoldfastError) {
        var place = added.lowerBound(of: start)
        while shouldContinue, let pair = added[place], let value = pair.value {
            shouldContinue = try body(pair.key, value.span)
            place = added.next(place)
        }
    }

    private mutating func emit(_ pair: SortedRows.Pair, _ body: Body) throws(HoldfastError) {
        place = rows.next(place)
        if let value = pair.value { shouldContinue = try body(pair.key, value.span) }
    }
}

/// The rows beneath the memtable, read through an LMDB transaction, directly from the data file's pages, or from an
/// excerpt of a remote store.
enum StoredRows {
    case transaction(TransactionRows)
    case pages(PageRows)
    case excerpt(ExcerptRows)

    /// The tables that exist.
    var tables: [Table] {
        switch self {
        case .transaction(let rows): Array(rows.databases.keys)
        case .pages(let rows): Array(rows.trees.keys)
        case .excerpt(let rows): Array(rows.excerpt.counts.keys)
        }
    }

    func has(_ table: Table) -> Bool {
        switch self {
        case .transaction(let rows): rows.databases[table] != nil
        case .pages(let rows): rows.trees[table] != nil
        case .excerpt(let rows): rows.excerpt.counts[table] != nil
        }
    }

    /// A copy of the value of `key`; nil if the key or the table does not exist.
    func value(of key: [UInt8], in table: Table) throws(HoldfastError) -> [UInt8]? {
        switch self {
        case .transaction(let rows): try rows.value(of: key, in: table)
        case .pages(let rows): try rows.value(of: key, in: table)
        case .excerpt(let rows): try rows.value(of: key, in: table)
        }
    }

    /// The first pair at or after `key`, and the last pair before it, if they exist.
    func neighbours(of key: [UInt8], in table: Table) throws(HoldfastError) -> [(key: [UInt8], value: [UInt8])] {
        switch self {
        case .transaction(let rows): try rows.neighbours(of: key, in: table)
        case .pages(let rows): try rows.neighbours(of: key, in: table)
        case .excerpt(let rows): try rows.neighbours(of: key, in: table)
        }
    }

    /// Calls `body` with each pair from `start` on, in the order of the keys, until it returns false.
    ///
    /// `front`: The keys of the table's first pairs, which are to be skipped. If it is not empty, `start` is ignored.
    /// `readsValues`: Whether `body` needs the values. If not, it may get empty ones, and large values are not read.
    func scan(
        _ table: Table,
        from start: [UInt8],
        behind front: [[UInt8]] = [],
        readsValues: Bool = true,
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        switch self {
        case .transaction(let rows): try rows.scan(table, from: start, behind: front, body)
        case .pages(let rows): try rows.scan(table, from: start, behind: front, readsValues: readsValues, body)
        // An excerpt already has the memtable's changes merged in, so there are no deleted pairs to skip and `front` is
        // empty.
        case .excerpt(let rows): try rows.scan(table, from: start, readsValues: readsValues, body)
        }
    }

    /// Returns the recorded number of pairs in a table, without counting them.
    func count(_ table: Table) throws(HoldfastError) -> Int {
        switch self {
        case .transaction(let rows): try rows.count(table)
        case .pages(let rows): Int(clamping: rows.trees[table]?.entries ?? 0)
        case .excerpt(let rows): rows.excerpt.counts[table] ?? 0
        }
    }

    /// Returns the free space in the data file and the number of its last transaction; this reads the whole free list.
    func space() throws(HoldfastError) -> StoreView.Space {
        switch self {
        case .transaction(let rows): try rows.space()
        case .pages(let rows): try rows.space()
        case .excerpt(let rows): try rows.space()
        }
    }
}

extension Table {
    /// Verifies the checksum of a stored row of this table, and returns the row's encoded fields.
    ///
    /// - Throws: `damaged` if its checksum is wrong.
    func fields(of value: Span<UInt8>, key: [UInt8]) throws(HoldfastError) -> [UInt8] {
        try format("A row of '\(name)'") { () throws(FormatError) in try Row.open(value, key: key, in: self) }
    }
}

/// The rows of a data file, read from its pages without LMDB.
struct PageRows {
    let snapshot: PageSnapshot
    let trees: [Table: TreeRecord]

    func value(of key: [UInt8], in table: Table) throws(HoldfastError) -> [UInt8]? {
        guard let tree = trees[table] else { return nil }
        return try read(table) { () throws(PageError) in try snapshot.value(of: key, in: tree) }
    }

    func scan(
        _ table: Table,
        from start: [UInt8],
        behind front: [[UInt8]],
        readsValues: Bool,
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        guard let tree = trees[table] else { return }
        var cursor = try read(table) { () throws(PageError) in
            try front.isEmpty ? snapshot.cursor(tree, from: start) : snapshot.cursor(tree, behind: front)
        }
        while try read(table, { () throws(PageError) in try cursor.next() }) {
            let value = readsValues ? try read(table) { () throws(PageError) in try cursor.value() } : []
            guard try body(cursor.key, value.span) else { return }
        }
    }

    func neighbours(of key: [UInt8], in table: Table) throws(HoldfastError) -> [(key: [UInt8], value: [UInt8])] {
        guard let tree = trees[table] else { return [] }
        return try read(table) { () throws(PageError) in try snapshot.neighbours(of: key, in: tree) }
    }

    /// Reads pages of a table, and adds the table's name to an error.
    private func read<Result>(
        _ table: Table,
        _ body: () throws(PageError) -> Result
    ) throws(HoldfastError) -> Result {
        do throws(PageError) {
            return try body()
        } catch {
            var named = error
            if error.system == nil { named.what += ", in the table '\(table.name)'" }
            throw HoldfastError(named)
        }
    }

    func space() throws(HoldfastError) -> StoreView.Space {
        let free = try pages { () throws(PageError) in try snapshot.freePages() }
        let bytes = UInt64(free.count) * UInt64(snapshot.file.pageSize)
        return StoreView.Space(lastTransaction: snapshot.meta.transaction, freeBytes: bytes)
    }
}
