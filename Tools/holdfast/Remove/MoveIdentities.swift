import HoldfastCore
import HoldfastStoreTools

/// The identities under which a move queues its writes, and the receipts by which a repeated move recognises them.
///
/// A position alone does not name a write, because a store that was rolled back, or a copy of it, gives the same
/// position to another one. Identities and receipts therefore also depend on the entries themselves.
struct MoveIdentities {
    /// The target's receipt, if it was issued for the entries that the source has now.
    private var verified: MoveReceipt?

    private let sourceName: String
    private let targetQueue: UInt32
    /// The origin that `--as-new` gives to the moved writes; nil if the writes keep their identities.
    private let newOrigin: RegionID?
    /// With `--as-new`, an entry's sequence number is its position plus one of these offsets.
    ///
    /// The entries up to ``receivedThrough`` keep the offset of the earlier move, so that the target deduplicates them.
    private var offsets: (received: UInt64, others: UInt64)

    /// `last`: The last entry to move, whose time sets the new identities apart from those of any other history.
    init(_ source: QueueReader, in store: StoreID, last: QueueEntry?, to target: QueueReader, asNew: Bool) {
        // A receipt holds only for one choice of identities.
        sourceName = Self.name(store, source) + (asNew ? " as new" : "")
        targetQueue = target.row.number
        newOrigin = asNew ? AssignedOrigin.requeued.origin(in: store, source.row.number) : nil
        offsets = (0, last.map { WriteIdentity.firstSequence(at: $0.enqueuedAt) } ?? 0)
    }

    /// The position up to which the target has received the source's entries; 0 if there is no proof of that.
    var receivedThrough: UInt64 { verified?.through ?? 0 }

    /// The name of a source queue in receipts.
    static func name(_ store: StoreID, _ queue: QueueReader) -> String { "\(store)/\(queue.row.number)" }

    /// Accepts the target's receipt if the source queue has the entry that it was issued for.
    mutating func verify(_ targetChanges: RetainedChanges, against region: RegionID, in store: StoreReader) throws {
        guard let receipt = targetChanges.receipt(from: sourceName, to: targetQueue) else { return }
        let numbers = receipt.tag.split(separator: " ").compactMap { UInt64($0) }
        guard numbers.count == 2, try numbers[0] == store.fingerprint(at: receipt.through, of: region) else { return }
        (verified, offsets.received) = (receipt, numbers[1])
    }

    /// Raises the numbers of the entries from `next` on above those that the target has `accepted`.
    ///
    /// An earlier move of the same queue can have used higher ones, if it ended at a later entry or left entries
    /// behind.
    mutating func renumber(above accepted: IdentitySet, _ targetChanges: RetainedChanges, from next: QueueEntry) {
        // A target that keeps no receipts recognises a repeated batch only if it has the same numbers again.
        guard let newOrigin, targetChanges.receipt(from: sourceName, to: targetQueue) != nil,
            let highest = accepted.ranges(of: newOrigin).last?.sequence
        else { return }
        if highest >= next.position { offsets.others = max(offsets.others, highest - next.position + 1) }
    }

    /// The receipt for a batch that ends with `last`, and lies on one side of ``receivedThrough``.
    func receipt(through last: QueueEntry) -> MoveReceipt {
        // A receipt for a part of the received entries would replace the one that proves the delivery of the others.
        if let verified, last.position < verified.through { return verified }
        let tag = "\(last.fingerprint) \(offset(at: last.position))"
        return MoveReceipt(queue: targetQueue, source: "\(sourceName)#\(tag)", through: last.position)
    }

    /// An entry's write as the target gets it.
    func write(of entry: QueueEntry) -> OutstandingWrite {
        var write = entry.write
        if let newOrigin {
            (write.origin, write.incarnation) = (newOrigin, 0)
            write.sequence = offset(at: entry.position) &+ entry.position
        }
        return write
    }

    private func offset(at position: UInt64) -> UInt64 {
        position <= receivedThrough ? offsets.received : offsets.others
    }
}
