/// LMDB's record of one database (`MDB_db`): the root of its B-tree, and counts that only a full walk verifies.
package struct TreeRecord: Sendable, Hashable {
    /// The root page; ``none`` for an empty tree.
    package var root: UInt64
    /// The number of levels from the root to the leaves; 0 for an empty tree.
    package var depth: Int
    /// LMDB's flags of the database; 0 for every table of a store.
    package var flags: UInt16 = 0
    package var branchPages: UInt64 = 0
    package var leafPages: UInt64 = 0
    package var overflowPages: UInt64 = 0
    package var entries: UInt64 = 0

    /// The sentinel page number that LMDB stores as the root of an empty tree.
    package static var none: UInt64 { .max }
    /// The size of a record in bytes.
    package static var size: Int { 48 }

    package var isEmpty: Bool { root == Self.none }

    /// Whether the tree has no root but non-zero counts, which means that a torn write mixed two versions of the
    /// record.
    ///
    /// LMDB would give such a tree a wrong depth on the next insert.
    var isTornEmpty: Bool { isEmpty && (depth, branchPages, leafPages, overflowPages, entries) != (0, 0, 0, 0, 0) }
}

extension TreeRecord {
    /// Decodes a record from the 48 bytes at `offset`; the caller must have checked that `bytes` is long enough.
    init(_ bytes: Span<UInt8>, at offset: Int) {
        flags = bytes.little16(at: offset + 4)
        depth = Int(bytes.little16(at: offset + 6))
        branchPages = bytes.little64(at: offset + 8)
        leafPages = bytes.little64(at: offset + 16)
        overflowPages = bytes.little64(at: offset + 24)
        entries = bytes.little64(at: offset + 32)
        root = bytes.little64(at: offset + 40)
    }
}

/// One of LMDB's two meta pages, which records the state of the file after a commit.
///
/// The layout is that of LMDB 0.9: a page header of 16 bytes, then the magic number, version, map address and map size,
/// two tree records of 48 bytes (the free list and the list of tables), the last page and the transaction number. The
/// first word of the first record holds the page size.
package struct Meta: Sendable, Hashable {
    /// The number of the meta page: 0 or 1.
    package var slot: Int
    package var pageSize: Int
    package var free: TreeRecord
    package var main: TreeRecord
    /// The highest page number that LMDB has allocated in the file, as of this commit.
    package var lastPage: UInt64
    /// The number of the transaction that wrote this meta page.
    package var transaction: UInt64

    /// The number of bytes that are read from a meta page.
    static let size = 152
    private static let magic: UInt32 = 0xBEEF_C0DE
    private static let version: UInt32 = 1
}

extension Meta {
    /// Decodes a meta page; throws if it is damaged.
    init(_ bytes: Span<UInt8>, slot: Int) throws(PageError) {
        func refuse(_ what: String) -> PageError { PageError("the meta page \(what)", page: UInt64(slot)) }
        guard bytes.count >= Self.size else { throw refuse("is truncated") }
        guard bytes.little64(at: 0) == UInt64(slot), bytes.little16(at: 10) & PageKind.meta.rawValue != 0 else {
            // The page header of LMDB 1.0 is 8 bytes longer.
            let isNewer = bytes.little32(at: 24) == Self.magic
            throw refuse(isNewer ? "has the format of LMDB 1.0, which Holdfast cannot read" : "is not a meta page")
        }
        guard bytes.little32(at: 16) == Self.magic else { throw refuse("does not have LMDB's magic number") }
        guard bytes.little32(at: 20) == Self.version else {
            throw refuse("has LMDB's data format \(bytes.little32(at: 20)), not \(Self.version)")
        }
        let size = Int(bytes.little32(at: 40))
        guard size >= 512, size <= 65_536, size & (size - 1) == 0 else {
            throw refuse(
                "has an invalid page size of \(size) bytes"
            )
        }
        self.slot = slot
        pageSize = size
        free = TreeRecord(bytes, at: 40)
        main = TreeRecord(bytes, at: 88)
        lastPage = bytes.little64(at: 136)
        transaction = bytes.little64(at: 144)
        guard lastPage >= 1, lastPage < 1 << 47 else { throw refuse("has the invalid last page \(lastPage)") }
        // Transactions alternate between the meta pages: even numbers use page 0, odd numbers page 1.
        guard transaction & 1 == UInt64(slot) || transaction == 0 else {
            throw refuse("has transaction \(transaction), which belongs to the other meta page")
        }
    }

    /// Throws if the root page of the free list or of the list of tables is outside the file.
    ///
    /// Call this only for the newest meta page. If writing a meta page fails, LMDB restores its transaction and last
    /// page, but leaves the roots of the failed commit in it.
    package func checkRoots() throws(PageError) {
        guard [free, main].allSatisfy({ $0.isEmpty || ($0.root >= 2 && $0.root <= lastPage) }) else {
            throw PageError("the meta page refers to a root outside the file", page: UInt64(slot))
        }
    }
}
