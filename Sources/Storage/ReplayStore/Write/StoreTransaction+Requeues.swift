private import Bytes
internal import RegionFailover
package import ReplayFormat

// Maintains the ``RequeueLog``, which records the entries that are older than their positions suggest.

extension StoreTransaction {
    /// Queues writes that have been in a queue before, and records that, together with the receipt of a move.
    package mutating func append(_ call: AppendCall, as requeue: Requeue) throws(HoldfastError) -> [AppendReceipt] {
        if let receipt = requeue.receipt { for region in call.regions { try checkQueue(receipt.queue, of: region) } }
        let results = try append(call)
        for (region, result) in zip(call.regions, results) {
            var (known, duplicates) = (requeue.provenances.makeIterator(), result.duplicates[...])
            var sources: [Provenance?] = []
            for index in 0..<call.writes.count {
                let source = known.next()
                if duplicates.first == index { duplicates.removeFirst() } else { sources.append(source) }
            }
            // A move appends writes in their source order, so the first one has the lowest source position.
            if case let first?? = sources.first { core.changesKept.requeues.noteArrival(from: first) }
            try logRequeues(from: sources, at: result.positions.lowerBound, of: try queue(region))
        }
        if let receipt = requeue.receipt {
            core.changesKept.add(receipt)
            core.keptChanged = true
            touch()
        }
        return results
    }

    /// Records the entries from the position `first` on as queued again, each with its provenance if that is known.
    mutating func logRequeues(from sources: [Provenance?], at first: UInt64, of queue: QueueState) throws(HoldfastError)
    {
        guard !sources.isEmpty else { return }
        var oldest = min(queue.row.headPosition, first)
        if queue.row.counters.dead > 0 {
            try scan(.dead(queue.row.number)) { (key, _) throws(HoldfastError) in
                oldest = min(oldest, (try? Key.number(from: key.span)) ?? 0)
                return false
            }
        }
        core.changesKept.requeues.forget(before: oldest, of: queue.row.number)
        for (position, source) in zip(first..., sources) {
            core.changesKept.requeues.add(position, of: queue.row.number, from: source)
        }
        core.requeuesChanged = true
    }

    /// Writes the log if it has changed, or if the store's other records of retries and moves have.
    mutating func storeRequeues() throws(HoldfastError) {
        let trace = core.changesKept.requeueTrace(core.queues.values.map(\.row))
        guard core.requeuesChanged || trace != core.changesKept.requeues.trace ?? 0 else { return }
        (core.changesKept.requeues.trace, core.requeuesChanged) = (trace, false)
        try put(core.changesKept.requeues.encoded(), key: RequeueLog.key, in: .superblock)
    }
}
