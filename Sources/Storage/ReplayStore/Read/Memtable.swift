private import HoldfastBytes
internal import ReplayFormat

/// The in-memory table of all changes since the last checkpoint, which overlays the data file.
///
/// As in an LSM tree, transactions write to the memtable rather than to the B-tree, and rely on the journal, or on the
/// replicated log, for durability. A read consults the memtable first, where a value or a tombstone shadows the data
/// file's row with the same key; ``RowSource`` does the merging. A checkpoint flushes the whole memtable. A block that
/// is appended and acknowledged between two checkpoints never reaches the data file.
///
/// A memtable is valid only on top of one particular commit of the data file. Together they are the state of the store
/// after some complete transaction.
///
/// This is a copy-on-write value, so a reader or a background checkpoint takes an immutable snapshot simply by copying
/// it. A later change duplicates only a small part of one table.
struct Memtable: Sendable {
    /// The changes to one table since the last checkpoint.
    struct Changes: Sendable {
        /// Whether all pairs that the data file has in this table were deleted.
        fileprivate(set) var isCleared = false
        /// The keys that were deleted from the front of the data file's table, in order.
        fileprivate(set) var deletedFromFront: [[UInt8]] = []
        /// Inserted and updated pairs, and tombstones for deleted pairs of the data file.
        fileprivate(set) var rows = SortedRows()
        /// The pairs that were appended at the end of the table, such as new blocks of a queue.
        ///
        /// A scan returns them after all other pairs, even if the data file has a damaged key that is greater.
        fileprivate(set) var appended = SortedRows()
        /// Whether `rows` shadows a pair of the data file.
        fileprivate var hasReplaced = false

        fileprivate var size: Int { rows.size + appended.size + 64 * deletedFromFront.count }

        /// Returns the value or tombstone for `key`; nil if the memtable has neither, so that the data file must be
        /// read.
        func pair(_ key: [UInt8]) -> SortedRows.Pair? {
            if let pair = rows[key] ?? appended[key] { return pair }
            return isCleared || isDeletedFromFront(key) ? SortedRows.Pair(key: key, value: nil) : nil
        }

        /// Whether `key` is one of the keys that were deleted from the front of the data file's table.
        func isDeletedFromFront(_ key: [UInt8]) -> Bool {
            let index = deletedFromFront.partitionPoint { !$0.precedes(key) }
            return index < deletedFromFront.count && deletedFromFront[index] == key
        }

        /// Stores a pair in `appended` if it replaces an appended pair or is a new pair that sorts after the first one,
        /// and otherwise in `rows`.
        ///
        /// A scan returns `appended` last, so the pieces of an appended block that was split must stay there to remain
        /// in order.
        fileprivate mutating func put(_ pair: SortedRows.Pair) {
            guard let first = appended.first, pair.isNew ? first.key.precedes(pair.key) : appended[pair.key] != nil
            else {
                return set(pair)
            }
            appended.set(pair)
        }

        private mutating func set(_ pair: SortedRows.Pair) {
            hasReplaced = hasReplaced || !pair.isNew
            rows.set(pair)
        }

        fileprivate mutating func delete(_ key: [UInt8]) {
            if appended.remove(key) || rows.removeIfNotInDataFile(key) { return }
            if isCleared { _ = rows.remove(key) } else { set(SortedRows.Pair(key: key, value: nil)) }
        }
    }

    /// The changed tables, which are so few that a linear search is faster than hashing.
    private(set) var tables: [(table: Table, changes: Changes)] = []
    /// The number of the last transaction whose changes the memtable contains; nil if there is none.
    var transaction: UInt64?
    /// Whether the journal from which this memtable was replayed ended in a partly written record.
    var isUnfinished = false

    init() {}

    /// Whether nothing has changed.
    var isEmpty: Bool { tables.isEmpty }

    /// The changes of a table; nil if there are none.
    subscript(table: Table) -> Changes? { index(of: table).map { tables[$0].changes } }

    private func index(of table: Table) -> Int? { tables.indices.first { tables[$0].table == table } }

    /// Returns the index of `table` in `tables`, first adding an empty set of changes for it if necessary.
    private mutating func indexOrInsert(_ table: Table) -> Int {
        if let index = index(of: table) { return index }
        tables.append((table, Changes()))
        return tables.count - 1
    }

    /// Applies one row change, such as a put or a delete from a journal record, to the memtable.
    mutating func apply(_ change: RowChange) {
        let (key, table) = (change.key, change.table)
        switch change.kind {
        case .put: put(change.value, key: key, in: table)
        case .add: put(change.value, key: key, in: table, isNew: true)
        case .append: append(change.value, key: key, to: table)
        case .delete: delete(key, in: table)
        case .deleteFirst: deleteFirst(expecting: key, in: table)
        case .make: createTable(table)
        case .clear: clear(table)
        }
    }

    /// The approximate size of the changes in memory, in bytes.
    var size: Int { tables.indices.reduce(0) { $0 + tables[$1].changes.size } }

    /// Inserts or replaces the value of `key` in `table`.
    ///
    /// `isNew`: Whether the data file has no pair with this key.
    mutating func put(_ value: [UInt8], key: [UInt8], in table: Table, isNew: Bool = false) {
        tables[indexOrInsert(table)].changes.put(SortedRows.Pair(key: key, value: value, isNew: isNew))
    }

    /// Replaces the value of a key that was put since the last checkpoint; returns false if the memtable has no such
    /// value.
    mutating func replace(_ value: [UInt8], key: [UInt8], in table: Table) -> Bool {
        guard let index = index(of: table) else { return false }
        return tables[index].changes.rows.replace(value, of: key)
    }

    /// Adds a new pair at the end of `table`, so that scans return it after the pairs of the data file.
    mutating func append(_ value: [UInt8], key: [UInt8], to table: Table) {
        tables[indexOrInsert(table)].changes.appended.set(SortedRows.Pair(key: key, value: value, isNew: true))
    }

    /// Deletes a run of adjacent appended pairs, which is equivalent to deleting them one by one.
    mutating func deleteAppended(_ keys: [[UInt8]], in table: Table) {
        tables[indexOrInsert(table)].changes.appended.remove(keys)
    }

    /// Deletes a pair, if it exists.
    mutating func delete(_ key: [UInt8], in table: Table) { tables[indexOrInsert(table)].changes.delete(key) }

    /// Deletes the first pair of a table.
    ///
    /// Such deletions are recorded in the list `deletedFromFront` instead of as tombstones, so that a scan can skip all
    /// of them at once.
    mutating func deleteFirst(expecting key: [UInt8], in table: Table) {
        guard deletesInPhysicalOrder(key, in: table) else { return delete(key, in: table) }
        tables[indexOrInsert(table)].changes.deletedFromFront.append(key)
    }

    /// Whether ``deleteFirst(expecting:in:)`` would record the deletion in `deletedFromFront`, which removes the data file's
    /// first pair by its position; otherwise it deletes by key.
    func deletesInPhysicalOrder(_ key: [UInt8], in table: Table) -> Bool {
        guard let changes = self[table] else { return true }
        return !changes.isCleared && !changes.hasReplaced && changes.rows[key] == nil && changes.appended[key] == nil
    }

    /// Creates a table without pairs.
    mutating func createTable(_ table: Table) { _ = indexOrInsert(table) }

    /// Deletes every pair of a table, but not the table itself.
    mutating func clear(_ table: Table) { tables[indexOrInsert(table)].changes = Changes(isCleared: true) }
}

/// A sorted map from keys to values or tombstones.
///
/// The pairs are stored in chunks of at most 32, so that an insertion, or a copy-on-write after a snapshot, moves or
/// copies the pairs of only one chunk.
struct SortedRows: Sendable {
    struct Pair: Sendable {
        let key: [UInt8]
        /// The value; nil for a tombstone.
        var value: [UInt8]?
        /// Whether the data file has no pair with this key, in which case deleting the pair needs no tombstone.
        var isNew = false

        /// The approximate size of the pair in memory, in bytes.
        fileprivate var size: Int { 96 + key.count + (value?.count ?? 0) }
    }

    /// The location of a pair, as a chunk and an index within it, or the location after the last pair.
    struct Location: Sendable {
        fileprivate var piece: Int
        fileprivate var index: Int
    }

    private static let pieceMax = 32
    /// The pairs in key order, divided into chunks, none of which is empty.
    private var chunks: [[Pair]] = []
    /// The approximate size of all pairs in memory, in bytes.
    private(set) var size = 0

    var isEmpty: Bool { chunks.isEmpty }

    var first: Pair? { chunks.first?.first }

    subscript(_ place: Location) -> Pair? {
        place.piece < chunks.count ? chunks[place.piece][place.index] : nil
    }

    /// The pair of a key; nil if there is none.
    subscript(_ key: [UInt8]) -> Pair? {
        guard let pair = self[lowerBound(of: key)], pair.key == key else { return nil }
        return pair
    }

    /// Returns the location of the first pair whose key is `key` or greater.
    func lowerBound(of key: [UInt8]) -> Location {
        // Search over the indices instead of the elements, because passing a pair to the closure would copy it.
        let piece = chunks.indices.partitionPoint { !chunks[$0][chunks[$0].count - 1].key.precedes(key) }
        guard piece < chunks.count else { return Location(piece: piece, index: 0) }
        // The last pair of this chunk is known to be at or after `key`, so search only the pairs before it.
        let others = 0..<(chunks[piece].count - 1)
        return Location(piece: piece, index: others.partitionPoint { !chunks[piece][$0].key.precedes(key) })
    }

    /// Returns the location of the pair that follows the one at `place`.
    func next(_ place: Location) -> Location {
        place.index + 1 < chunks[place.piece].count
            ? Location(piece: place.piece, index: place.index + 1) : Location(piece: place.piece + 1, index: 0)
    }

    /// Returns the last pair, other than a tombstone, whose key is `key` or less.
    func last(upTo key: [UInt8]) -> Pair? {
        var place = lowerBound(of: key)
        if let pair = self[place], pair.key == key, pair.value != nil { return pair }
        while place.piece > 0 || place.index > 0 {
            if place.index > 0 {
                place.index -= 1
            } else {
                place.piece -= 1
                place.index = chunks[place.piece].count - 1
            }
            if let pair = self[place], pair.value != nil { return pair }
        }
        return nil
    }

    /// Replaces the value of `key`; returns false and changes nothing if the key is absent or has a tombstone.
    mutating func replace(_ value: [UInt8], of key: [UInt8]) -> Bool {
        let place = lowerBound(of: key)
        guard place.piece < chunks.count, chunks[place.piece][place.index].key == key,
            let sizeBefore = chunks[place.piece][place.index].value?.count
        else { return false }
        size += value.count - sizeBefore
        chunks[place.piece][place.index].value = value
        return true
    }

    mutating func set(_ pair: Pair) {
        let last = chunks.count - 1
        guard last >= 0, !chunks[last][chunks[last].count - 1].key.precedes(pair.key) else {
            // The key is greater than all others, so append the pair. This is the usual case, because the blocks of a
            // queue are added in order.
            size += pair.size
            if last >= 0, chunks[last].count < Self.pieceMax {
                chunks[last].append(pair)
            } else {
                chunks.append([pair])
            }
            return
        }
        let place = lowerBound(of: pair.key)
        if chunks[place.piece][place.index].key == pair.key {
            size += pair.size - chunks[place.piece][place.index].size
            chunks[place.piece][place.index].value = pair.value
            return
        }
        size += pair.size
        chunks[place.piece].insert(pair, at: place.index)
        guard chunks[place.piece].count > Self.pieceMax else { return }
        let half = Array(chunks[place.piece][(Self.pieceMax / 2)...])
        chunks[place.piece].removeLast(half.count)
        chunks.insert(half, at: place.piece + 1)
    }

    /// Removes the pair of a key; false if there is none.
    mutating func remove(_ key: [UInt8]) -> Bool {
        let place = lowerBound(of: key)
        guard let pair = self[place], pair.key == key else { return false }
        size -= pair.size
        chunks[place.piece].remove(at: place.index)
        if chunks[place.piece].isEmpty { chunks.remove(at: place.piece) }
        return true
    }

    /// Removes the pairs with these keys, which must all exist and be consecutive in the map.
    mutating func remove(_ keys: [[UInt8]]) {
        var left = keys[...]
        guard let first = left.first else { return }
        var (piece, index) = (lowerBound(of: first).piece, lowerBound(of: first).index)
        while !left.isEmpty {
            precondition(piece < chunks.count, "\(left.count) pairs to remove are missing")
            let end = Swift.min(index + left.count, chunks[piece].count)
            for pair in chunks[piece][index..<end] {
                precondition(pair.key == left.popFirst(), "the pairs to remove are no neighbours")
                size -= pair.size
            }
            if index == 0, end == chunks[piece].count {
                chunks.remove(at: piece)
            } else {
                chunks[piece].removeSubrange(index..<end)
                (piece, index) = (piece + 1, 0)
            }
        }
    }

    /// Removes the pair for `key` if the data file has no such key, so that no tombstone is needed; returns whether it
    /// did.
    mutating func removeIfNotInDataFile(_ key: [UInt8]) -> Bool { self[key]?.isNew == true && remove(key) }
}

extension SortedRows: Sequence {
    func makeIterator() -> FlattenSequence<[[Pair]]>.Iterator { chunks.joined().makeIterator() }
}
