private import FoundationEssentials
internal import HoldfastPlatform
internal import HoldfastTextFormats

/// Asks the other replicas for their readiness at the addresses that they advertise.
///
/// That finds an address from which no snapshot could be fetched before one is needed. It also explains why a replica
/// has stopped reporting, which it cannot say through etcd.
final class ReplicaContacts: Sendable {
    struct Contact: Sendable, Codable {
        /// Why the last request got no response from the replica; nil if it got one.
        var failure: String?
        /// The number of consecutive failures during which the replica was reporting to etcd.
        var failures = 0
        /// What the replica gives as the reason why it is not ready.
        var obstacle: String?
    }

    private static let (intervalSeconds, timeoutMilliseconds): (Int, Int64) = (3, 3000)

    private let contacts = Lock<[String: Contact]>([:])

    /// The result of the last request to each replica, by name.
    var all: [String: Contact] { contacts.withLock { $0 } }

    /// Polls the other replicas until the task is cancelled.
    func pollUntilCancelled(_ backend: ReplicaBackend, _ peers: any NodeCluster) async throws {
        while true {
            try await Task.sleep(for: .seconds(Self.intervalSeconds))
            guard let progress = await backend.progress(within: Self.timeoutMilliseconds) else { continue }
            let found = await withTaskGroup(of: (String, Contact?).self) { group in
                for replica in progress.replicas where replica.member != backend.name {
                    let isReporting = progress.reporting.contains(replica.member)
                    group.addTask { (replica.member, await self.contact(replica, isReporting: isReporting, peers)) }
                }
                return await group.reduce(into: [String: Contact]()) { $0[$1.0] = $1.1 }
            }
            contacts.withLock { $0 = found }
        }
    }

    private func contact(_ replica: ClusterStatus.Replica, isReporting: Bool, _ cluster: any NodeCluster) async
        -> Contact?
    {
        guard let address = replica.address, !isWildcard(url: address) else { return nil }
        let name = replica.member
        let failure: String
        do {
            let fields = try await cluster.get(address + "/ready", within: Self.timeoutMilliseconds).members
            guard let other = fields?["member"]?.stringValue, other != name else {
                return Contact(obstacle: fields?["message"]?.stringValue)
            }
            failure = "'\(printable(other))' responds there"
        } catch {
            failure = "\(error)"
        }
        let failures = isReporting ? (all[name]?.failures ?? 0) + 1 : 0
        return Contact(failure: failure, failures: failures)
    }
}

/// Whether the host of a URL is `0.0.0.0` or `::`, which on every machine leads to that machine itself.
package func isWildcard(url: String) -> Bool {
    ["0.0.0.0", "::"].contains(URL(string: url)?.host() ?? "")
}
