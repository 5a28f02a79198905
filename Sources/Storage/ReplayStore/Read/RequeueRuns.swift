private import HoldfastBytes
package import RegionFailover
package import ReplayFormat

/// Whether a store's ``RequeueRow``s say which of its entries were queued again.
enum RequeueValidity {
    /// They do; `trace` is nil in a store that has never needed them.
    case valid(trace: UInt64?)
    /// An earlier release has changed or copied the store, and these runs of each queue take the place of the rows.
    case replaced(by: [UInt32: [RequeueRun]])
}

extension StoreView {
    /// `kept` and `rows` are this view's retained changes, and the rows of all its regions.
    func requeueValidity(_ kept: RetainedChanges, _ rows: [RegionRow]) -> RequeueValidity {
        let trace = kept.requeueTraceHash(rows)
        do {
            let single = try row(RequeueLog.singleRowKey, in: .superblock)
            if let single, let runs = try RequeueLog.runs(inSingleRow: single.span, trace: trace) {
                return .replaced(by: runs)
            }
            let stored = try row(RequeueLog.traceKey, in: .superblock)
            if stored == [UInt8](bigEndian: trace) { return .valid(trace: trace) }
            if stored == nil, single == nil, trace == 0 { return .valid(trace: nil) }
        } catch {
            // A damaged row only withholds evidence, and 'holdfast check' reports it.
        }
        var runs: [UInt32: [RequeueRun]] = [:]
        for row in rows where row.nextPosition > 1 { runs[row.number] = [.unknown(1...(row.nextPosition - 1))] }
        return .replaced(by: runs)
    }

    /// The runs of a queue that cover `positions`, in ascending order.
    func requeueRuns(of queue: UInt32, covering positions: ClosedRange<UInt64>, _ kept: RetainedChanges)
        throws(HoldfastError) -> [RequeueRun]
    {
        switch requeueValidity(kept, try regionRows().map(\.1)) {
        case .valid(trace: nil): return []
        case .replaced(let runs): return runs[queue] ?? []
        case .valid: break
        }
        let (prefix, first) = (
            RequeueRow.prefix(queue: queue), RequeueRow.key(queue: queue, first: positions.lowerBound)
        )
        let start = try key(upTo: first, in: .superblock).flatMap { $0.starts(with: prefix) ? $0 : nil } ?? first
        var runs: [RequeueRun] = []
        try scan(.superblock, from: start) { (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix) else { return false }
            guard let row = try? RequeueRow.read(key, value) else {
                runs = [.unknown(positions)]
                return false
            }
            runs += row.runs
            return row.positions.upperBound < positions.upperBound
        }
        return runs
    }

    /// Whether a region is marked as needing a resync for a reason other than a move out of its queue.
    package func hasLostWrites(_ region: RegionID) throws(HoldfastError) -> Bool {
        guard let row = try regionRow(region) else { throw .unknownRegion(region) }
        guard row.needsResync else { return false }
        let kept = retainedChanges()
        // An earlier release does not record that a mark has got a second cause.
        guard case .valid = requeueValidity(kept, try regionRows().map(\.1)) else { return true }
        return !kept.markedByMove.contains(row.number)
    }

    /// All rows of the record of requeued entries, for a copy of the store.
    package func requeueLog() throws(HoldfastError) -> RequeueLog {
        var log = RequeueLog()
        try scan(.superblock, from: RequeueLog.singleRowKey) { (key, value) throws(HoldfastError) in
            if RequeueLog.has(key: key) { log.add(try? Row.open(value, key: key, in: .superblock), key: key) }
            return true
        }
        return log
    }
}

extension RequeueRun {
    fileprivate static func unknown(_ positions: ClosedRange<UInt64>) -> Self {
        Self(positions, from: .unknown(at: positions.lowerBound))
    }
}

extension [RequeueRun] {
    /// Where the entry or the dead letter at a position came from; nil if it was not queued again.
    func provenance(at position: UInt64) -> Provenance? {
        let index = partitionPoint { $0.positions.upperBound >= position }
        return index < count && self[index].positions.contains(position) ? self[index].provenance(at: position) : nil
    }
}
