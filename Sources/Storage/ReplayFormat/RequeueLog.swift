private import HoldfastBytes

/// The superblock's rows that record which entries were queued again, as a copy of the store carries them.
///
/// Such an entry is older than its position and its time suggest. Earlier releases queue entries again without updating
/// the ``RequeueRow``s, and omit them from copies. The rows are therefore valid only while the row ``traceKey`` has the
/// store's current trace, which is a hash of everything that retries and moves leave behind in any release.
package struct RequeueLog: Sendable, Hashable {
    package static let traceKey = Key.text("~requeues")
    /// The key of the single row in which release 1.1.0 keeps a trace of its own, and up to 2,048 runs for each queue.
    package static let singleRowKey = Key.text("requeues")
    /// The content of that row which matches no trace, so that release 1.1.0 treats all entries as queued again.
    package static let invalidSingleRow = [UInt8](bigEndian: UInt64.max)

    private var fields: [[UInt8]: [UInt8]] = [:]
    private var isIncomplete = false

    package init() {}

    package static func has(key: [UInt8]) -> Bool { key == singleRowKey || key.starts(with: traceKey) }

    /// The rows to write to a copy; if one may be missing or outdated, just a row that invalidates the record.
    package var rows: [(key: [UInt8], fields: [UInt8])] {
        guard !isIncomplete else { return [(Self.singleRowKey, Self.invalidSingleRow)] }
        return fields.sorted { $0.key.precedes($1.key) }.map { (key: $0.key, fields: $0.value) }
    }

    /// Adds a row, whose fields are nil if it is damaged.
    package mutating func add(_ row: [UInt8]?, key: [UInt8]) {
        // Only a recovery finds several versions of a row, and it cannot tell which is the newest.
        if row == nil || fields[key] ?? row != row { isIncomplete = true }
        fields[key] = row
    }

    package mutating func remove(key: [UInt8]) { fields[key] = nil }

    /// Notes that rows of the superblock may have been lost.
    package mutating func markIncomplete() { isIncomplete = isIncomplete || !fields.isEmpty }

    /// The log for a copy in which each queue's positions are higher by its `offset`.
    ///
    /// The traces are the values of `RetainedChanges.requeueTraceHash` in the source and in the copy. If the rows are not
    /// valid for `oldTrace`, the result says that any entry may have been queued again.
    func shifted(by offset: (_ queue: UInt32) -> UInt64, oldTrace: UInt64, newTrace: UInt64) -> Self {
        guard !fields.isEmpty else { return self }
        var log = Self()
        let isSuperseded = fields[Self.singleRowKey]?.starts(with: [UInt8](bigEndian: oldTrace)) == true
        log.isIncomplete = isIncomplete || isSuperseded || fields[Self.traceKey] != [UInt8](bigEndian: oldTrace)
        log.fields = [Self.traceKey: [UInt8](bigEndian: newTrace), Self.singleRowKey: Self.invalidSingleRow]
        for (key, stored) in fields where key.starts(with: RequeueRow.keyPrefix) {
            guard var row = try? RequeueRow(key: key, decoding: stored.span) else {
                log.isIncomplete = true
                break
            }
            for (index, run) in row.runs.enumerated() {
                let start = run.start.store == nil ? run.start.advanced(by: offset(run.start.queue)) : run.start
                row.runs[index] = RequeueRun(run.positions.shifted(by: offset(row.queue)), from: start)
            }
            log.fields[row.key] = row.encoded()
        }
        return log
    }

    /// Decodes the row of release 1.1.0, and returns the runs of each queue; nil unless it has the given trace.
    package static func runs(inSingleRow fields: Span<UInt8>, trace: UInt64) throws(FormatError)
        -> [UInt32: [RequeueRun]]?
    {
        var reader = ByteReader(fields)
        guard try reader.number(UInt64.self, "trace") == trace else { return nil }
        var runs: [UInt32: [RequeueRun]] = [:]
        while reader.remaining > 0 {
            let queue = try reader.number(UInt32.self, "queue")
            var run = RequeueRun(try reader.range(), from: try Provenance(&reader))
            let first = run.positions.lowerBound
            guard runs[queue]?.last?.positions.upperBound ?? 0 < first else {
                throw FormatError("the runs of requeued entries are out of order")
            }
            // Release 1.1.0 encodes an unknown provenance as the entry's own position.
            if run.start == Provenance(queue: queue, position: first, isFirst: false) {
                run.start = .unknown(at: first)
            }
            runs[queue, default: []].append(run)
        }
        return runs
    }
}

extension RetainedChanges {
    /// The current trace of the ``RequeueLog`` in a store with these queues; 0 if nothing was retried or moved.
    package func requeueTraceHash(_ rows: [RegionRow]) -> UInt64 {
        var bytes = moves.flatMap { $0.encoded() }
        for removal in removals where removal.intent.action == .move { bytes += removal.encoded() }
        let retried = rows.reduce(0) { $0 &+ $1.counters.retried }
        if retried > 0 { bytes.append(bigEndian: retried) }
        return bytes.isEmpty ? 0 : XXH3.hash64(bytes.span)
    }
}
