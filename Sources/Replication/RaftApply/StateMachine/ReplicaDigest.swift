internal import HoldfastBytes
internal import HoldfastStoreTools
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The digest that replicas compare: it covers the store's logical content, the applied index, the log's time, the
/// sessions and the numbering.
struct ReplicaDigest: Sendable {
    var position: AppliedPosition
    var digest: Hash128

    var text: String { digest.bytes.hex }

    /// The digest of a store as of its last commit.
    static func read(_ store: ReplayStore) async throws(HoldfastError) -> ReplicaDigest {
        try await store.read { (view) throws(HoldfastError) in try ReplicaDigest(view) }
    }

    init(_ view: borrowing StoreView) throws(HoldfastError) {
        let applied = try RaftRows.Applied.read(try view.row(RaftRows.appliedKey, in: .raft))
        var bytes = try StoreDigest(view).whole.bytes + applied.sum.bytes
        bytes.append(bigEndian: applied.index)
        bytes.append(bigEndian: applied.time.milliseconds)
        bytes.append(bigEndian: applied.version)
        bytes += applied.numbering?.encoded() ?? []
        position = applied.position
        digest = XXH3.hash128(bytes.span)
    }

    /// Verifies that the stored checksum of the sessions matches their rows.
    static func verifySessionChecksum(_ view: borrowing StoreView) throws(HoldfastError) {
        var (sum, applied) = (Hash128.zero, RaftRows.Applied())
        try view.forEachRaftRow { (subject, key, fields) throws(HoldfastError) in
            switch subject {
            case .applied: applied = try RaftRows.Applied.read(fields)
            case .digest: break
            default: sum = sum &+ RaftRows.hash(key, fields)
            }
        }
        guard sum == applied.sum else {
            throw HoldfastError(
                code: .damaged,
                message:
                    "The replica's store is damaged: the rows that deduplicate its clients' commands do not match their "
                    + "checksum. Replace this replica's state with a snapshot from another member."
            )
        }
    }

    /// The digests that were stored, by the index of the entry that stored them.
    static func stored(_ view: borrowing StoreView) throws(HoldfastError) -> [UInt64: String] {
        var digests: [UInt64: String] = [:]
        try view.forEachRaftRow { (subject, _, fields) in
            if case .digest(let index) = subject { digests[index] = fields.hex }
        }
        return digests
    }
}
