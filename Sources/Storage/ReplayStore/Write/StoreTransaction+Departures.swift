internal import RegionFailover
internal import ReplayFormat

// Maintains each queue's ``DepartureLog``, which records the writes that left the queue without being delivered.

extension StoreTransaction {
    /// Applies `body` to a queue's departure log, whose row is written once, when the transaction ends.
    mutating func logDepartures(from queue: QueueState, _ body: (inout DepartureLog) -> Void) {
        body(&core.history.retained.departures[queue.row.number, default: DepartureLog()])
        queue.hasNewDepartures = true
        markDirty(queue)
    }

    /// Adds the block's entries at `positions` to the departure log, unless they were delivered or became dead letters.
    mutating func logDepartures(
        at positions: ClosedRange<UInt64>,
        of block: VerifiedBlock,
        from queue: QueueState,
        as departure: Departure
    ) {
        guard case .undelivered(let reason) = departure else { return }
        let first = block.header.firstPosition
        // Skip a block that cannot be decoded, so that it does not stop the queue. Readers detect the incomplete log by
        // comparing it with the region's counters.
        let known = queue.headEntries.flatMap { $0.firstPosition == first ? $0.columns : nil }
        guard let entries = known ?? (try? block.columns(core.codec)) else { return }
        logDepartures(from: queue) { log in
            for position in positions { log.add(entries.identity(Int(position - first)), reason) }
            if reason == .drained || reason == .moved { log.add(positions: positions, reason) }
        }
    }

    /// Adds all entries of a queue to the departure log, unless they were delivered or became dead letters.
    mutating func logAllDepartures(from queue: QueueState, as departure: Departure) throws(HoldfastError) {
        // Log nothing under write-ahead replication: its reset discards queues of any length, and reading them would
        // take too long.
        guard case .undelivered = departure, !core.superblock.hasWAL else { return }
        var next: UInt64? = 0
        while let start = next.take() {
            var found: VerifiedBlock?
            try forEachBlock(of: queue.row.number, from: start) { (stored) throws(HoldfastError) in
                found = try? stored.verified()
                return found.map { $0.header.lastPosition < max(start, queue.row.headPosition) } ?? true
            }
            guard let block = found, block.header.lastPosition >= max(start, queue.row.headPosition) else { return }
            let header = block.header
            logDepartures(
                at: max(header.firstPosition, queue.row.headPosition)...header.lastPosition,
                of: block,
                from: queue,
                as: departure
            )
            next = header.lastPosition + 1
        }
    }

    mutating func storeDepartures(of queue: QueueState) throws(HoldfastError) {
        guard let log = core.history.retained.departures[queue.row.number] else { return }
        try put(log.encoded(), key: DepartureLog.key(queue: queue.row.number), in: .superblock)
    }
}
