package import RegionFailover
package import ReplayFormat

/// The region whose outbox an append comes from.
package struct OutboxSender: Sendable, Hashable {
    package var region: RegionID
    /// Whether the sender has declared that its writes can be applied in any order.
    package var commutes: Bool
    /// Whether the outbox is a table, whose counter goes back if its database is restored.
    package var isTable: Bool

    package init(_ region: RegionID, commutes: Bool, isTable: Bool) {
        self.region = region
        self.commutes = commutes
        self.isTable = isTable
    }
}

extension StoreTransaction {
    /// Queues writes from an outbox, and counts them as late writes if their sender is not the region `primary`.
    ///
    /// A late write would overwrite newer ones, unless its receivers can order it. If `canOrder` denies that, it
    /// becomes a dead letter of its sender instead, and the sender is marked: its data now differs from the primary's.
    ///
    /// - Throws: `identityConflict` with the field `outbox` if a new write of a table reuses a relayed number. The
    ///   error's `identity` is that of the first such write.
    package mutating func append(
        _ call: AppendCall,
        from sender: OutboxSender,
        primary: RegionID,
        canOrder: (OutstandingWrite) -> Bool
    ) throws(HoldfastError) -> [AppendReceipt] {
        let writes = call.frames.flatMap(\.entries.writes)
        var record = core.superblock.outbox ?? OutboxRecord()
        if sender.isTable, let index = writes.firstIndex(where: record.reusesNumber) {
            throw .reusedNumber(writes[index], at: index)
        }
        let isLate = sender.region != primary
        var held = isLate && !sender.commutes ? Set(writes.indices.filter { !canOrder(writes[$0]) }) : []
        // A write that any queue has accepted before is a retry, and may be from the time before the failover.
        for region in call.regions where !held.isEmpty {
            held.subtract(try findDuplicates(of: call, in: try queue(region)).indexes)
        }
        let (receipts, parked) =
            held.isEmpty
            ? (try append(call, from: sender), 0) : try append(writes, of: call, from: sender, parking: held)
        if sender.isTable { for write in writes { record.add(write) } }
        if isLate, case let count = parked + (receipts.map(\.positions.count).max() ?? 0), count > 0 {
            record.recordLateWrites(UInt64(count), from: sender.region, now: call.enqueuedAt)
        }
        guard record != core.superblock.outbox else { return receipts }
        core.superblock.outbox = record
        try put(record.encoded(), key: Key.text(Superblock.Name.outbox.rawValue), in: .superblock)
        return receipts
    }

    private mutating func append(_ call: AppendCall, from sender: OutboxSender) throws(HoldfastError) -> [AppendReceipt]
    {
        // Any other outbox is a queue, so the positions here are no evidence of the age of its writes.
        sender.isTable ? try append(call) : try append(call, as: Requeue())
    }

    /// Parks the writes at the indexes `held` in the sender's queue, and queues the others for the regions of `call`.
    private mutating func append(
        _ writes: [OutstandingWrite],
        of call: AppendCall,
        from sender: OutboxSender,
        parking held: Set<Int>
    ) throws(HoldfastError) -> (receipts: [AppendReceipt], parked: Int) {
        func part(_ indexes: [Int], to regions: [RegionID]) throws(HoldfastError) -> AppendCall {
            try AppendCall(
                .known(indexes.map { writes[$0] }),
                to: regions,
                ifEpoch: call.ifEpoch,
                enqueuedAt: call.enqueuedAt,
                codec: core.codec,
                level: core.options.compressionLevel,
                marksAppends: hasDeliveryRules
            )
        }
        let others = writes.indices.filter { !held.contains($0) }
        let (delivery, letters) = (try part(others, to: call.regions), try part(held.sorted(), to: [sender.region]))
        var receipts: [AppendReceipt] = []
        let positions = try append(
            letters,
            after: { (transaction) throws(HoldfastError) in
                receipts = try transaction.append(delivery, from: sender)
            }
        )[0].positions
        try park(late: positions, of: sender.region, now: call.enqueuedAt)
        for index in receipts.indices { receipts[index].duplicates = receipts[index].duplicates.map { others[$0] } }
        return (receipts, positions.count)
    }

    private mutating func park(late positions: Range<UInt64>, of region: RegionID, now: Timestamp) throws(HoldfastError)
    {
        guard !positions.isEmpty else { return }
        let queue = try queue(region)
        let intent = Removal.Intent(
            .park,
            region,
            queue: queue.row.number,
            positions: ClosedRange(positions),
            cause: DeadLetter.lateCause
        )
        for first in stride(from: positions.lowerBound, to: positions.upperBound, by: Int(RemovalStep.positionsMax)) {
            let end = min(first + RemovalStep.positionsMax, positions.upperBound)
            _ = try remove(RemovalStep(intent, [first...end - 1]), now: now)
        }
        _ = try markResync(queue, now: now)
    }
}

extension HoldfastError {
    /// The value of ``field`` in the error for a new outbox write whose sequence number was already relayed.
    package static let outboxField = "outbox"

    fileprivate static func reusedNumber(_ write: OutstandingWrite, at index: Int) -> Self {
        var error = Self(
            code: .identityConflict,
            text: "A new write of region '\(write.origin)' has sequence \(write.sequence) of incarnation "
                + "\(write.incarnation), which an earlier write may have used: the region's database or this store was "
                + "restored. \(ErrorText.nothingQueued). The write stays in the outbox until the relay has "
                + "renumbered it.",
            region: write.origin
        )
        error.field = outboxField
        error.index = index
        error.identity = write.identity
        return error
    }
}
