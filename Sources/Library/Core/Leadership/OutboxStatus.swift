internal import HoldfastTextFormats
internal import RegionFailover
package import ReplayStore

/// The state of a plug that is one region's outbox, and takes its leases from a controller elsewhere.
package struct OutboxStatus: Sendable, Hashable {
    package let controller: String
    package let lease: LeadKeeper.Status

    package init(controller: String, lease: LeadKeeper.Status) {
        self.controller = controller
        self.lease = lease
    }

    package var gauges: [(name: ReplicaMetricName, value: Bool)] {
        [(.leaseHeld, lease.isHeld), (.leaseWaitsForBacklog, lease.waitsForBacklog)]
    }

    var jsonFields: JSONFields {
        [
            "controller": controller, "held": lease.isHeld, "waitsForBacklog": lease.waitsForBacklog,
            "actingPrimary": lease.lead?.region, "epoch": lease.lead?.epoch, "failure": lease.failure,
        ]
    }
}

extension ControlTarget {
    /// Throws if this is an outbox, whose own primary and epoch mean nothing to the other regions.
    func checkIsController() throws(HoldfastError) {
        guard let outbox else { return }
        throw HoldfastError(
            code: .illegalTransition,
            message:
                "This plug is a region's outbox, and does not decide which region is the primary. Nothing was changed. "
                + "Send the request to the controller at \(outbox.controller)."
        )
    }
}
