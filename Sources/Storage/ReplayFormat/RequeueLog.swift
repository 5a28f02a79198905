private import Bytes

/// A position that a write has had in some queue, which is evidence of its age.
package struct Provenance: Sendable, Hashable {
    /// The store of that queue; nil for the store that has the write now.
    package var store: StoreID?
    package var queue: UInt32
    package var position: UInt64
    /// Whether the write was first appended at this position, and is known to be newer than those at lower positions.
    package var isFirst: Bool

    package init(store: StoreID? = nil, queue: UInt32, position: UInt64, isFirst: Bool) {
        (self.store, self.queue, self.position, self.isFirst) = (store, queue, position, isFirst)
    }

    /// The provenance of the write that was `count` positions behind this one.
    package func advanced(by count: UInt64) -> Self {
        Self(store: store, queue: queue, position: position &+ count, isFirst: isFirst)
    }

    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = [(isFirst ? 1 : 0) | (store == nil ? 0 : 2)]
        bytes.append(bigEndian: queue)
        bytes.append(bigEndian: position)
        if let store { for half in [store.high, store.low] { bytes.append(bigEndian: half) } }
        return bytes
    }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        let flags = try reader.byte("provenance flags")
        guard flags & ~3 == 0 else { throw FormatError("provenance flags \(flags) are unknown") }
        isFirst = flags & 1 != 0
        queue = try reader.number(UInt32.self, "queue")
        position = try reader.number(UInt64.self, "position")
        guard flags & 2 != 0 else { return }
        store = StoreID(high: try reader.number(UInt64.self, "store"), low: try reader.number(UInt64.self, "store"))
    }
}

/// Which entries were queued again, and where they came from: the row `requeues` of the superblock.
///
/// Such an entry is older than its position and its time suggest. Earlier releases queue entries again without updating
/// the row, and omit it from copies, so it is valid only together with the ``trace`` that it was written for.
package struct RequeueLog: Sendable, Hashable {
    /// Consecutive entries that also had consecutive positions before.
    private struct Run: Hashable {
        var positions: ClosedRange<UInt64>
        var start: Provenance
    }

    package static let key = Key.text("requeues")
    /// The maximum number of runs for one queue.
    package static let runsMax = 2048

    /// A hash of everything that retries and moves leave in the store in any release; nil until the row is written.
    package var trace: UInt64?
    /// The runs of each queue, in ascending order.
    private var runs: [UInt32: [Run]] = [:]

    package init() {}

    /// Where an entry or a dead letter came from; nil if it was not queued again.
    package func provenance(at position: UInt64, of queue: UInt32) -> Provenance? {
        guard let all = runs[queue] else { return nil }
        var (low, high) = (0, all.count)
        while low < high {
            let middle = (low + high) / 2
            if all[middle].positions.upperBound < position { low = middle + 1 } else { high = middle }
        }
        guard low < all.count, all[low].positions.contains(position) else { return nil }
        return all[low].start.advanced(by: position - all[low].positions.lowerBound)
    }

    /// Records the last entry of a queue as queued again; `earlier` is nil if its source is unknown.
    package mutating func add(_ position: UInt64, of queue: UInt32, from earlier: Provenance?) {
        let start = earlier ?? Provenance(queue: queue, position: position, isFirst: false)
        var all = runs.removeValue(forKey: queue) ?? []
        if let last = all.last, last.positions.upperBound &+ 1 == position,
            last.start.advanced(by: position - last.positions.lowerBound) == start
        {
            all[all.count - 1].positions = last.positions.lowerBound...position
        } else if all.last?.positions.upperBound ?? 0 < position {
            all.append(Run(positions: position...position, start: start))
        }
        if all.count > Self.runsMax {
            // Losing provenance is safe, because it only leaves the order of more writes unknown.
            let merged = all[0].positions.lowerBound...all[Self.runsMax / 8].positions.upperBound
            all.replaceSubrange(...(Self.runsMax / 8), with: [Self.unknown(merged, of: queue)])
        }
        runs[queue] = all
    }

    /// Invalidates the evidence of order that conflicts with a write that has just been moved here from `source`.
    ///
    /// If writes with higher positions arrived earlier from the same queue of another store, that store may have been
    /// rolled back and have reused the lower position. The earlier arrivals may then be older, so they lose `isFirst`.
    package mutating func noteArrival(from source: Provenance) {
        guard source.store != nil else { return }
        for (queue, all) in runs {
            for (index, run) in all.enumerated() where run.start.store == source.store {
                let last = run.start.advanced(by: run.positions.upperBound - run.positions.lowerBound)
                if last.isFirst, last.queue == source.queue, last.position > source.position {
                    runs[queue]?[index].start.isFirst = false
                }
            }
        }
    }

    /// Forgets the entries of a queue before `position`, which must be neither queued nor dead letters.
    package mutating func forget(before position: UInt64, of queue: UInt32) {
        runs[queue]?.removeAll { $0.positions.upperBound < position }
    }

    /// Treats all existing entries as queued again, unless the log was written for the `current` trace.
    ///
    /// - Returns: Whether it had to do so.
    package mutating func reconcile(with current: UInt64, _ rows: [RegionRow]) -> Bool {
        guard trace ?? 0 != current else { return false }
        (trace, runs) = (current, [:])
        for row in rows where row.nextPosition > 1 {
            runs[row.number] = [Self.unknown(1...(row.nextPosition - 1), of: row.number)]
        }
        return true
    }

    private static func unknown(_ positions: ClosedRange<UInt64>, of queue: UInt32) -> Run {
        Run(positions: positions, start: Provenance(queue: queue, position: positions.lowerBound, isFirst: false))
    }

    /// The row's fields; empty if the store needs no such row.
    package func encoded() -> [UInt8] {
        guard let trace else { return [] }
        var bytes = [UInt8](bigEndian: trace)
        for (queue, all) in runs.sorted(by: { $0.key < $1.key }) {
            for run in all {
                bytes.append(bigEndian: queue)
                bytes.append(range: run.positions)
                bytes += run.start.encoded()
            }
        }
        return bytes
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        trace = try reader.number(UInt64.self, "trace")
        while reader.remaining > 0 {
            let queue = try reader.number(UInt32.self, "queue")
            let run = Run(positions: try reader.range(), start: try Provenance(&reader))
            guard runs[queue]?.last?.positions.upperBound ?? 0 < run.positions.lowerBound else {
                throw FormatError("the runs of requeued entries are out of order")
            }
            runs[queue, default: []].append(run)
        }
    }
}

extension RetainedChanges {
    /// The current value of ``RequeueLog/trace`` in a store with these queues; 0 if nothing was retried or moved.
    package func requeueTrace(_ rows: [RegionRow]) -> UInt64 {
        var bytes = moves.flatMap { $0.encoded() }
        for removal in removals where removal.intent.action == .move { bytes += removal.encoded() }
        let retried = rows.reduce(0) { $0 &+ $1.counters.retried }
        if retried > 0 { bytes.append(bigEndian: retried) }
        return bytes.isEmpty ? 0 : XXH3.hash64(bytes.span)
    }
}
