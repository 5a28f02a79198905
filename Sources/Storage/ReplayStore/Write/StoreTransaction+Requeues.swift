private import HoldfastBytes
internal import RegionFailover
package import ReplayFormat

// Maintains the ``RequeueRow``s, which record the entries that are older than their positions suggest.
//
// The rows are only evidence for the operator's commands, and replicas need not agree on them. So a damaged row never
// fails a transaction.

extension StoreTransaction {
    /// Queues writes that have been in a queue before, and records that, together with the receipt of a move.
    package mutating func append(_ call: AppendCall, as requeue: Requeue) throws(HoldfastError) -> [AppendReceipt] {
        if let receipt = requeue.receipt { for region in call.regions { try checkQueue(receipt.queue, of: region) } }
        for check in requeue.checks { try complete(check, isRetry: false) { call.keys } }
        let results = try append(call)
        for (region, result) in zip(call.regions, results) {
            var known = requeue.provenances.makeIterator()
            var duplicates = result.duplicates[...]
            var sources: [Provenance?] = []
            for index in 0..<call.writes.count {
                let source = known.next()
                if duplicates.first == index { duplicates.removeFirst() } else { sources.append(source) }
            }
            // A move appends writes in their source order, so the first one has the lowest source position.
            if requeue.receipt != nil, case let first?? = sources.first {
                try invalidateOrderEvidence(conflictingWith: first)
            }
            try logRequeues(from: sources, at: result.positions.lowerBound, of: try queue(region))
        }
        if let receipt = requeue.receipt {
            core.history.retained.add(receipt)
            core.running.retainedChangesAreDirty = true
            forceCommit()
        }
        return results
    }

    /// Records the entries from the position `first` on as queued again, each with its provenance if that is known.
    ///
    /// Any other entry has arrived from elsewhere. Its position orders it in this queue, but it has no time of
    /// acceptance.
    mutating func logRequeues(from sources: [Provenance?], at first: UInt64, of queue: QueueState) throws(HoldfastError)
    {
        guard !sources.isEmpty else { return }
        try migrateRequeueRows()
        let number = queue.row.number
        let runs = zip(first..., sources).map { position, source in
            RequeueRun(
                position...position,
                from: source ?? Provenance(queue: number, position: position, isFirst: true)
            )
        }
        // Continue the last row, unless its entries have left and only dead letters keep it.
        let last = try? requeueRow(upTo: first, of: number)?.get()
        let isOpen = last.map { (queue.row.headPosition..<first).contains($0.positions.upperBound) } ?? false
        try store(runs, after: isOpen ? last : nil, of: number)
        queue.requeues.dueAfter = min(queue.requeues.dueAfter, first)
    }

    /// Where the dead letters at `positions`, which must be ascending, came from; nil for those that were new.
    mutating func provenances(at positions: [UInt64], of queue: UInt32) throws(HoldfastError) -> [Provenance?] {
        try migrateRequeueRows()
        guard case .valid(trace: _?) = core.requeues else { return positions.map { _ in nil } }
        var row: RequeueRow?
        return try positions.map { (position) throws(HoldfastError) in
            if row?.positions.contains(position) != true {
                let found = try requeueRow(upTo: position, of: queue)
                if case .failure = found { return .unknown(at: position) }
                row = try? found?.get()
            }
            return row?.runs.provenance(at: position)
        }
    }

    /// The last row of a queue that begins at or before `position`; nil if there is none.
    private func requeueRow(upTo position: UInt64, of queue: UInt32) throws(HoldfastError)
        -> Result<RequeueRow, FormatError>?
    {
        guard let pair = try core.rows.pair(upTo: RequeueRow.key(queue: queue, first: position), in: .superblock),
            pair.key.starts(with: RequeueRow.prefix(queue: queue))
        else { return nil }
        return Result { () throws(FormatError) in try RequeueRow.read(pair.key, pair.value.span) }
    }

    private mutating func store(_ runs: [RequeueRun], after last: RequeueRow?, of queue: UInt32) throws(HoldfastError) {
        var rows = last.map { [$0] } ?? []
        for run in runs where rows.isEmpty || !rows[rows.count - 1].add(run) {
            rows.append(RequeueRow(queue: queue, run))
        }
        for row in rows { try put(row.encoded(), key: row.key, in: .superblock) }
        core.running.requeuesChanged = true
    }

    /// Invalidates the evidence of order that conflicts with a write that has just been moved here from `source`.
    ///
    /// If writes with higher positions arrived earlier from the same queue of another store, that store may have been
    /// rolled back and have reused the lower position. The earlier arrivals may then be older, so they lose `isFirst`.
    private mutating func invalidateOrderEvidence(conflictingWith source: Provenance) throws(HoldfastError) {
        guard let store = source.store else { return }
        // The receipts usually show that no higher position has arrived, which saves reading all rows for each batch.
        let name = "\(store)/\(source.queue)"
        let receipts = core.history.retained.moves.filter { $0.sourceQueue.prefix { $0 != " " } == name }
        guard receipts.isEmpty || receipts.contains(where: { $0.through > source.position }) else { return }
        try migrateRequeueRows()
        var changed: [RequeueRow] = []
        try scan(.superblock, from: RequeueRow.keyPrefix) { (key, value) throws(HoldfastError) in
            guard let stored = try? RequeueRow.read(key, value) else { return true }
            var row = stored
            for (index, run) in stored.runs.enumerated() where run.start.isInQueue(of: source) {
                guard run.provenance(at: run.positions.upperBound).position > source.position else { continue }
                row.runs[index].start.isFirst = false
            }
            if row != stored { changed.append(row) }
            return true
        }
        for row in changed { try put(row.encoded(), key: row.key, in: .superblock) }
    }

    // MARK: Deleting rows

    /// The maximum number of one queue's rows that a transaction examines, which keeps an acknowledgement small.
    private static var trimmedRowsMax: Int { 4096 }

    /// Deletes the rows of a queue whose entries have all left, and are not dead letters.
    private mutating func trimRequeues(of queue: QueueState) throws(HoldfastError) {
        let number = queue.row.number
        let head = queue.row.headPosition
        let prefix = RequeueRow.prefix(queue: number)
        var passed: [(key: [UInt8], positions: ClosedRange<UInt64>)] = []
        var next = RequeueTrim(from: head, dueAfter: .max)
        try scan(.superblock, from: RequeueRow.key(queue: number, first: queue.requeues.from)) {
            (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix) else { return false }
            guard let positions = (try? RequeueRow.read(key, value))?.positions else { return true }
            guard positions.upperBound < head, passed.count < Self.trimmedRowsMax else {
                next = RequeueTrim(from: min(head, positions.lowerBound), dueAfter: positions.upperBound)
                return false
            }
            passed.append((key, positions))
            return true
        }
        for (key, positions) in passed {
            guard try !hasDeadLetter(in: positions, of: queue.row) else { continue }
            try delete(key, in: .superblock)
        }
        queue.requeues = next
    }

    private func hasDeadLetter(in positions: ClosedRange<UInt64>, of row: RegionRow) throws(HoldfastError) -> Bool {
        guard row.counters.dead > 0 else { return false }
        var isFound = false
        try scan(.dead(row.number), from: Key.number(positions.lowerBound)) { (key, _) throws(HoldfastError) in
            isFound = !Key.number(positions.upperBound).precedes(key)
            return false
        }
        return isFound
    }

    /// Lets this transaction delete the rows that the dead letters from `position` on have kept until now.
    func releaseRequeues(from position: UInt64, of queue: QueueState) {
        let first = (try? requeueRow(upTo: position, of: queue.row.number)?.get())?.positions.lowerBound ?? position
        queue.requeues = RequeueTrim(from: min(first, queue.requeues.from), dueAfter: 0)
    }

    /// Deletes all rows of a queue that is being removed.
    mutating func removeRequeues(of queue: UInt32) throws(HoldfastError) {
        try migrateRequeueRows()
        try deleteRequeues(withPrefix: RequeueRow.prefix(queue: queue))
        // The queue's retries are a part of the trace.
        if case .valid(trace: _?) = core.requeues { core.running.requeuesChanged = true }
    }

    private mutating func deleteRequeues(withPrefix prefix: [UInt8]) throws(HoldfastError) {
        var keys: [[UInt8]] = []
        try scan(.superblock, from: prefix) { (key, _) throws(HoldfastError) in
            if key.starts(with: prefix) { keys.append(key) }
            return key.starts(with: prefix)
        }
        for key in keys { try delete(key, in: .superblock) }
    }

    // MARK: The trace

    /// Rewrites all rows if an earlier release has changed or copied the store since they were written.
    private mutating func migrateRequeueRows() throws(HoldfastError) {
        guard case .replaced(let all) = core.requeues else { return }
        try deleteRequeues(withPrefix: RequeueRow.keyPrefix)
        // That release may also have dropped entries of a queue that a move had marked.
        if !core.history.retained.markedByMove.isEmpty { try delete(RetainedChanges.markedByMoveKey, in: .superblock) }
        core.history.retained.markedByMove = []
        for number in core.queues.values.map(\.row.number).sorted() {
            try store(all[number] ?? [], after: nil, of: number)
        }
        core.requeues = .valid(trace: nil)
        try storeRequeueTrace()
    }

    private mutating func storeRequeueTrace() throws(HoldfastError) {
        guard case .valid(let stored) = core.requeues else { preconditionFailure("the rows were not rewritten") }
        let trace = core.history.retained.requeueTraceHash(core.queues.values.map(\.row))
        guard trace != stored, trace != 0 || stored != nil || core.running.requeuesChanged else { return }
        if stored == nil { try put(RequeueLog.invalidSingleRow, key: RequeueLog.singleRowKey, in: .superblock) }
        try put([UInt8](bigEndian: trace), key: RequeueLog.traceKey, in: .superblock)
        core.requeues = .valid(trace: trace)
    }

    /// Brings the rows and their trace up to date, at the end of a transaction that has changed something.
    mutating func finishRequeues() throws(HoldfastError) {
        try migrateRequeueRows()
        if core.running.retainedChangesAreDirty || core.running.requeuesChanged { try storeRequeueTrace() }
        guard case .valid(trace: _?) = core.requeues else { return }
        for queue in core.running.touchedQueues
        where !queue.isRemoved && queue.row.headPosition > queue.requeues.dueAfter {
            try trimRequeues(of: queue)
        }
    }
}

/// How far the deletion of a queue's ``RequeueRow``s has got.
struct RequeueTrim {
    /// The rows that begin before this position have been deleted, or are kept by dead letters.
    var from: UInt64 = 0
    /// No further row can be deleted until the head has passed this position.
    var dueAfter: UInt64 = 0
}
