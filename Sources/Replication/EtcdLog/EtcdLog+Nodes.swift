#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
package import ReplayStore

/// The process that runs a replica, as registered in etcd.
package struct NodeRecord: Codable, Sendable, Hashable {
    /// A random ID, drawn when the process started.
    package var process: String
    /// The address of its HTTP API.
    package var address: String
    /// The ID of a later process that tried to register under the same replica name, and must therefore exit.
    package var refused: String?
    /// A digest of each region's URL; nil if the process runs a release that does not register them.
    package var receivers: [String: UInt32]?

    /// Other releases read and write this JSON, so a key never changes, and a new property must be optional.
    private enum CodingKeys: String, CodingKey {
        case process = "process"
        case address = "address"
        case refused = "refused"
        case receivers = "receivers"
    }

    package init(process: String, address: String, refused: String?, receivers: [String: UInt32]) {
        self.receivers = receivers
        self.process = process
        self.address = address
        self.refused = refused
    }
}

/// The keys `node/<name>`, which record the process that runs each replica.
extension EtcdLog {
    /// The name of the leader; nil if there is none.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`.
    package func leader() async throws(HoldfastError) -> String? {
        try await read(keys.leader).kvs.first.map { String(decoding: $0.value, as: UTF8.self) }
    }

    /// The process that runs a replica; nil if none is registered.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable`; `invalidConfiguration` for an invalid name.
    package func node(_ name: String) async throws(HoldfastError) -> NodeRecord? {
        try await read(nodeKey(name)).kvs.first.flatMap { Self.node(Array($0.value)) }
    }

    /// Registers the process that runs a replica with a compare-and-swap, which expects the current record `present`.
    ///
    /// - Returns: Whether the key has the value `record` afterwards.
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`; `invalidConfiguration` for an invalid
    ///   name.
    package func setNode(
        _ name: String,
        to record: NodeRecord,
        from present: NodeRecord?
    ) async throws(HoldfastError) -> Bool {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        guard let value = try? encoder.encode(record) else { return false }
        let kept = try await update(nodeKey(name)) { current in
            current.flatMap(Self.node) == present ? Array(value) : nil
        }
        return kept.value == Array(value)
    }

    private func nodeKey(_ name: String) throws(HoldfastError) -> Key {
        Key(bytes: Array("\(cluster.configuration.prefix)node/\(try Self.validatedName(name))".utf8))
    }

    private static func node(_ value: [UInt8]) -> NodeRecord? {
        try? JSONDecoder().decode(NodeRecord.self, from: Data(value))
    }
}
#endif
