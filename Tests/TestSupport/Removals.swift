package import Holdfast
package import ReplayFormat
import ReplayStore

extension FailoverCommand {
    /// The command that removes the entries at `positions` from the queue with the number `queue`.
    package static func remove(_ action: Removal.Action, _ positions: [UInt64], of region: RegionID, queue: UInt32)
        -> Self
    {
        let sorted = Set(positions).sorted()
        let selected = (sorted.first ?? 0)...(sorted.last ?? 0)
        let intent = Removal.Intent(action, region, queue: queue, positions: selected, cause: LeadCause(by: "a test"))
        return .remove(RemovalStep(intent, sorted.map { $0...$0 }))
    }
}
