#if Etcd
internal import RaftApply
internal import ReplayStore

/// One replica's period as the leader, identified by the etcd revision at which it created the key `leader`.
///
/// The token of a ``Leadership`` is this revision.
struct Election: Sendable {
    let revision: Int64

    init(revision: Int64) { self.revision = revision }

    init(_ leadership: Leadership) throws(HoldfastError) {
        guard leadership.token.count == 8 else {
            throw HoldfastError(code: .notLeader, message: "The leadership is from another log. Nothing was proposed.")
        }
        revision = Int64(bitPattern: leadership.token.reduce(0) { $0 << 8 | UInt64($1) })
    }

    var token: [UInt8] { Self.bytes(UInt64(bitPattern: revision)) }

    /// The number as 8 bytes, big-endian.
    static func bytes(_ number: UInt64) -> [UInt8] {
        (0..<8).map { UInt8(truncatingIfNeeded: number >> (56 - 8 * $0)) }
    }
}
#endif
