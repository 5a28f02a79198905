#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
package import ReplayStore
internal import SwiftProtobuf

extension EtcdLog {
    /// The client addresses of etcd's members, and the prefix of the log's keys.
    package var place: (endpoints: [String], prefix: String) {
        (cluster.configuration.endpoints, cluster.configuration.prefix)
    }

    /// Checks that etcd currently accepts writes.
    ///
    /// etcd can serve reads while it rejects all writes, for example when its quota is exhausted. This probe is a
    /// transaction that contains a write behind a condition that is never true. etcd treats it as a write, but it
    /// changes nothing.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`, and the reason.
    package func checkWrites() async throws(HoldfastError) {
        let key = keys.writeTest
        let request = WireTxnRequest.with {
            // No key has a negative revision, so this condition is always false, and the put is never executed.
            $0.compare = [.created(key, at: -1)]
            $0.success = [.put(key, [])]
        }
        do throws(RequestFailure) {
            _ = try await cluster.transact(request)
        } catch {
            throw error.last.unavailable
        }
    }
}
#endif
