private import HoldfastBytes

/// Identifies one generation of an outbox plug's state, so that the controller notices a wipe or a rollback.
public struct OutboxIdentity: Sendable, Hashable {
    /// A hash of the name of the plug's cluster, which tells the shards of a region apart.
    public var cluster: UInt64
    /// A random number that changes when the cluster is created again or rolled back.
    public var nonce: UInt64

    /// Creates an identity from the numbers that your transport has received.
    public init(cluster: UInt64, nonce: UInt64) {
        self.cluster = cluster
        self.nonce = nonce
    }
}

/// The outbox plugs of one region, as its controller knows them: a part of the ``DeliveryRecord``.
package struct KnownOutboxes: Sendable, Hashable {
    private struct Entry: Sendable, Hashable {
        let identity: OutboxIdentity
        var isAccepted: Bool
    }

    private static let countMax = 1024

    /// The oldest one comes first.
    private var entries: [Entry] = []

    package init() {}

    /// Whether the outbox may get leases; nil if it has not been added.
    package func accepts(_ identity: OutboxIdentity) -> Bool? { entries.first { $0.identity == identity }?.isAccepted }

    /// Adds an outbox unless it is known, and accepts it if it is the first of its cluster.
    package mutating func add(_ identity: OutboxIdentity) {
        guard accepts(identity) == nil else { return }
        let isFirst = !entries.contains { $0.identity.cluster == identity.cluster }
        entries = entries.suffix(Self.countMax - 1) + [Entry(identity: identity, isAccepted: isFirst)]
    }

    /// Forgets the outboxes, so that the next one of each cluster is accepted.
    ///
    /// It keeps the halves of a split shard, which share a cluster, unless one of that cluster was refused.
    ///
    /// `keepingAll`: Whether to accept them all instead if one was refused, as after such a split.
    mutating func reset(keepingAll: Bool) {
        guard !keepingAll || entries.allSatisfy(\.isAccepted) else {
            entries = entries.map { Entry(identity: $0.identity, isAccepted: true) }
            return
        }
        let splits = Dictionary(grouping: entries, by: \.identity.cluster).filter {
            $0.value.count > 1 && $0.value.allSatisfy(\.isAccepted)
        }
        entries.removeAll { splits[$0.identity.cluster] == nil }
    }

    func encoded() -> [UInt8] {
        var bytes = [UInt8](bigEndian: UInt16(entries.count))
        for entry in entries { bytes += entry.identity.encoded() + [entry.isAccepted ? 1 : 0] }
        return bytes
    }

    init(_ reader: inout ByteReader) throws(FormatError) {
        for _ in 0..<(try reader.number(UInt16.self, "outboxes")) {
            entries.append(Entry(identity: try OutboxIdentity(&reader), isAccepted: try reader.flag("accepted")))
        }
    }
}

extension OutboxIdentity {
    package func encoded() -> [UInt8] { [UInt8](bigEndian: cluster) + [UInt8](bigEndian: nonce) }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        self.init(cluster: try reader.number(UInt64.self, "cluster"), nonce: try reader.number(UInt64.self, "nonce"))
    }
}
