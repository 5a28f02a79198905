private import HoldfastPlatform
internal import ReplayFormat

/// A prefix tree of all the sequences of queued writes that a linearizability search has tried.
///
/// Each node represents the sequence of writes on the path from the root. Equal sequences share one node, so a state of
/// the model needs to store only the node's number.
///
/// Each node stores its parent and a jump pointer to a distant ancestor (Myers, "An applicative random-access stack",
/// 1983), so finding the write at a given position takes logarithmic time.
final class QueueSequences: Sendable {
    fileprivate struct Edge: Hashable {
        var parent: Int
        var write: Int
    }

    fileprivate struct Tree: Sendable {
        var numbers: [WriteIdentity: Int] = [:]
        /// The tree nodes that hold each write, indexed by the number that `numbers` assigns to the write.
        var nodes: [[Int]] = []
        var children: [Edge: Int] = [:]
        var parent = [0]
        var far = [0]
        var depth = [0]
        /// The number of the last write in each node's sequence, indexed by node; -1 for the root, which has no write.
        var write = [-1]
    }

    /// The number of the root node, which represents the empty sequence.
    static let root = 0
    private let tree = Lock(Tree())

    /// Appends writes to the sequence of `node`, skipping those that are already in it or occur earlier in
    /// `identities`.
    ///
    /// - Returns: The node of the resulting sequence, and the indices in `identities` of the skipped duplicates.
    func appending(_ identities: [WriteIdentity], to node: Int) -> (node: Int, duplicates: [Int]) {
        tree.withLock { tree in
            var end = node
            var duplicates: [Int] = []
            for (index, identity) in identities.enumerated() {
                let write = tree.number(of: identity)
                if tree.contains(write, in: end) {
                    duplicates.append(index)
                } else {
                    end = tree.child(of: end, write)
                }
            }
            return (end, duplicates)
        }
    }

    /// Whether the sequence of `node` has the writes `identities` at consecutive positions, beginning at `first`.
    ///
    /// `first` must be at least 1, and the sequence must be long enough to contain all these positions.
    func holds(_ identities: [WriteIdentity], at first: Int, in node: Int) -> Bool {
        guard !identities.isEmpty else { return true }
        return tree.withLock { tree in
            var place = tree.ancestor(of: node, at: first + identities.count - 1)
            for identity in identities.reversed() {
                guard tree.numbers[identity] == tree.write[place] else { return false }
                place = tree.parent[place]
            }
            return true
        }
    }
}

extension QueueSequences.Tree {
    fileprivate mutating func number(of identity: WriteIdentity) -> Int {
        if let number = numbers[identity] { return number }
        let number = nodes.count
        numbers[identity] = number
        nodes.append([])
        return number
    }

    fileprivate func contains(_ write: Int, in node: Int) -> Bool {
        nodes[write].contains { depth[$0] <= depth[node] && ancestor(of: node, at: depth[$0]) == $0 }
    }

    fileprivate mutating func child(of node: Int, _ write: Int) -> Int {
        let edge = QueueSequences.Edge(parent: node, write: write)
        if let child = children[edge] { return child }
        let child = parent.count
        let near = far[node]
        // If the parent's jump and the jump after it both span n levels, the child's jump skips both and spans 2n + 1.
        // Otherwise it points to the parent.
        let isDouble = depth[node] - depth[near] == depth[near] - depth[far[near]]
        children[edge] = child
        parent.append(node)
        far.append(isDouble ? far[near] : node)
        depth.append(depth[node] + 1)
        self.write.append(write)
        nodes[write].append(child)
        return child
    }

    fileprivate func ancestor(of node: Int, at wanted: Int) -> Int {
        var node = node
        while depth[node] > wanted { node = depth[far[node]] >= wanted ? far[node] : parent[node] }
        return node
    }
}
