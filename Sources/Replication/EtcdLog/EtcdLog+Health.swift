#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
internal import HoldfastPlatform
internal import SwiftProtobuf

/// A period in which etcd, or one of its members, has not served this process.
package struct Outage: Sendable {
    private let began = ContinuousClock.now
    private var failure: CallFailure?

    package var milliseconds: Int64 { Int64((.now - began) / .milliseconds(1)) }
    /// The cause and its remedy, as sentences.
    package var advice: String { failure?.advice ?? CallFailure.silence }
    /// The cause alone, as a sentence without its full stop; nil until an attempt has failed.
    package var cause: String? { failure?.message }

    /// Records a failed attempt.
    ///
    /// A timeout does not show the cause, so it does not replace an earlier diagnosis.
    mutating func recordFailure(_ new: CallFailure) {
        if new.reason != .cancelled, !new.isUnexplained || failure?.remedy == nil { failure = new }
    }
}

/// The health of etcd and of its members, as this process sees it.
extension EtcdLog {
    private static let probeInterval = Duration.seconds(2)

    /// The current outage, which began with the first request after the last successful one; nil if there is none.
    package var outage: Outage? { cluster.outage }

    /// The configured members as `HOST:PORT`, each with its outage if only that member is failing.
    package var memberHealth: [(endpoint: String, outage: Outage?)] {
        let failing = failing.withLock { $0 }
        return cluster.configured.map { ("\($0.endpoint)", failing[$0.endpoint]) }
    }

    /// Probes each configured member regularly, and leaves a slow one, until the task is cancelled.
    ///
    /// Requests go to one member at a time, so the loss of another one would go unnoticed until it is needed.
    package func monitorMembers() async {
        guard cluster.configured.count > 1 else { return }
        await withDiscardingTaskGroup { group in
            for connection in cluster.configured {
                group.addTask { [self] in
                    while (try? await Task.sleep(for: Self.probeInterval)) != nil { await probe(connection) }
                }
            }
        }
    }

    func probe(_ connection: Connection) async {
        let timeout = cluster.configuration.attemptTimeout
        let request = WireRangeRequest.with { ($0.key, $0.keysOnly) = (Data(keys.head.bytes), true) }
        var outage: Outage? = failing.withLock { $0[connection.endpoint] } ?? Outage()
        var latency: Duration?
        do {
            // Do not authenticate here: all requests would wait for a token from a member that may be down.
            let call = Call(timeout: timeout, token: await cluster.tokens?.known, needsLeader: true)
            latency = try await ContinuousClock().measure { _ = try await connection.call(.range, request, call) }
            try cluster.checkMembership(of: connection)
            outage = nil
        } catch {
            latency = nil
            let failure = error as? CallFailure ?? CallFailure(error, wasSent: true, to: connection.endpoint)
            outage?.recordFailure(failure)
            // A member that refuses the request is working. While the whole cluster fails, no single one is to blame.
            let isClusterDown = Duration.milliseconds(cluster.outage?.milliseconds ?? 0) > timeout
            if !failure.isRetryable || failure.reason == .badToken || isClusterDown { outage = nil }
        }
        failing.withLock { $0[connection.endpoint] = outage }
        latencies.withLock { $0.add(latency, of: connection.endpoint) }
        if let faster = fasterMember(than: connection) { cluster.switchMember(from: connection, to: faster) }
    }

    /// A member that responds much faster than that of `connection`; nil if there is none.
    func fasterMember(than connection: Connection) -> Connection? {
        let endpoint = latencies.withLock { $0.fasterMember(than: connection.endpoint) }
        return cluster.configured.first { $0.endpoint == endpoint }
    }
}
#endif
