#if Etcd
import Holdfast
import RaftApply
import Synchronization

/// How often this replica has made another region the acting primary, by reason.
///
/// Only one replica counts each failover, so the sum over all replicas is the total.
final class Failovers: Sendable {
    enum Reason: String, CaseIterable {
        /// This replica led, and replaced a silent primary.
        case automatic
        /// A client has asked for a failover.
        case demanded
        /// A client has asked for a switchover.
        case switchover
    }

    private let counts = Mutex<[Reason: UInt64]>([:])

    /// Counts a change that a client has asked for.
    func count(_ promotion: Promotion) {
        let isSwitchover = promotion.events.contains { if case .switchedOver = $0.kind { true } else { false } }
        counts.withLock { $0[isSwitchover ? .switchover : .demanded, default: 0] += 1 }
    }

    func count(_ reason: Reason, of replica: Replica) -> UInt64 {
        if reason == .automatic { return replica.automaticFailovers }
        return counts.withLock { $0[reason, default: 0] }
    }
}
#endif
