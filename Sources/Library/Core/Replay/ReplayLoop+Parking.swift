private import Logging
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

extension ReplayLoop {
    /// Moves entries from the head of the queue to the dead letters; returns the number moved, which omits any that had
    /// already left the queue, and rejected ones that were queued for the primary before its promotion.
    @discardableResult
    func park(
        _ entries: QueueEntries,
        queue: UInt32,
        cause: DeadRow.Cause,
        attempts: UInt32,
        reason: String,
        summary: String? = nil
    ) async throws(HoldfastError) -> UInt64 {
        guard let first = entries.first, let last = entries.last else { return 0 }
        let parking = ParkedEntries(
            queue: queue,
            positions: first.position...last.position,
            cause: cause,
            attempts: attempts,
            reason: reason
        )
        let rowBytes = entries.map { DeadRow.bytesMax(rawBytes: $0.write.rawBytes) }
        let count = try await queues.commit(.park(region, parking), adding: rowBytes, by: .replay).processed.count
        if count > 0 {
            replay.log(.error, "Entries were parked as dead letters", at: first.position, summary ?? reason, count)
        }
        return count
    }

    /// Makes dead letters of the entries at the head of the queue whose key already has one, except under `park`.
    ///
    /// It returns false if the first entry has no such key. It then truncates `head` before the first entry that has
    /// one, so that this entry is not sent.
    func parkEntriesWithParkedKeys(_ head: inout ReplayStore.Head) async throws(HoldfastError) -> Bool {
        let holdsBackKeys = snapshot.settings.exhaustion.holdsBackKeys
        guard holdsBackKeys, snapshot.row.counters.dead > 0 else {
            (parked, heldBackAt) = (nil, holdsBackKeys ? snapshot.row.parkedTotal : nil)
            return false
        }
        let keys = try await parkedKeys()
        guard !keys.isEmpty else { return false }
        guard let first = head.entries.first, keys.contains(first.write.key) else {
            head.entries = head.entries.prefix { !keys.contains($0.write.key) }
            return false
        }
        // These entries are not sent, so congestion control does not apply: read as many as one transaction handles
        // well.
        let all = try await queues.readHead(
            region,
            from: nil,
            entriesMax: Self.followersMax,
            bytesMax: Self.followersBytesMax
        )
        guard all.queue == head.queue, let first = all.entries.first, keys.contains(first.write.key) else {
            return true
        }
        let followers = all.entries.prefix { keys.contains($0.write.key) }
        let reason = "an earlier write of the key was parked"
        let count = try await park(followers, queue: all.queue, cause: .key, attempts: 0, reason: reason)
        // The keys of the new dead letters are already in the cache, so advance its copy of the dead-letter counter,
        // which avoids a reload.
        parked?.counters[0] &+= count
        if rejections?.through == first.position - 1 { rejections?.through += count }
        return true
    }

    private static let followersMax = 4096
    private static let followersBytesMax = 4 << 20

    /// The keys of the dead letters, which are cached until the queue's counters change.
    private func parkedKeys() async throws(HoldfastError) -> Set<[UInt8]> {
        let (region, known) = (region, parked)
        let (counters, keys) = try await queues.read { (view) throws(HoldfastError) -> ([UInt64], Set<[UInt8]>) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            let counters = [row.counters.dead, row.counters.retried, row.counters.dropped]
            if let known, known.counters == counters { return known }
            var keys: Set<[UInt8]> = []
            try view.deadLetters(of: region) { (letter) throws(HoldfastError) in
                if !letter.isLateWrite { keys.insert(letter.write.key) }
                return true
            }
            return (counters, keys)
        }
        (parked, heldBackAt) = ((counters, keys), counters[0] &+ counters[1])
        return keys
    }
}
