/// Iterates over the key-value pairs of one B-tree in key order.
///
/// The cursor holds the path from the root to the current leaf. As it moves, it verifies the order and bounds of the
/// keys and the depth of the tree. At the end of a complete iteration it also verifies the number of pairs. It never
/// visits more pages than the file has. A damaged tree therefore makes it throw, instead of looping forever or ending
/// early.
package struct PageCursor {
    private struct Step {
        var page: Page
        /// The index of the node in `page` at which the cursor stands.
        var node: Int
        /// The range in which the page's keys must lie, according to its parent pages.
        var bounds: Page.Bounds
    }

    private let file: PageFile
    private let tree: TreeRecord
    private let lastPage: UInt64
    /// Whether the keys are native integers, as in the free list.
    private let isByNumber: Bool
    /// The path from the root to the current leaf page; empty once the iteration has ended.
    private var steps: [Step] = []
    private var visited: UInt64 = 0
    /// The pair just before the starting point; nil if the iteration started at the first pair.
    private var before: (page: Page, node: Int)?
    /// The number of pairs visited so far, for comparison with the tree's recorded count; nil if the iteration did not
    /// start at the first pair.
    private var pairs: UInt64? = 0
    /// The current pair's key.
    package private(set) var key: [UInt8] = []
    private var hasKey = false
    /// The location of the current pair's value, which is inline or in overflow pages, or the record of a table.
    package private(set) var entry: Page.Value = .inline(0..<0)

    /// The greatest depth of a tree that LMDB supports.
    static let depthMax = 32

    init(
        _ file: PageFile,
        _ tree: TreeRecord,
        lastPage: UInt64,
        from start: [UInt8] = [],
        isByNumber: Bool = false
    ) throws(PageError) {
        self.file = file
        self.tree = tree
        self.lastPage = lastPage
        self.isByNumber = isByNumber
        guard !tree.isTornEmpty else {
            throw PageError("a tree has no pages, but claims \(tree.depth) levels and \(tree.entries) rows")
        }
        guard !tree.isEmpty else { return }
        guard tree.depth >= 1, tree.depth <= Self.depthMax else {
            throw PageError("a tree has an invalid depth of \(tree.depth) levels", page: tree.root)
        }
        try descend(to: tree.root, start)
        guard !start.isEmpty else { return }
        pairs = nil
        try verifyStart()
    }

    /// Verifies that a seek landed on the correct leaf.
    ///
    /// A damaged separator key in a branch page could send the seek one leaf too far. So if it landed on the first node
    /// of a leaf, the previous leaf is read and checked against its bounds as well.
    private mutating func verifyStart() throws(PageError) {
        guard let leaf = steps.last else { return }
        try leaf.page.verify(leaf.bounds, isByNumber: isByNumber)
        if leaf.node > 0 { before = (leaf.page, leaf.node - 1) }
        guard leaf.node == 0, let index = steps.dropLast().lastIndex(where: { $0.node > 0 }) else { return }
        var step = steps[index]
        step.node -= 1
        for level in (index + 2)...tree.depth {
            let page = try page(step.page.child(step.node), at: level, below: step.page)
            let bounds = step.page.bounds(ofChild: step.node, in: step.bounds)
            try page.verify(bounds, isByNumber: isByNumber)
            step = Step(page: page, node: page.count - 1, bounds: bounds)
        }
        before = (step.page, step.node)
    }

    /// The current leaf page.
    package var page: UInt64? { steps.last?.page.number }

    /// Moves to the next pair; returns false at the end.
    package mutating func next() throws(PageError) -> Bool {
        guard let leaf = steps.last else { return false }
        if hasKey || leaf.node >= leaf.page.count {
            steps[steps.count - 1].node += hasKey ? 1 : 0
            while let step = steps.last, step.node >= step.page.count {
                steps.removeLast()
                guard !steps.isEmpty else {
                    guard pairs == nil || pairs == tree.entries else {
                        throw PageError(
                            "a tree has \(pairs ?? 0) rows, but should have \(tree.entries)",
                            page: tree.root
                        )
                    }
                    return false
                }
                steps[steps.count - 1].node += 1
            }
            if let step = steps.last, !step.page.isLeaf { try descend(to: step.page.child(step.node), []) }
        }
        guard let step = steps.last else { return false }
        if let found = step.page.misplacement(of: step.node, in: step.bounds, isByNumber: isByNumber) {
            throw PageError(found.text(step.node), page: step.page.number)
        }
        key = step.page.key(step.node)
        hasKey = true
        pairs? += 1
        entry = step.page.value(step.node)
        return true
    }

    /// The key that precedes the cursor's starting point; nil if the cursor started at the beginning of the tree.
    var keyBefore: [UInt8]? { before.map { $0.page.key($0.node) } }

    /// Reads the pair that precedes the cursor's starting point; nil if the cursor started at the beginning of the
    /// tree.
    func pairBefore() throws(PageError) -> (key: [UInt8], value: [UInt8])? {
        guard let before else { return nil }
        let value = try file.value(before.page.value(before.node), on: before.page, lastPage: lastPage)
        return (before.page.key(before.node), value)
    }

    /// Reads the current pair's value.
    package func value() throws(PageError) -> [UInt8] {
        guard let page = steps.last?.page else { throw PageError("the cursor is not at a pair") }
        return try file.value(entry, on: page, lastPage: lastPage)
    }

    /// Descends to the leaf that would contain `start`, or to the leftmost leaf if `start` is empty.
    private mutating func descend(to root: UInt64, _ start: [UInt8]) throws(PageError) {
        var number = root
        while true {
            visited += 1
            guard visited <= lastPage else { throw PageError("a tree refers to a page more than once", page: number) }
            let page = try page(number, at: steps.count + 1, below: steps.last?.page)
            let bounds = steps.last.map { $0.page.bounds(ofChild: $0.node, in: $0.bounds) } ?? Page.Bounds()
            if !page.isLeaf { try page.verify(bounds, isByNumber: isByNumber) }
            let node =
                start.isEmpty
                ? 0 : page.isLeaf ? page.firstNode(atOrAbove: start, from: 0) : page.branchNode(for: start)
            steps.append(Step(page: page, node: node, bounds: bounds))
            if page.isLeaf { return }
            number = page.child(node)
        }
    }

    /// Reads a page of the tree, and throws unless it is a leaf at the last level or a branch above it; the root is at
    /// level 1.
    private func page(_ number: UInt64, at level: Int, below parent: Page?) throws(PageError) -> Page {
        guard number >= 2, number <= lastPage else {
            throw PageError("it refers to page \(number), which the file does not have", page: parent?.number)
        }
        let page = try file.page(number)
        guard page.isLeaf == (level == tree.depth) else {
            throw PageError("a \(page.isLeaf ? "leaf" : "branch") is at level \(level) of \(tree.depth)", page: number)
        }
        return page
    }
}
