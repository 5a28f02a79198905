import ArgumentParser
import Holdfast
import StoreTools
import TextFormats

/// What a move would do with each entry of its source queue, according to the present state of both queues.
///
/// The target ignores a write whose identity it has accepted before. That is safe if it still holds the original,
/// because the append compares the two, or if its ``MoveReceipt`` shows that an earlier run of this move stored it.
struct MovePlan {
    let source: QueueReader
    let target: QueueReader
    /// The last position to move.
    let through: UInt64
    let scan: QueueScan
    private(set) var tally = Tally()
    /// The writes that the target would ignore as duplicates although it may never have had them.
    private(set) var accepted = SelectedEntries()
    /// The writes that would follow newer writes of their keys in the target.
    private(set) var replaced = SelectedEntries()

    private let here: StoreReader
    private let there: StoreReader
    private let ids: (source: StoreID, target: StoreID)
    /// The origin that `--as-new` gives to the moved writes; nil if the writes keep their identities.
    private let newOrigin: RegionID?
    /// The identities that the target has accepted, and those of them that are still queued or dead letters.
    private var (seen, held) = (IdentitySet(), IdentitySet())
    /// The writes of the source that the target already has, ordered by their positions in the source.
    private var shared = NewerWrites()
    /// The writes in the target's queue, ordered by the time at which they were queued.
    private var queued = NewerWrites()

    init(from: StorePath, _ region: RegionID, through: UInt64?, to: StorePath, _ targetRegion: RegionID, asNew: Bool)
        throws
    {
        (here, there) = (try from.openReader(), try to.openReader())
        let (own, other) = (try here.superblock(), try there.superblock())
        guard !own.hasWAL, !other.hasWAL else {
            throw HoldfastError.removesFromWAL.at(own.hasWAL ? from.store : to.store)
        }
        guard own.store != other.store || region != targetRegion else {
            throw ValidationError(
                "The source and the target are the same queue, or copies of it. Give another --to-region."
            )
        }
        var targetScan = try QueueScan(there, to.store)
        scan = try QueueScan(here, from.store)
        (source, target) = (try scan.queue(of: region), try targetScan.queue(of: targetRegion))
        (ids, self.through) = ((own.store, other.store), min(through ?? .max, source.end - 1))
        // With `--as-new`, the origin names the source queue and the sequence number is the entry's position, so a
        // repeated move gives each write the same identity again.
        newOrigin = asNew ? try RegionID("\(own.store).m\(source.row.number)") : nil
        if target.end > 1, source.row.entries > 0 { try readTarget(&targetScan) }
        try classify()
    }

    /// The name of the source queue in the target's receipt, which holds only for one choice of identities.
    var sourceName: String { Self.name(ids.source, source) + (newOrigin == nil ? "" : " as new") }
    /// The name of the target queue in the source's history.
    var targetName: String { "\(target.region) of store \(ids.target)" + (newOrigin == nil ? "" : ", as new writes") }

    private static func name(_ store: StoreID, _ queue: QueueReader) -> String { "\(store)/\(queue.row.number)" }

    /// An entry's write as the target gets it.
    func write(of entry: QueueEntry) -> OutstandingWrite {
        var write = entry.write
        if let newOrigin { (write.origin, write.incarnation, write.sequence) = (newOrigin, 0, entry.position) }
        return write
    }

    /// Whether the target has accepted a write with this identity, and no longer holds it.
    func hasLeftTarget(_ identity: WriteIdentity) -> Bool { seen.contains(identity) && !held.contains(identity) }

    /// Warns of the writes in the target whose keys could not be compared with the moved ones; nil if there are none.
    func orderWarning(hasOtherWriter: Bool = false) -> String? {
        let hasLeft = target.row.entries < target.end - 1
        guard hasLeft || hasOtherWriter else { return nil }
        let queue = "the queue of '\(target.region)'"
        return (hasLeft ? "Writes have already left \(queue)." : "Writes were appended to \(queue) during the move.")
            + " If any is newer than a moved write of the same key, the older value will overwrite it, unless the "
            + "receiver compares times or clocks."
    }

    func digest(dropsReplaced: Bool) throws -> PlanDigest {
        let (queue, dropped) = (source.row.number, dropsReplaced ? replaced.tally.entries : 0)
        let planned = tally.entries + (try here.removedEarlier([.move], queue: queue, through: through))
        let queues = [UInt64(queue), ids.target.high, ids.target.low, UInt64(target.row.number)]
        return PlanDigest(ids.source, queues + [through, planned, dropped, accepted.tally.entries])
    }

    /// Throws if the source has entries from an unfinished move out of the target.
    ///
    /// Each of the two moves would rely on the copy that the other one deletes.
    func checkNoOppositeMove(_ sourceChanges: RetainedChanges) throws(HoldfastError) {
        let received = sourceChanges.moved(from: Self.name(ids.target, target), to: source.row.number)
        guard newOrigin == nil, received >= target.head else { return }
        throw HoldfastError(
            code: .illegalTransition,
            message: "A move in the opposite direction, from '\(target.region)' to '\(source.region)', is running or "
                + "was interrupted. Finish that move first, or add --as-new.",
            region: source.region
        )
    }

    // MARK: Examining the queues

    private mutating func readTarget(_ targetScan: inout QueueScan) throws {
        let (own, other) = (source.row.number, target.row.number)
        seen = try there.withSnapshot { (view) throws(HoldfastError) in try view.acceptedIdentities(of: other) }
        let known = try here.withSnapshot { (view) throws(HoldfastError) in try view.acceptedIdentities(of: own) }
        // Keep the keys of only the shorter queue in memory.
        let tracksSource = source.row.entries < target.row.entries
        var scan = scan
        try scan.forEach(in: source, EntrySelection()) { entry in
            if tracksSource { queued.look(for: entry.write.key) }
            guard newOrigin == nil, seen.contains(entry.write.identity) else { return true }
            shared.look(for: entry.write.key)
            shared.note(entry.write.key, entry.write.identity, order: entry.position)
            return true
        }
        try targetScan.forEach(in: target, EntrySelection(), reports: false) { entry in
            let (key, identity) = (entry.write.key, entry.write.identity)
            held.insert(IdentityRange(identity))
            guard identity.origin != newOrigin else { return true }
            if !tracksSource { queued.look(for: key) }
            // The time of a write that came from the source is that of its move, which says nothing about its age.
            // Any other write of the same millisecond may be the newer one.
            let isMoved = newOrigin == nil && known.contains(identity)
            queued.note(key, identity, order: isMoved ? 0 : Self.order(entry) + 1)
            return true
        }
        try there.eachDeadLetter(target.region) { letter in
            held.insert(IdentityRange(letter.write.identity))
            return true
        }
        held.normalize()
    }

    private static func order(_ entry: QueueEntry) -> UInt64 { UInt64(clamping: entry.enqueuedAt.milliseconds) }

    private mutating func classify() throws {
        try checkNoOppositeMove(try here.withSnapshot { $0.retainedChanges() })
        let changes = try there.withSnapshot { $0.retainedChanges() }
        // The identities in a damaged block are unknown, so a receipt proves no delivery once the target has lost one.
        let received = target.row.counters.lost == 0 ? changes.moved(from: sourceName, to: target.row.number) : 0
        let undelivered = changes.departures[target.row.number]
        var (scan, added) = (scan, Tally())
        try scan.forEach(in: source, EntrySelection(to: through)) { entry in
            let (identity, bytes) = (write(of: entry).identity, entry.write.rawBytes)
            tally.add(bytes)
            if !seen.contains(identity) {
                added.add(bytes)
                if isReplaced(entry) { replaced.add(entry.position, rawBytes: bytes) }
            } else if !held.contains(identity), entry.position > received || undelivered?.reason(of: identity) != nil {
                accepted.add(entry.position, rawBytes: bytes)
            }
            return true
        }
        try scan.checkDamage(others: "unchanged")
        try checkRoom(for: added)
    }

    private func isReplaced(_ entry: QueueEntry) -> Bool {
        let (key, identity) = (entry.write.key, entry.write.identity)
        return shared.replaces(key, identity, order: entry.position, ranksIncarnations: false)
            || queued.replaces(key, identity, order: Self.order(entry), ranksIncarnations: false)
    }

    /// Throws if the target may drop its oldest entries to make room for the `added` writes.
    ///
    /// A target that rejects writes when it is full needs no check, because it loses nothing.
    private func checkRoom(for added: Tally) throws {
        let (row, limits) = (target.row, target.row.limits)
        guard limits.overflow == .dropOldest, added.entries > 0 else { return }
        let total = try there.withSnapshot { (view) throws(HoldfastError) in try view.totalLimits() }
        // Estimate with uncompressed sizes: replicas count raw bytes, and the entries may not compress.
        let fits =
            row.entries + added.entries <= limits.entriesMax ?? .max
            && max(row.rawBytes, row.storedBytes) + added.bytes + 32 * added.entries <= limits.bytesMax ?? .max
        guard !fits || total != .unlimited else { return }
        throw Failure(
            .other,
            code: "full",
            "Nothing was moved. The queue of region '\(target.region)' drops its oldest entries when it is full, and "
                + "may have no room for \(counted(added.entries, "more entry", "more entries")). Raise its limits, or "
                + "let it reject writes.",
            next: "holdfast region limits \(shellQuoted(there.path)) --region \(target.region) --overflow reject"
        )
    }
}
