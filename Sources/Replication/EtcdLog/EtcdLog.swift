#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
internal import HoldfastPlatform
public import Logging
public import RaftApply
public import ReplayStore

/// A replicated log on an etcd cluster.
///
/// Each entry is stored under its own key. One transaction writes that key together with the key `head`, and the
/// transaction's revision is the entry's index. Indices have gaps, because reports, leases and deletions also advance
/// etcd's revision. Entries have no terms.
///
/// The log verifies that no watch skips an entry, but trusts the rest. On a shared cluster, give the log its own user
/// and prefix. On an untrusted network, set ``EtcdConfiguration/tls``.
///
/// The log connects on first use; call ``close()`` when you have finished with it. If it is created on a SwiftNIO event
/// loop, its connections use that loop.
///
/// Each entry increments the version of the key `head` in etcd, and a replica applies an entry from a watch only if it
/// has the next version. After a gap, it reads again from its last entry. Each watch has a range of its own, so
/// `etcd grpc-proxy` cannot merge it with another one. If the revisions are compacted or a watch stays silent, the
/// replica lists the entries' keys instead, and trusts etcd to list all of them.
public final class EtcdLog: ReplicatedLog {
    let cluster: Cluster
    let keys: LogKeys
    /// The ID of this process's last leader lease, if revoking it failed because etcd did not respond.
    let unrevoked = Lock<Int64?>(nil)
    /// The time in the key `compaction` when this process last read or wrote it.
    let compactionTime = Lock<Int64?>(nil)
    /// The configured members that do not serve this process, as ``monitorMembers()`` finds them.
    let failing = Lock<[Endpoint: Outage]>([:])
    let latencies = Lock(MemberLatencies())

    /// Creates a log; it connects at the first call.
    ///
    /// - Parameters:
    ///   - configuration: The cluster.
    ///   - logger: Receives a message when the log switches to another member, and when a watch ends.
    /// - Throws: `HoldfastError` with `invalidConfiguration`, also for certificates that cannot be read.
    public init(_ configuration: EtcdConfiguration, logger: Logger = Logger(label: "holdfast")) throws(HoldfastError) {
        cluster = try Cluster(configuration, EtcdLogging(logger: logger))
        keys = LogKeys(prefix: configuration.prefix)
    }

    /// Returns the log's identity, which is etcd's cluster ID followed by 16 random bytes.
    ///
    /// The cluster ID alone is not enough: etcd derives it from the members' addresses, so a cluster that is recreated
    /// at the same addresses has the same ID. The first member to make this call generates the random bytes and stores
    /// them.
    ///
    /// `lastIndex` is the index of the last entry, not etcd's revision. The revision advances with every report, so it
    /// would hide that the cluster had been restored from an older state.
    public func identity() async throws(HoldfastError) -> LogIdentity {
        do throws(RequestFailure) { try await cluster.findLog() } catch { throw error.ofRead }
        let drawn = SessionID(index: .random(in: 0...(.max)), nonce: .random(in: 0...(.max))).description
        let kept = try await update(keys.logID, isWrite: false) { current in current == nil ? Array(drawn.utf8) : nil }
        let head = try await read(keys.head, keysOnly: true)
        // A new replica stores the identity for good, so it must not depend on a single response.
        guard head.header.clusterID == kept.header.clusterID else {
            throw HoldfastError(
                code: .logUnavailable,
                message:
                    "Two responses of etcd have different cluster IDs. If this repeats, check that all endpoints, and "
                    + "all members behind a proxy, belong to one cluster."
            )
        }
        cluster.id = head.header.clusterID
        return LogIdentity(cluster: Self.identity(kept.value, kept.header), lastIndex: Self.lastIndex(in: head))
    }

    /// Avoids the endpoints of other etcd clusters from the first request on, given the identity in a replica's store.
    package func expect(_ identity: [UInt8]) { cluster.id = Self.number(identity.prefix(8)) }

    /// The identity of the log whose key `log-id` has `value`.
    static func identity(_ value: [UInt8], _ header: WireResponseHeader) -> [UInt8] {
        // A stored value that is not 32 hexadecimal digits still identifies the log, so use its raw bytes.
        let id = SessionID(String(decoding: value, as: UTF8.self))
        let bytes = id.map { Election.bytes($0.index) + Election.bytes($0.nonce) } ?? Array(value.prefix(56))
        return Election.bytes(header.clusterID) + bytes
    }

    /// Returns the index of the last entry, which serves as the read index.
    ///
    /// A member that has applied this index sees every entry that was committed before the call. The call costs one
    /// linearizable read.
    public func barrier() async throws(HoldfastError) -> UInt64 {
        Self.lastIndex(in: try await read(keys.head, keysOnly: true))
    }

    private static func lastIndex(in head: WireRangeResponse) -> UInt64 {
        head.kvs.first.map { UInt64(max($0.modRevision, 0)) } ?? 0
    }

    /// Closes every connection.
    ///
    /// Waiting calls and the iterators of ``entries(after:)`` end with `logUnavailable` or `outcomeUnknown`.
    public func close() async { await cluster.close() }
}
#endif
