import HoldfastCore
import HoldfastTextFormats
import RaftApply

extension Diagnostics {
    /// Reports the writes that a plug's application has committed, but that could not be queued.
    ///
    /// `state`: The store's state; nil if it cannot be read, as before the deployment is configured.
    mutating func checkUnqueued(_ records: [UnqueuedWrites], _ state: StoreState?) {
        // A replica's own directory stays valid when it installs a snapshot, unlike that of its current store.
        let member = shellQuoted(StoreLocation(store).socket)
        for record in records {
            let arguments = "\(member) --region \(record.region)"
            var steps = [Self.repair(of: record, state, add: "holdfast region add \(arguments)")]
            if state?.machine.leases.awaitsPrimary == true {
                steps.append("Name the primary before you go on, because the first mark that you clear chooses it.")
            }
            steps.append(ResyncAdvice.steps(store: member, region: "\(record.region)"))
            let condition = isServed ? "" : ", and needs a running member that serves its control socket"
            steps.append("Step 4 also removes this record, even for an unknown region\(condition).")
            addFinding(.warn, check: "unqueued writes", message: "\(record).", action: steps.joined(separator: " "))
        }
    }

    /// How to remove the cause, and to get the missing data to its region; `add` is the command that adds the region.
    private static func repair(of record: UnqueuedWrites, _ state: StoreState?, add: String) -> String {
        guard record.region != RaftPlug.invalidRegion else {
            return "The application has passed a name that no region can have, which its log shows. Correct the "
                + "application, and resynchronise the region that should have received it."
        }
        guard let state else { return "Configure the deployment, and resynchronise the region." }
        guard state.wal == nil else {
            return "Stop the application from queueing writes with its own entries, and repeat the missing writes "
                + "through write-ahead replication."
        }
        let regions = state.queues.map(\.region)
        guard regions.contains(record.region) else {
            return "The regions are \(regions.text). If the name is misspelt or obsolete, correct the application; if "
                + "the region is new, add it (\(add)). Resynchronise the region that should have received it."
        }
        return "Make the application check each append before it proposes the entry, and resynchronise the region."
    }
}
