import Holdfast

/// The writes that one queue owes its receiver, and the checks of what arrives.
///
/// It deduplicates, because delivery is at least once.
final class Inbox: @unchecked Sendable {
    private struct Record {
        let write: OutstandingWrite
        /// The number of restores before the write was made.
        let history: Int
        /// The time during which it can have been queued, which is that of the successful call once there is one.
        var period = now...Int64.max
        var position: UInt64?
    }

    private let region: RegionID
    private let cluster: Cluster
    private var records: [WriteIdentity: Record] = [:]
    /// The calls that have acknowledged the writes which have not arrived yet.
    private var awaited: [WriteIdentity: ClosedRange<Int64>] = [:]
    private var last: (history: Int, position: UInt64)?
    private var lastSequences: [RegionID: UInt64] = [:]

    init(_ region: RegionID, _ cluster: Cluster) {
        self.region = region
        self.cluster = cluster
    }

    /// When the oldest write that must still arrive was acknowledged.
    var waitingSince: Int64? { awaited.values.filter { !cluster.mayHaveUndone($0) }.map(\.upperBound).min() }

    func willAppend(_ write: OutstandingWrite) {
        records[write.identity] = Record(write: write, history: cluster.history)
    }

    /// Records that a call, which began at `start`, has acknowledged the write.
    func didAppend(_ write: OutstandingWrite, since start: Int64) {
        records[write.identity]?.period = start...now
        if records[write.identity]?.position == nil { awaited[write.identity] = start...now }
    }

    func receive(_ entries: some Sequence<QueueEntry>) {
        for entry in entries {
            let (write, name) = (entry.write, "write \(entry.write.sequence) of \(entry.write.origin)")
            guard let record = records[write.identity], record.write == write else { report.fail("Changed: \(name).") }
            checkPosition(entry.position, of: record, name)
            guard record.position == nil else {
                report.count(.repeatedBatch)
                continue
            }
            // A member that has not been rolled back yet can still send a write that the others have undone.
            if write.sequence < lastSequences[write.origin, default: 0], !cluster.mayHaveUndone(record.period) {
                report.fail("Out of order: \(name).")
            }
            records[write.identity]?.position = entry.position
            lastSequences[write.origin] = max(write.sequence, lastSequences[write.origin, default: 0])
            awaited[write.identity] = nil
        }
    }

    private func checkPosition(_ position: UInt64, of record: Record, _ name: String) {
        // A write from before a rollback can arrive with its position from before or from after it.
        guard record.history == cluster.history else {
            last = nil
            return
        }
        if let first = record.position {
            if first != position { report.fail("Queued twice: \(region) has received \(name) again.") }
            return
        }
        if let last, last.history == record.history, position != last.position + 1 {
            report.fail("Lost: \(region) has received position \(position) after \(last.position).")
        }
        last = (record.history, position)
    }
}
