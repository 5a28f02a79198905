#if Etcd
internal import EtcdProtocol
internal import FoundationEssentials
package import ReplayStore
internal import SwiftProtobuf

extension EtcdLog {
    /// The client addresses of etcd's members, and the prefix of the log's keys.
    package var place: (endpoints: [String], prefix: String) {
        (cluster.configuration.endpoints, cluster.configuration.prefix)
    }

    /// Returns if etcd takes writes now.
    ///
    /// Reads can go on while it refuses each write, for example when its space is used up. So this sends a transaction
    /// that could write, although its condition never holds: it needs everything that a write needs, and changes
    /// nothing.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`, and the reason.
    package func checkWrites() async throws(HoldfastError) {
        let key = keys.writeTest
        let request = WireTxnRequest.with {
            // No revision is negative.
            $0.compare = [.created(key, at: -1)]
            $0.success = [.put(key, [])]
        }
        do throws(Unanswered) {
            _ = try await cluster.transact(request)
        } catch {
            throw error.last.unavailable
        }
    }
}
#endif
