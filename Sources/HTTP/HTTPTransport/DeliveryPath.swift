package import HoldfastCore
private import HoldfastTextFormats

/// The value of the header `Holdfast-Via`: the queue that sends a request, and those that have forwarded it.
package struct DeliveryPath: Sendable, Hashable, CustomStringConvertible {
    package static let header = "Holdfast-Via"
    /// The environment variable that has the same value for the command of `holdfast replay --exec`.
    package static let variable = "HOLDFAST_VIA"
    /// The error code with which a node refuses a request whose path leads in a circle.
    package static let loopCode = "deliveryLoop"

    private var queues: [String] = []

    package init() {}

    package init(header: String) { queues = header.split(separator: ",").map(\.trimmingWhitespace) }

    package var count: Int { queues.count }
    package var hasLoop: Bool { Set(queues).count < queues.count }
    package var description: String { queues.joined(separator: ", ") }

    /// Extends the path by a queue, which has the same name on all replicas because they share their store ID.
    package func appending(_ region: RegionID, of store: StoreID) -> Self {
        var path = self
        path.queues.append("\(store)/\(region)")
        return path
    }
}
