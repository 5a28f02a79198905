private import Glibc
package import HoldfastPlatform

/// Reads the data file of an LMDB environment page by page, without LMDB and without mapping it into memory.
///
/// LMDB trusts its file, and can crash on a damaged page. This reader validates what it reads, so damage only makes it
/// throw.
package final class PageFile: Sendable {
    package let file: File
    package let pageSize: Int
    /// Whether unreadable sectors are returned as zeros, so that a recovery can continue past them.
    private let isSalvaging: Bool

    /// Opens a file, and reads its page size from a meta page.
    ///
    /// `isSalvaging`: Whether unreadable sectors are returned as zeros, except in the meta pages.
    ///
    /// - Throws: ``PageError`` if neither meta page is valid, or the file cannot be read.
    package init(_ file: File, isSalvaging: Bool = false) throws(PageError) {
        self.file = file
        self.isSalvaging = isSalvaging
        do throws(PageError) {
            pageSize = try Self.meta(file, slot: 0, at: 0).pageSize
        } catch {
            if error.system != nil { throw error }
            // The first meta page is damaged, so use the second. Its offset is the unknown page size, so try each size
            // from 512 bytes to 64 KiB.
            let sizes = (9...16).map { 1 << $0 }
            let second = sizes.first { (try? Self.meta(file, slot: 1, at: Int64($0)))?.pageSize == $0 }
            guard let second else { throw error }
            pageSize = second
        }
    }

    /// Opens a file with pages of `pageSize` bytes for a recovery, without reading the meta pages.
    init(salvaging file: File, pageSize: Int) {
        self.file = file
        self.pageSize = pageSize
        isSalvaging = true
    }

    private static func meta(_ file: File, slot: Int, at offset: Int64) throws(PageError) -> Meta {
        // A commit may be writing the page at the same time, so read it until two reads are equal.
        var bytes = try read(file, Meta.size, at: offset)
        while true {
            let again = try read(file, Meta.size, at: offset)
            if again == bytes { return try Meta(again.span, slot: slot) }
            bytes = again
        }
    }

    private static func read(_ file: File, _ count: Int, at offset: Int64) throws(PageError) -> [UInt8] {
        do throws(SystemError) {
            return try file.read(atMost: count, at: offset)
        } catch {
            throw PageError(error)
        }
    }

    private func read(_ count: Int, at offset: Int64) throws(PageError) -> [UInt8] {
        do throws(PageError) {
            return try Self.read(file, count, at: offset)
        } catch {
            guard isSalvaging, error.system?.number == EIO else { throw error }
            // After an I/O error, retry sector by sector and substitute zeros for each unreadable one. Stop at the end
            // of the file.
            var bytes: [UInt8] = []
            while bytes.count < count {
                let piece = min(Self.sectorSize, count - bytes.count)
                let found = try? Self.read(file, piece, at: offset + Int64(bytes.count))
                guard found?.isEmpty != true else { break }
                bytes += found ?? [UInt8](repeating: 0, count: piece)
            }
            return bytes
        }
    }

    /// The smallest unit that a disk reads, in bytes.
    private static let sectorSize = 512

    /// Reads the meta page `slot`, which is 0 or 1.
    package func meta(_ slot: Int) throws(PageError) -> Meta {
        let meta = try Self.meta(file, slot: slot, at: Int64(slot * pageSize))
        guard meta.pageSize == pageSize else {
            throw PageError(
                "the meta page has a page size of \(meta.pageSize) bytes, but the file's is \(pageSize)",
                page: UInt64(slot)
            )
        }
        return meta
    }

    /// Returns the newer of the two meta pages, which describes the last commit.
    ///
    /// - Throws: ``PageError`` if one of the two meta pages is damaged, because the last commit is then unknown.
    package func newestMeta() throws(PageError) -> Meta {
        let first = try meta(0)
        let second = try meta(1)
        let newest = first.transaction >= second.transaction ? first : second
        try newest.checkRoots()
        return newest
    }

    /// Whether the pages of the commit in `meta` are still intact, so that everything read from them so far is valid.
    ///
    /// This holds while at most one later transaction has committed; see ``PageSnapshot``.
    package func isCurrent(_ meta: Meta) throws(PageError) -> Bool {
        let newest = try newestMeta().transaction
        return newest <= meta.transaction || newest - meta.transaction == 1
    }

    /// The current number of complete pages in the file.
    package func pages() throws(PageError) -> UInt64 {
        do throws(SystemError) {
            return UInt64(try file.size()) / UInt64(pageSize)
        } catch {
            throw PageError(error)
        }
    }

    /// Throws if the file is shorter than its meta page requires.
    ///
    /// Read the meta page first, because a writer extends the file before it writes the meta page.
    package func checkFileLength(for meta: Meta) throws(PageError) {
        let count = try pages()
        guard count > meta.lastPage else {
            throw PageError("the file has \(count) pages of \(pageSize) bytes, but should have \(meta.lastPage + 1)")
        }
    }

    /// Reads `count` pages starting at `number`; returns fewer bytes if the file ends first.
    package func bytes(of number: UInt64, count: Int = 1) throws(PageError) -> [UInt8] {
        guard number < 1 << 47 else { throw PageError("the page number is out of range", page: number) }
        return try read(count * pageSize, at: Int64(number) * Int64(pageSize))
    }

    /// Reads the header of a page: its number, its flags and, for an overflow page, the page count.
    func header(of number: UInt64) throws(PageError) -> (number: UInt64, flags: UInt16, pages: UInt32) {
        guard number < 1 << 47 else { throw PageError("the page number is out of range", page: number) }
        let bytes = try read(Page.headerSize, at: Int64(number) * Int64(pageSize))
        let span = bytes.span
        guard span.count == Page.headerSize else { throw PageError("the file ends before this page", page: number) }
        return (span.little64(at: 0), span.little16(at: 10), span.little32(at: 12))
    }

    /// Reads the number of nodes from the header of the leaf page `number`; throws for other pages.
    func nodeCount(ofLeaf number: UInt64) throws(PageError) -> UInt64 {
        let header = try header(of: number)
        guard header.number == number, header.flags == PageKind.leaf.rawValue else {
            throw PageError("its header has page number \(header.number) and flags \(header.flags)", page: number)
        }
        let (lower, upper) = (Int(header.pages & 0xFFFF), Int(header.pages >> 16))
        guard lower > Page.headerSize, lower & 1 == 0, upper & 1 == 0, lower <= upper, upper < pageSize else {
            throw PageError("its free space from \(lower) to \(upper) is outside the page", page: number)
        }
        return UInt64(lower - Page.headerSize) / 2
    }

    /// Reads and verifies a branch or leaf page.
    package func page(_ number: UInt64) throws(PageError) -> Page {
        try Page(try bytes(of: number), number: number)
    }

    /// Reads the bytes of a value of the leaf `page`, from the leaf itself or from the value's overflow pages.
    func value(_ value: Page.Value, on page: Page, lastPage: UInt64) throws(PageError) -> [UInt8] {
        switch value {
        case .inline(let range): return page.bytes(range)
        case .overflow(let first, let size): return try readOverflowValue(first, size: size, lastPage: lastPage)
        case .tree: throw PageError("a row holds a table record, not a value", page: page.number)
        }
    }

    /// Reads a value from the overflow pages that start at `number`.
    ///
    /// The first page holds the page count. It is at least what the value needs, and more if LMDB overwrote a longer
    /// value in place.
    ///
    /// `lastPage`: The last page of the file.
    package func readOverflowValue(_ number: UInt64, size: Int, lastPage: UInt64) throws(PageError) -> [UInt8] {
        let pages = Self.overflowPages(size, pageSize: pageSize)
        guard number >= 2, number <= lastPage, UInt64(pages) <= lastPage - number + 1 else {
            throw PageError("a value of \(size) bytes that starts here extends outside the file", page: number)
        }
        let bytes = try bytes(of: number, count: pages)
        guard bytes.count >= Page.headerSize + size else {
            throw PageError("the file ends inside its value", page: number)
        }
        let header = bytes.span
        guard header.little64(at: 0) == number, header.little16(at: 10) == PageKind.overflow.rawValue else {
            throw PageError("it is not the first page of a large value", page: number)
        }
        try Self.checkOverflowPageCount(
            UInt64(header.little32(at: 12)),
            of: number,
            needed: UInt64(pages),
            lastPage: lastPage
        )
        return Array(bytes[Page.headerSize..<(Page.headerSize + size)])
    }

    /// Throws if an overflow page count is too small for its value, or extends beyond the end of the file.
    static func checkOverflowPageCount(_ pages: UInt64, of number: UInt64, needed: UInt64, lastPage: UInt64)
        throws(PageError)
    {
        guard pages >= needed, pages <= lastPage - number + 1 else {
            throw PageError("it claims \(pages) pages for a value that needs \(needed)", page: number)
        }
    }

    /// The number of overflow pages that a value of `size` bytes needs.
    static func overflowPages(_ size: Int, pageSize: Int) -> Int { (Page.headerSize - 1 + size) / pageSize + 1 }
}

/// The tables of a data file as of one commit, read page by page without a lock.
///
/// Reads are optimistic, so a writer may keep committing. LMDB reuses a page of commit S in commit S + 3 at the
/// earliest, and that commit starts only after S + 2 is in a meta page. The data that was read therefore belongs to S
/// if ``PageFile/isCurrent(_:)`` is still true afterwards. If it is false, discard the data and any errors, and retry
/// with a new snapshot.
package struct PageSnapshot: Sendable {
    package let file: PageFile
    package let meta: Meta
    /// The tables, sorted by the bytes of their names.
    package let tables: [(name: [UInt8], tree: TreeRecord)]
    private let trees: [[UInt8]: TreeRecord]

    /// Reads the list of tables of the commit in `meta`; throws if the file is too short for it.
    package init(_ file: PageFile, _ meta: Meta) throws(PageError) {
        try file.checkFileLength(for: meta)
        self.file = file
        self.meta = meta
        var tables: [(name: [UInt8], tree: TreeRecord)] = []
        var cursor = try PageCursor(file, meta.main, lastPage: meta.lastPage)
        while try cursor.next() {
            guard case .tree(let tree) = cursor.entry else {
                throw PageError("the list of tables has a row that is not a table", page: cursor.page)
            }
            tables.append((cursor.key, tree))
        }
        self.tables = tables
        trees = Dictionary(tables.map { ($0.name, $0.tree) }) { first, _ in first }
    }

    /// The tree of a table; nil if the table does not exist.
    package func tree(_ name: [UInt8]) -> TreeRecord? { trees[name] }

    /// Returns a cursor before the first pair of a table, or before the first one with a key at or above `start`.
    package func cursor(_ tree: TreeRecord, from start: [UInt8] = []) throws(PageError) -> PageCursor {
        guard tree.flags == 0 else {
            throw PageError(
                "a table has the flags \(tree.flags), which no table of a store has"
            )
        }
        return try PageCursor(file, tree, lastPage: meta.lastPage, from: start)
    }

    /// Returns a cursor that starts after the first pairs of a table; `front` lists the keys of the pairs to skip, in
    /// order, and must not be empty.
    package func cursor(_ tree: TreeRecord, behind front: [[UInt8]]) throws(PageError) -> PageCursor {
        var cursor = try cursor(tree, from: front[front.count - 1])
        // With damaged keys, the search can find another pair with the same key, so also compare the key before it.
        let isPlace = cursor.keyBefore == (front.count > 1 ? front[front.count - 2] : nil)
        if isPlace, try cursor.next(), cursor.key == front.last { return cursor }
        cursor = try self.cursor(tree)
        for _ in front { _ = try cursor.next() }
        return cursor
    }

    /// Reads the value of `key`; returns nil if the table does not have the key.
    package func value(of key: [UInt8], in tree: TreeRecord) throws(PageError) -> [UInt8]? {
        var cursor = try cursor(tree, from: key)
        guard try cursor.next(), cursor.key == key else { return nil }
        return try cursor.value()
    }

    /// Returns the first pair at or after `key` and the pair before it, in that order, as far as they exist.
    package func neighbours(
        of key: [UInt8],
        in tree: TreeRecord
    ) throws(PageError) -> [(key: [UInt8], value: [UInt8])] {
        var cursor = try cursor(tree, from: key)
        let before = try cursor.pairBefore()
        guard try cursor.next() else { return [before].compactMap(\.self) }
        return [(cursor.key, try cursor.value()), before].compactMap(\.self)
    }

    /// Returns the numbers of the file's free pages, in the order of the transactions that freed them.
    package func freePages() throws(PageError) -> [UInt64] {
        var pages: [UInt64] = []
        var cursor = try PageCursor(file, meta.free, lastPage: meta.lastPage, isByNumber: true)
        while try cursor.next() {
            pages += try Self.decodeFreeListRow(try cursor.value(), page: cursor.page)
        }
        return pages
    }

    /// Decodes a row of the free list, which is a count followed by that many page numbers.
    ///
    /// A row can have unused space at its end, because LMDB reserves its length before it knows the count.
    static func decodeFreeListRow(_ row: [UInt8], page: UInt64?) throws(PageError) -> [UInt64] {
        let words = row.count / 8
        let span = row.span
        guard row.count % 8 == 0, words >= 1, span.little64(at: 0) <= UInt64(words - 1) else {
            throw PageError("a row of the free list does not match its length", page: page)
        }
        return (1..<(Int(span.little64(at: 0)) + 1)).map { row.span.little64(at: 8 * $0) }
    }
}
