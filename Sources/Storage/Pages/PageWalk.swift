/// Walks every page that is reachable from a meta page, and collects findings instead of stopping at damage.
///
/// The walk verifies that the trees are complete and in order, that no page is used twice or both free and in use, and
/// that LMDB's counts are correct.
package struct PageWalk: Sendable {
    /// One problem that the walk found in the data file.
    package struct Finding: Sendable, Hashable {
        /// A short, stable identifier of the problem, for scripts.
        package var code: String
        /// Whether the finding is only a warning, without damage.
        package var isWarning = false
        package var page: UInt64?
        /// The name of the table in LMDB; empty for the file itself.
        package var table: String
        package var what: String
    }

    /// How much of the file to read.
    package enum Depth: Sendable, Comparable {
        /// Everything that LMDB needs to find and free pages.
        ///
        /// This covers the free list, the list of tables, every branch page, and the header of each leaf page. Leaf
        /// pages are read in full, except in the tables that `isLong` selects, where only the last leaf is.
        case branches
        /// Every branch page and every leaf page in full, and the free list.
        case trees
        /// Everything in `trees`, and the first overflow page of each large value, which holds the value's page count.
        case values
    }

    package private(set) var findings: [Finding] = []
    /// The pages in use: the two meta pages, and every page that the walk has reached through a tree.
    package private(set) var reached: PageSet
    /// The pages in the free list.
    package private(set) var free: PageSet
    /// The leaf pages of the tables, in the order of their keys.
    package private(set) var leaves: [(table: String, page: UInt64)] = []
    /// The pages that hold LMDB's own metadata: the two meta pages, and the trees of the free list and the list of
    /// tables.
    package private(set) var listed: PageSet
    /// The number of pairs in all tables, according to the list of tables.
    package var entries: UInt64 { entriesByTable.values.reduce(0, &+) }
    /// The number of rows that each table's record claims, by the table's name.
    package private(set) var entriesByTable: [String: UInt64] = [:]
    /// Whether all branch and leaf pages and the free list could be read, so that no leaf page is missing.
    package private(set) var isWhole = true
    /// Whether the free list could be read, and has no page that is in use.
    package var isFreeListWhole: Bool {
        !findings.contains { $0.table == Self.freeListName || $0.code == "free" }
    }

    /// Whether the walk found no errors other than wrong counts in a tree's record.
    package private(set) var isSound = true

    private let file: PageFile
    /// The meta page at which the walk started.
    package let meta: Meta
    private let depth: Depth
    private let isLong: @Sendable (String) -> Bool

    /// The maximum number of findings to keep.
    private static let findingsMax = 1000

    /// Walks all pages that are reachable from `meta`, and records the problems in `findings`.
    ///
    /// `isLong`: Whether the named table can be so large that ``Depth/branches`` should read only its last leaf in
    /// full.
    package init(
        _ file: PageFile,
        _ meta: Meta,
        _ depth: Depth,
        isLong: @escaping @Sendable (String) -> Bool = { _ in true }
    ) throws(PageError) {
        self.file = file
        self.meta = meta
        self.depth = depth
        self.isLong = isLong
        let end = min(meta.lastPage + 1, try file.pages())
        reached = PageSet(below: max(2, end))
        free = PageSet(below: max(2, end))
        listed = PageSet(below: max(2, end))
        _ = reached.insert(0)
        _ = reached.insert(1)
        if end <= meta.lastPage {
            report("short", "the file ends before page \(end), but pages up to \(meta.lastPage) are in use", page: end)
        }
        try walkFreeList()
        let tables = try walkTables()
        checkForTornMeta(tables.map(\.1))
        listed = reached
        entriesByTable = Dictionary(tables.map { ($0.0, $0.1.entries) }, uniquingKeysWith: &+)
        for (name, tree) in tables { try walk(name, tree) { _, _ in } }
        if depth >= .trees { findLeaks() }
    }

    private mutating func report(
        _ code: String,
        _ what: String,
        table: String = "",
        page: UInt64? = nil,
        isWarning: Bool = false
    ) {
        if !isWarning, code != "counts" { isSound = false }
        guard findings.count < Self.findingsMax else { return }
        findings.append(Finding(code: code, isWarning: isWarning, page: page, table: table, what: what))
    }

    /// Reports a misplaced key, which LMDB's search would not find.
    private mutating func reportMisplacedKey(_ found: Page.Misplacement?, node: Int, table: String, page: Page) {
        guard let found else { return }
        report(
            page.isLeaf && found == .unordered ? "order" : "astray",
            found.text(node),
            table: table,
            page: page.number
        )
    }

    /// Marks a page as used; reports a finding and returns false if it is out of range or already marked.
    private mutating func markUsed(_ page: UInt64, by table: String) -> Bool {
        guard page >= 2, page < reached.end else {
            report("page", "a tree refers to it, but the file does not have it", table: table, page: page)
            return false
        }
        guard reached.insert(page) else {
            report("shared", "it is used twice", table: table, page: page)
            return false
        }
        if free.contains(page) { report("free", "it is both in use and in the free list", table: table, page: page) }
        return true
    }

    private mutating func walkFreeList() throws(PageError) {
        let name = Self.freeListName
        var rows: [(key: [UInt8], value: Page.Value, leaf: Page)] = []
        try walk(name, meta.free, isByNumber: true) { leaf, node in
            rows.append((leaf.key(node), leaf.value(node), leaf))
        }
        // Every commit after the first frees pages, and adds them to the free list under its own transaction number.
        // The last key must therefore match the meta page.
        if let newest = rows.last.flatMap({ $0.key.count == 8 ? $0.key.span.little64(at: 0) : nil }),
            newest != meta.transaction
        {
            let message =
                "the meta page has transaction \(meta.transaction), but the free list ends with transaction \(newest): "
                + "a page was only partly written"
            report("torn", message, table: name, page: UInt64(meta.slot))
        }
        for row in rows {
            do throws(PageError) {
                guard row.key.count == 8 else {
                    throw PageError("a row of the free list has a key of \(row.key.count) bytes", page: row.leaf.number)
                }
                for id in try readFreeListRow(row.value, on: row.leaf) {
                    guard id >= 2, id < free.end else {
                        let message = "the free list has page \(id), which the file does not have"
                        report("free", message, table: name, page: row.leaf.number)
                        continue
                    }
                    if !free.insert(id) { report("free", "it is in the free list twice", table: name, page: id) }
                    if reached.contains(id) {
                        report("free", "it is both in use and in the free list", table: name, page: id)
                    }
                }
            } catch {
                guard error.system == nil else { throw error }
                isWhole = false
                report("free", error.what, table: name, page: error.page ?? row.leaf.number)
            }
        }
    }

    /// Reads a row of the free list, and returns the page numbers that it lists as free.
    private func readFreeListRow(_ value: Page.Value, on leaf: Page) throws(PageError) -> [UInt64] {
        if case .tree = value { throw PageError("a row of the free list is a table", page: leaf.number) }
        let row = try file.value(value, on: leaf, lastPage: reached.end - 1)
        return try PageSnapshot.decodeFreeListRow(row, page: leaf.number)
    }

    private mutating func walkTables() throws(PageError) -> [(String, TreeRecord)] {
        var tables: [(String, TreeRecord)] = []
        var others: [UInt64] = []
        try walk(Self.tableListName, meta.main) { leaf, node in
            if case .tree(let tree) = leaf.value(node) {
                tables.append((String(decoding: leaf.key(node), as: UTF8.self), tree))
            } else {
                others.append(leaf.number)
            }
        }
        for page in others {
            report(
                "page",
                "a row of the list of tables is not a table",
                table: Self.tableListName,
                page: page
            )
        }
        return tables
    }

    /// A page that the walk has yet to read, with its level in the tree (1 for the root) and the range allowed for its
    /// keys.
    private struct Visit {
        var page: UInt64
        var level: Int
        var bounds = Page.Bounds()
    }

    private mutating func walk(
        _ name: String,
        _ tree: TreeRecord,
        isByNumber: Bool = false,
        _ pair: (_ leaf: Page, _ node: Int) -> Void
    ) throws(PageError) {
        guard !tree.isTornEmpty else {
            isWhole = false
            return report(
                "depth",
                "the tree has no pages, but claims \(tree.depth) levels and \(tree.entries) rows",
                table: name
            )
        }
        guard !tree.isEmpty else { return }
        guard (1...PageCursor.depthMax).contains(tree.depth) else {
            isWhole = false
            return report(
                "depth",
                "the tree has an invalid depth of \(tree.depth) levels",
                table: name,
                page: tree.root
            )
        }
        let isTable = !Self.lists.contains(name)
        let readsLeaves = depth >= .trees || !isTable || !isLong(name)
        // LMDB also stores the environment's flags in the free list's record, so test only its integer-key flag. Every
        // other tree must have no flags.
        guard isByNumber ? tree.flags & Self.byNumber != 0 : tree.flags == 0 else {
            isWhole = false
            return report("flags", "the tree has the flags \(tree.flags)", table: name, page: tree.root)
        }
        var counted = TreeRecord(root: tree.root, depth: tree.depth, flags: tree.flags)
        var visits = [Visit(page: tree.root, level: 1)]
        var isDamaged = false
        while let visit = visits.popLast() {
            guard markUsed(visit.page, by: name) else {
                (isWhole, isDamaged) = (false, true)
                continue
            }
            let page: Page
            do throws(PageError) {
                guard visit.level < tree.depth || readsLeaves || visits.isEmpty else {
                    counted.entries += try file.nodeCount(ofLeaf: visit.page)
                    counted.leafPages += 1
                    continue
                }
                page = try file.page(visit.page)
                guard page.isLeaf == (visit.level == tree.depth) else {
                    throw PageError("a \(page.isLeaf ? "leaf" : "branch") is at level \(visit.level) of \(tree.depth)")
                }
            } catch {
                guard error.system == nil else { throw error }
                (isWhole, isDamaged) = (false, true)
                report("page", error.what, table: name, page: visit.page)
                continue
            }
            if page.isLeaf {
                counted.leafPages += 1
                if isTable { leaves.append((name, visit.page)) }
                for node in 0..<page.count {
                    reportMisplacedKey(
                        page.misplacement(of: node, in: visit.bounds, isByNumber: isByNumber),
                        node: node,
                        table: name,
                        page: page
                    )
                    counted.entries += 1
                    if case .overflow(let first, let size) = page.value(node) {
                        counted.overflowPages += try markOverflowPagesUsed(
                            from: first,
                            size: size,
                            table: name,
                            leaf: visit.page
                        )
                    }
                    pair(page, node)
                }
            } else {
                counted.branchPages += 1
                for node in (0..<page.count).reversed() {
                    if node > 0 {
                        reportMisplacedKey(
                            page.misplacement(of: node, in: visit.bounds, isByNumber: isByNumber),
                            node: node,
                            table: name,
                            page: page
                        )
                    }
                    let bounds = page.bounds(ofChild: node, in: visit.bounds)
                    visits.append(Visit(page: page.child(node), level: visit.level + 1, bounds: bounds))
                }
            }
        }
        if !readsValues(of: name) { counted.overflowPages = tree.overflowPages }
        // An unreadable page also makes the counts differ, but it has been reported already, so compare them only for
        // an undamaged tree.
        if !isDamaged, counted != tree {
            let message =
                "it has \(counted.branchPages) branch pages, \(counted.leafPages) leaf pages, \(counted.overflowPages) "
                + "overflow pages and \(counted.entries) rows, but its record counts \(tree.branchPages), "
                + "\(tree.leafPages), \(tree.overflowPages) and \(tree.entries)"
            report("counts", message, table: name)
        }
    }

    private static let freeListName = "the free list"
    private static let tableListName = "the list of tables"
    /// The names under which findings refer to LMDB's two internal trees: the free list and the list of tables.
    package static let lists = [freeListName, tableListName]
    static let byNumber: UInt16 = 0x08

    /// Marks the overflow pages of a large value as used, and returns how many there are.
    private mutating func markOverflowPagesUsed(
        from first: UInt64,
        size: Int,
        table: String,
        leaf: UInt64
    ) throws(PageError) -> UInt64 {
        let pages = UInt64(PageFile.overflowPages(size, pageSize: file.pageSize))
        guard first >= 2, first < reached.end, pages <= reached.end - first else {
            report(
                "value",
                "a value of \(size) bytes at page \(first) extends outside the file",
                table: table,
                page: leaf
            )
            return pages
        }
        // A value can occupy more pages than its size requires. The true count is in the header of its first overflow
        // page.
        var taken = pages
        if readsValues(of: table) {
            let header = try file.header(of: first)
            if header.number != first || header.flags != PageKind.overflow.rawValue {
                report("value", "it is not the first page of a large value", table: table, page: first)
            } else {
                do throws(PageError) {
                    let last = reached.end - 1
                    try PageFile.checkOverflowPageCount(UInt64(header.pages), of: first, needed: pages, lastPage: last)
                    taken = UInt64(header.pages)
                } catch {
                    report("value", error.what, table: table, page: first)
                }
            }
        }
        for page in first..<(first + taken) { _ = markUsed(page, by: table) }
        return taken
    }

    private func readsValues(of table: String) -> Bool { depth == .values || table == Self.freeListName }

    /// Detects a torn meta page by checking that no table's root is free, and that the used and free pages together fit
    /// in the file.
    private mutating func checkForTornMeta(_ tables: [TreeRecord]) {
        for tree in tables where !tree.isEmpty && free.contains(tree.root) {
            report("free", "it is the root of a table, but is in the free list", page: tree.root)
        }
        let used = (tables + [meta.free, meta.main]).reduce(2 + free.count) { sum, tree in
            sum &+ tree.branchPages &+ tree.leafPages &+ tree.overflowPages
        }
        if used > meta.lastPage + 1 {
            let message = "\(used) pages are in use or free, but the last one is page \(meta.lastPage)"
            report("torn", message, page: UInt64(meta.slot))
        }
    }

    /// Finds pages that are neither in use nor free.
    private mutating func findLeaks() {
        guard isWhole else { return }
        let leaked = (2..<reached.end).count { !reached.contains($0) && !free.contains($0) }
        if leaked > 0 {
            report(
                "leaked",
                "\(leaked) pages are neither in use nor free; 'holdfast compact' frees them",
                isWarning: true
            )
        }
    }
}
