package import RegionFailover
package import ReplayFormat

extension StoreTransaction {
    /// Queues writes from an outbox, and counts them as late writes if their origin is not the region `primary`.
    ///
    /// - Throws: `identityConflict` with the field `outbox` if a new write reuses a relayed number. The error's
    ///   `identity` is that of the first such write.
    package mutating func append(
        fromOutbox call: AppendCall,
        primary: RegionID
    ) throws(HoldfastError) -> [AppendReceipt] {
        let writes = call.frames.flatMap(\.entries.writes)
        var record = core.superblock.outbox ?? OutboxRecord()
        if let index = writes.firstIndex(where: record.reusesNumber) { throw .reusedNumber(writes[index], at: index) }
        let receipts = try append(call)
        for write in writes { record.add(write) }
        if let late = receipts.lateWrites(writes, primary: primary) {
            record.recordLateWrites(late.count, from: late.origin, now: call.enqueuedAt)
        }
        guard record != core.superblock.outbox else { return receipts }
        core.superblock.outbox = record
        try put(record.encoded(), key: Key.text(Superblock.Name.outbox.rawValue), in: .superblock)
        return receipts
    }
}

extension [AppendReceipt] {
    /// How many of an outbox's writes were newly queued although their origin is not the primary; nil if none were.
    package func lateWrites(_ writes: [OutstandingWrite], primary: RegionID) -> (origin: RegionID, count: UInt64)? {
        guard let origin = writes.first?.origin, origin != primary, let count = map(\.positions.count).max(), count > 0
        else { return nil }
        return (origin, UInt64(count))
    }
}

extension HoldfastError {
    /// The value of ``field`` in the error for a new outbox write whose sequence number was already relayed.
    package static let outboxField = "outbox"

    fileprivate static func reusedNumber(_ write: OutstandingWrite, at index: Int) -> Self {
        var error = Self(
            code: .identityConflict,
            text: "A new write of region '\(write.origin)' has sequence \(write.sequence) of incarnation "
                + "\(write.incarnation), which an earlier write already used: the region's database was restored to an "
                + "older state. \(ErrorText.nothingQueued). The write stays in the outbox until the relay has "
                + "renumbered it.",
            region: write.origin
        )
        error.field = outboxField
        error.index = index
        error.identity = write.identity
        return error
    }
}
