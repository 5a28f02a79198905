extension PageFile {
    /// Reconstructs the newest commit after a torn write of its meta page, and returns a walk over it.
    ///
    /// LMDB syncs a commit's data pages before it writes the meta page, so the commit itself is intact. Every commit
    /// except the first frees pages, and adds them to the free list under its own transaction number. The free-list
    /// leaf with the greatest number therefore belongs to the newest commit. That number must match the newer of the
    /// two meta pages; otherwise a page is damaged, or the commit never completed.
    ///
    /// Every page that is not in this free list belongs to the commit. The roots of the free list and of the list of
    /// tables are found among those pages, and a walk over all trees verifies the result.
    ///
    /// - Returns: Nil if the commit cannot be reconstructed: a meta page is destroyed, other pages are damaged, or the
    ///   free list or the list of tables has more than two levels.
    /// - Throws: ``PageError`` if the file cannot be read.
    package func rebuiltWalk() throws(PageError) -> PageWalk? {
        guard let first = try? meta(0), let second = try? meta(1) else { return nil }
        let end = try pages()
        let lists = try Lists(self, below: end)
        guard let (transaction, free) = lists.newestFreeList(below: end),
            transaction == max(first.transaction, second.transaction),
            let freeTree = lists.tree(over: free.leaves.map(\.page), flags: PageWalk.byNumber, not: free.pages),
            let main = lists.tree(over: lists.tables.filter { !free.pages.contains($0) }, flags: 0, not: free.pages)
        else { return nil }
        let meta = Meta(
            slot: Int(transaction & 1),
            pageSize: pageSize,
            free: freeTree,
            main: main,
            lastPage: end - 1,
            transaction: transaction
        )
        // The reconstructed records of the free list and the list of tables have no page or row counts, so a count
        // mismatch is tolerated for these two trees, but not for a table.
        let walk = try PageWalk(self, meta, .values)
        let isCounted = walk.findings.allSatisfy {
            $0.code != "counts" || PageWalk.lists.contains($0.table)
        }
        return walk.isSound && isCounted ? walk : nil
    }

    /// The pages, from any commit, that may belong to the free list or to the list of tables: their leaves, and all
    /// branch pages.
    private struct Lists {
        struct FreeLeaf {
            var page: UInt64
            var newest: UInt64
            var freed: [UInt64]
        }

        var freeLeaves: [FreeLeaf] = []
        var tables: [UInt64] = []
        var branches: [(page: UInt64, children: [UInt64])] = []

        init(_ file: PageFile, below end: UInt64) throws(PageError) {
            var freed: UInt64 = 0
            for number in stride(from: 2, to: end, by: 1) {
                let kind = try file.header(of: number)
                guard kind.number == number, kind.flags == 1 || kind.flags == 2 else { continue }
                do throws(PageError) {
                    let page = try file.page(number)
                    if !page.isLeaf {
                        branches.append((number, (0..<page.count).map { page.child($0) }))
                    } else if (0..<page.count).allSatisfy({ if case .tree = page.value($0) { true } else { false } }) {
                        tables.append(number)
                    } else if let leaf = try Self.decodeFreeListLeaf(page, file, below: end) {
                        freed += UInt64(leaf.freed.count)
                        freeLeaves.append(leaf)
                    }
                } catch {
                    // Skip a damaged page, since it cannot be part of a valid tree; only an I/O error ends the search.
                    guard error.system == nil else { throw error }
                }
                // A valid free list names each page at most once per commit. Far more entries than the file has pages
                // mean that this is not a store, so give up.
                if freed / 8 > end {
                    freeLeaves = []
                    return
                }
            }
        }

        /// Decodes a leaf page of the free list; returns nil or throws for other leaf pages.
        private static func decodeFreeListLeaf(_ page: Page, _ file: PageFile, below end: UInt64) throws(PageError)
            -> FreeLeaf?
        {
            var (newest, freed): (UInt64, [UInt64]) = (0, [])
            for node in 0..<page.count {
                guard freed.count < end else { return nil }
                let key = page.key(node)
                guard key.count == 8, key.span.little64(at: 0) > newest else { return nil }
                newest = key.span.little64(at: 0)
                let row = try file.value(page.value(node), on: page, lastPage: end - 1)
                freed += try PageSnapshot.decodeFreeListRow(row, page: page.number)
            }
            return freed.allSatisfy { $0 >= 2 && $0 < end }
                ? FreeLeaf(page: page.number, newest: newest, freed: freed) : nil
        }

        /// Returns the newest free list: its transaction number, its leaf pages, and the pages that it lists as free.
        ///
        /// Leaves are visited from newest to oldest. An obsolete leaf was freed by a later commit and is listed in a
        /// newer leaf, so it is already known to be free when the loop reaches it, and is skipped.
        func newestFreeList(below end: UInt64) -> (transaction: UInt64, (leaves: [FreeLeaf], pages: PageSet))? {
            var (leaves, pages): ([FreeLeaf], PageSet) = ([], PageSet(below: end))
            for leaf in freeLeaves.sorted(by: { $0.newest > $1.newest }) where !pages.contains(leaf.page) {
                for page in leaf.freed { _ = pages.insert(page) }
                leaves.append(leaf)
            }
            return leaves.first.map { ($0.newest, (leaves, pages)) }
        }

        /// Builds the record of the B-tree whose leaves are exactly `leaves`.
        ///
        /// A single leaf is its own root. Otherwise the root is the branch page that is not in `free` and has exactly
        /// these children; the result is nil unless there is exactly one such page.
        func tree(over leaves: [UInt64], flags: UInt16, not free: PageSet) -> TreeRecord? {
            if leaves.count == 1 { return TreeRecord(root: leaves[0], depth: 1, flags: flags) }
            let wanted = Set(leaves)
            let roots = branches.filter {
                !free.contains($0.page) && $0.children.count == leaves.count && Set($0.children) == wanted
            }
            return roots.count == 1 ? TreeRecord(root: roots[0].page, depth: 2, flags: flags) : nil
        }
    }
}
