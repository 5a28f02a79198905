/// The kind of a page, from LMDB's flags.
package enum PageKind: UInt16, Sendable, Hashable {
    case branch = 1
    case leaf = 2
    case overflow = 4
    case meta = 8
}

/// A validated branch or leaf page: all its offsets are within bounds, and each node has exactly one pointer.
package struct Page: Sendable {
    package let number: UInt64
    package let isLeaf: Bool
    /// The number of nodes on the page: key-value pairs in a leaf, or references to child pages in a branch.
    package let count: Int
    private let bytes: [UInt8]

    /// The value of a leaf's node.
    package enum Value: Sendable, Hashable {
        /// The value is stored inline, at this range of the page.
        case inline(Range<Int>)
        /// The value is stored in consecutive overflow pages, starting at `page`.
        case overflow(page: UInt64, size: Int)
        /// The value is LMDB's record of a table's B-tree, as found in the list of tables.
        case tree(TreeRecord)
    }

    static let headerSize = 16
    static let nodeHeaderSize = 8
    static let keySizeMax = 511

    /// Decodes and verifies a page.
    ///
    /// `number`: The expected page number; nil to accept the one in the page.
    init(_ bytes: [UInt8], number: UInt64?) throws(PageError) {
        let span = bytes.span
        guard span.count >= Self.headerSize else { throw PageError("the file ends before this page", page: number) }
        let own = span.little64(at: 0)
        let page = number ?? own
        func refuse(_ what: String) -> PageError { PageError(what, page: page) }
        guard own == page else { throw refuse("its header has the page number \(own)") }
        let flags = span.little16(at: 10)
        guard flags == PageKind.leaf.rawValue || flags == PageKind.branch.rawValue else {
            throw refuse("its flags \(flags) are not those of a branch or leaf page")
        }
        isLeaf = flags == PageKind.leaf.rawValue
        let lower = Int(span.little16(at: 12))
        let upper = Int(span.little16(at: 14))
        guard lower >= Self.headerSize, lower & 1 == 0, lower <= upper, upper <= span.count else {
            throw refuse("its free space from \(lower) to \(upper) is outside the page")
        }
        count = (lower - Self.headerSize) / 2
        self.number = page
        self.bytes = bytes
        guard count > 0 else { throw refuse("it is empty") }
        for index in 0..<count {
            let node = Int(span.little16(at: Self.headerSize + 2 * index))
            guard node >= upper, node + Self.nodeHeaderSize <= span.count else {
                throw refuse("node \(index) is outside the page")
            }
            let keySize = Int(span.little16(at: node + 6))
            var end = node + Self.nodeHeaderSize + keySize
            // Only the first node of a branch can have an empty key.
            guard keySize <= Self.keySizeMax, keySize > 0 || !isLeaf && index == 0 else {
                throw refuse("node \(index) has a key of \(keySize) bytes")
            }
            if isLeaf {
                let flags = span.little16(at: node + 4)
                switch flags {
                case Self.plain: end += Int(span.little32(at: node))
                case Self.big: end += 8
                case Self.table: end += TreeRecord.size
                default: throw refuse("node \(index) has the flags \(flags)")
                }
                if flags == Self.table, Int(span.little32(at: node)) != TreeRecord.size {
                    throw refuse("node \(index) has a table record of \(span.little32(at: node)) bytes")
                }
            }
            guard end <= span.count else { throw refuse("node \(index) ends outside the page") }
        }
        guard Self.nodesFillPage(span, from: upper, by: count, isLeaf: isLeaf) else {
            throw refuse("its \(count) nodes do not fill the page from \(upper) to the end")
        }
    }

    /// Whether the `count` nodes exactly fill the bytes from `upper` to the end of the page, with one pointer to each.
    ///
    /// LMDB compacts a page when it removes a node, so a valid page has no space between its nodes. This is the only
    /// check that detects a node without a pointer, a node with two pointers, or a wrong length. The caller must have
    /// checked that all nodes are within the page.
    private static func nodesFillPage(_ span: Span<UInt8>, from upper: Int, by count: Int, isLeaf: Bool) -> Bool {
        // A bitmap with one bit for each even offset of the page; a bit is set if a node pointer refers to that offset.
        var named = [UInt64](repeating: 0, count: span.count / 128 + 1)
        for index in 0..<count {
            let node = Int(span.little16(at: headerSize + 2 * index))
            let bit: UInt64 = 1 << (UInt64(node / 2) % 64)
            guard node & 1 == 0, named[node / 128] & bit == 0 else { return false }
            named[node / 128] |= bit
        }
        var (node, left) = (upper, count)
        while left > 0, node + nodeHeaderSize <= span.count {
            guard node & 1 == 0, named[node / 128] & 1 << (UInt64(node / 2) % 64) != 0 else { return false }
            node += nodeSize(span, at: node, isLeaf: isLeaf)
            left -= 1
        }
        return left == 0 && node == span.count
    }

    /// The size of the node at `node` in bytes; LMDB rounds it up to an even number.
    static func nodeSize(_ span: Span<UInt8>, at node: Int, isLeaf: Bool) -> Int {
        var size = nodeHeaderSize + Int(span.little16(at: node + 6))
        if isLeaf { size += span.little16(at: node + 4) == big ? 8 : Int(span.little32(at: node)) }
        return size + size & 1
    }

    private static let plain: UInt16 = 0
    private static let big: UInt16 = 1
    private static let table: UInt16 = 2

    private func nodeOffset(_ index: Int) -> Int {
        precondition(index >= 0 && index < count, "node \(index) of \(count)")
        return Int(bytes.span.little16(at: Self.headerSize + 2 * index))
    }

    private func keyRange(_ index: Int) -> Range<Int> {
        let start = nodeOffset(index) + Self.nodeHeaderSize
        return start..<(start + Int(bytes.span.little16(at: start - 2)))
    }

    /// Returns a copy of the key of the node at `index`.
    package func key(_ index: Int) -> [UInt8] { Array(bytes[keyRange(index)]) }

    /// Returns a copy of the page's bytes in `range`.
    package func bytes(_ range: Range<Int>) -> [UInt8] { Array(bytes[range]) }

    /// Returns the number of the child page to which the node at `index` of a branch page refers.
    package func child(_ index: Int) -> UInt64 {
        let node = nodeOffset(index)
        let span = bytes.span
        return UInt64(span.little32(at: node)) | UInt64(span.little16(at: node + 4)) << 32
    }

    /// Returns the location of the value of the node at `index` of a leaf page.
    package func value(_ index: Int) -> Value {
        let node = nodeOffset(index)
        let start = keyRange(index).upperBound
        let span = bytes.span
        let size = Int(span.little32(at: node))
        switch span.little16(at: node + 4) {
        case Self.big: return .overflow(page: span.little64(at: start), size: size)
        case Self.table: return .tree(TreeRecord(span, at: start))
        default: return .inline(start..<(start + size))
        }
    }

    /// A way in which a node's key violates the sort order of the B-tree.
    enum Misplacement {
        /// The key is not greater than the one before it.
        case unordered
        /// The key is outside the range that the branch pages give for this page.
        case astray

        func text(_ node: Int) -> String {
            switch self {
            case .unordered: "the key of node \(node) is not greater than the one before it"
            case .astray: "the key of node \(node) is outside the range that the branch pages give for this page"
            }
        }
    }

    /// Throws if the keys are not in ascending order, or not in `bounds`.
    func verify(_ bounds: Bounds, isByNumber: Bool) throws(PageError) {
        for node in firstKey..<count {
            guard let found = misplacement(of: node, in: bounds, isByNumber: isByNumber) else { continue }
            throw PageError(found.text(node), page: number)
        }
    }

    /// The index of the first node whose key must be in order; LMDB ignores the first key of a branch page, which can
    /// be out of date.
    var firstKey: Int { isLeaf ? 0 : 1 }

    /// Checks the key of `node` against the previous key and against `bounds`; returns the violation, or nil if there
    /// is none.
    func misplacement(of node: Int, in bounds: Bounds, isByNumber: Bool) -> Misplacement? {
        let key = keyRange(node)
        guard node == firstKey || precedes(keyRange(node - 1), key, isByNumber) else { return .unordered }
        // In ascending order, it is enough to check the first and the last key against the bounds.
        if node == firstKey, let lower = bounds.lower {
            let key = Array(bytes[key])
            // A leaf's first key may equal the lower bound. A branch's first separator must be greater, because the
            // subtree to its left holds at least one smaller key that is itself at or above the bound.
            let isAbove =
                isLeaf
                ? !Self.precedes(key, lower, isByNumber: isByNumber) : Self.precedes(lower, key, isByNumber: isByNumber)
            guard isAbove else { return .astray }
        }
        guard node == count - 1, let upper = bounds.upper else { return nil }
        return Self.precedes(Array(bytes[key]), upper, isByNumber: isByNumber) ? nil : .astray
    }

    /// The range of keys that the parent pages allow in a page: `lower` is inclusive, and `upper` is exclusive.
    ///
    /// Branch pages have no checksum, and a damaged separator key sends searches to the wrong page. Checking the bounds
    /// detects this, because an adjacent leaf then has a key outside its range.
    struct Bounds {
        var lower: [UInt8]?
        var upper: [UInt8]?
    }

    /// Returns the key range of the child at `node`, given this page's own `bounds`.
    func bounds(ofChild node: Int, in bounds: Bounds) -> Bounds {
        Bounds(lower: node == 0 ? bounds.lower : key(node), upper: node + 1 < count ? key(node + 1) : bounds.upper)
    }

    /// Finds the first node at or after `first` whose key is at least `key`; returns ``count`` if there is none.
    func firstNode(atOrAbove key: [UInt8], from first: Int) -> Int {
        var low = first
        var high = count
        while low < high {
            let middle = (low + high) / 2
            if bytes[keyRange(middle)].lexicographicallyPrecedes(key) { low = middle + 1 } else { high = middle }
        }
        return low
    }

    /// The node of a branch page whose subtree would contain `key`.
    func branchNode(for key: [UInt8]) -> Int {
        let node = firstNode(atOrAbove: key, from: 1)
        return node < count && self.key(node) == key ? node : node - 1
    }

    private func precedes(_ first: Range<Int>, _ second: Range<Int>, _ isByNumber: Bool) -> Bool {
        guard isByNumber, first.count == 8, second.count == 8 else {
            return bytes[first].lexicographicallyPrecedes(bytes[second])
        }
        return bytes.span.little64(at: first.lowerBound) < bytes.span.little64(at: second.lowerBound)
    }

    /// Whether `first` sorts before `second`, either bytewise or, as in the free list, as native integers.
    static func precedes(_ first: [UInt8], _ second: [UInt8], isByNumber: Bool) -> Bool {
        guard isByNumber, first.count == 8, second.count == 8 else { return first.lexicographicallyPrecedes(second) }
        return first.span.little64(at: 0) < second.span.little64(at: 0)
    }
}

extension Span where Element == UInt8 {
    // LMDB writes numbers in native byte order, which is little-endian on every platform that Holdfast supports.

    func little16(at offset: Int) -> UInt16 { UInt16(self[offset]) | UInt16(self[offset + 1]) << 8 }

    func little32(at offset: Int) -> UInt32 { UInt32(little16(at: offset)) | UInt32(little16(at: offset + 2)) << 16 }

    func little64(at offset: Int) -> UInt64 { UInt64(little32(at: offset)) | UInt64(little32(at: offset + 4)) << 32 }
}
