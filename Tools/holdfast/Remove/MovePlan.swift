import ArgumentParser
import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

/// What a move would do with each entry of its source queue, according to the present state of both queues.
///
/// The target ignores a write whose identity it has accepted before. That is safe if it still holds the original,
/// because the append compares the two, or if its ``MoveReceipt`` shows that an earlier run of this move stored it.
struct MovePlan {
    let source: QueueReader
    let target: QueueReader
    /// The last position to move.
    let through: UInt64
    let policy: OrderPolicy
    let scan: QueueScan
    private(set) var identities: MoveIdentities
    private(set) var order: MoveOrder
    /// The entries that leave the source.
    private(set) var tally = Tally()
    /// The writes that the target would ignore as duplicates although it may never have had them.
    private(set) var accepted = SelectedEntries()
    /// The writes that the target would reject, because their identities are older than its deduplication window.
    private(set) var forgotten = SelectedEntries()
    private(set) var findings = OrderFindings()
    /// The entries that `--drop-replaced` deletes.
    private(set) var dropped = SelectedEntries()
    /// The positions of the entries that stay in the source, because their order is unknown or their key is held back.
    private(set) var staying: Set<UInt64> = []
    /// The number of entries that stay behind a dead letter of their key.
    private(set) var heldBack: UInt64 = 0

    private let here: StoreReader
    private let there: StoreReader
    private let ids: (source: StoreID, target: StoreID)
    private let asNew: Bool
    /// The identities that the target has accepted, and those of them that are still queued or dead letters.
    private var (seen, held) = (IdentitySet(), IdentitySet())
    /// The last entry that is not dropped, which an interrupted move still has because it leaves the source last.
    private var lastKept: UInt64?
    /// The receipt of an opposite move that had left entries behind, but removed all that it copied, before this plan.
    private var finishedOpposite: MoveReceipt?
    private var isTargetRestored = false
    /// The number of writes that the target has accepted from this source, in earlier moves or in another way.
    private var ownAccepted: UInt64 = 0
    /// Whether the move would add any write with a key to the target.
    private var addsWrites = false
    /// Whether the move carries the source's resync mark to the target.
    private(set) var hasSourceLostWrites = false

    init(
        from: StorePath,
        _ region: RegionID,
        through: UInt64?,
        to: StorePath,
        _ targetRegion: RegionID,
        asNew: Bool,
        _ policy: OrderPolicy
    ) throws {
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
        var (sourceScan, targetScan) = (try QueueScan(here, from.store), try QueueScan(there, to.store))
        let (source, target) = (try sourceScan.queue(of: region), try targetScan.queue(of: targetRegion))
        (scan, self.source, self.target, self.asNew, self.policy) = (sourceScan, source, target, asNew, policy)
        (ids, self.through) = ((own.store, other.store), min(through ?? .max, source.end - 1))
        let last = try sourceScan.firstEntry(in: source, EntrySelection(to: self.through), reversed: true)
        identities = MoveIdentities(source, in: own.store, last: last, to: target, asNew: asNew)
        let (ages, changes) = try here.withSnapshot { (view) throws(HoldfastError) in
            (try QueueAges(view, queue: source.row.number), view.retainedChanges())
        }
        let name = Self.name(target, in: other.store, asNew: asNew)
        order = MoveOrder(
            ages,
            queue: source.row.number,
            // A copy of a store has the same ID, but a clock and positions of its own.
            in: try QueueMove.isOneStore(from.given, to.given) ? nil : own.store,
            earlierRuns: changes.moves(outOf: source.row.number).filter { $0.target == name }.map(\.positions),
            tracksSource: source.row.entries < target.row.entries + target.row.counters.dead
        )
        ownAccepted = changes.removals.filter {
            $0.intent.action == .move && $0.intent.queue == source.row.number && $0.intent.target == name
        }.reduce(0) { $0 &+ $1.entries }
        if let receipt = oppositeReceipt(changes), try there.fingerprint(at: receipt.through, of: targetRegion) == 0 {
            finishedOpposite = receipt
        }
        try checkNoOppositeMove(changes)
        // One snapshot has both, because a concurrent run of this move changes them together.
        let (targetChanges, accepted) = try there.withSnapshot { (view) throws(HoldfastError) in
            (view.retainedChanges(), try view.acceptedIdentities(of: target.row.number))
        }
        seen = accepted
        hasSourceLostWrites = try here.withSnapshot { (view) throws(HoldfastError) in try view.hasLostWrites(region) }
        isTargetRestored = targetChanges.lastRestore != nil
        try identities.verify(targetChanges, against: region, in: here)
        if asNew {
            let rest = EntrySelection(from: identities.receivedThrough + 1)
            if let next = try sourceScan.firstEntry(in: source, rest) {
                identities.renumber(above: seen, targetChanges, from: next)
            }
        }
        if target.end > 1, source.row.entries > 0 { try readTarget(&targetScan) }
        try classify(targetChanges.departures[target.row.number])
    }

    /// The name of the target queue in the source's history.
    var targetName: String { Self.name(target, in: ids.target, asNew: asNew) }

    private static func name(_ target: QueueReader, in store: StoreID, asNew: Bool) -> String {
        "\(target.region) of store \(store)" + (asNew ? ", as new writes" : "")
    }

    /// The number of entries that stay because their order is unknown.
    var undecided: UInt64 { UInt64(staying.count) - heldBack }

    /// Whether the target has accepted a write with this identity, and no longer holds it.
    func hasLeftTarget(_ identity: WriteIdentity) -> Bool { seen.contains(identity) && !held.contains(identity) }

    /// Says why the target's region may have writes that cannot be compared with the moved ones; nil if it has none.
    var unseenWrites: String? {
        guard policy != .force, addsWrites else { return nil }
        let others = target.row.counters.accepted - min(target.row.counters.accepted, ownAccepted)
        if isTargetRestored { return "the target's store was restored, and lacks the writes after its backup" }
        let hasLeft = others > order.heldOthers || target.row.startPosition > 1
        return hasLeft ? "writes have already left the queue of '\(target.region)'" : nil
    }

    /// The plan's digest, and whether an earlier run has begun to apply a plan for the same entries.
    func digest() throws -> (digest: PlanDigest, hasBegun: Bool) {
        func earlier(_ action: Removal.Action) throws -> UInt64? {
            try here.removedEarlier(action, queue: source.row.number, through: through, target: targetName)
        }
        let (moved, deleted) = (try earlier(.move), try earlier(.drop) ?? 0)
        let planned = tally.entries + UInt64(staying.count) + (moved ?? 0) + deleted
        let queues = [UInt64(source.row.number), ids.target.high, ids.target.low, UInt64(target.row.number)]
        let last = try here.fingerprint(at: lastKept ?? dropped.last ?? 0, of: source.region)
        let facts = queues + [through, planned, dropped.tally.entries + deleted, last]
        return (PlanDigest(ids.source, facts, details: [accepted.tally.entries, UInt64(staying.count)]), moved != nil)
    }

    /// Throws if the source has entries from an unfinished move out of the target.
    ///
    /// Each of the two moves would rely on the copy that the other one deletes.
    func checkNoOppositeMove(_ sourceChanges: RetainedChanges) throws(HoldfastError) {
        guard let receipt = oppositeReceipt(sourceChanges), receipt != finishedOpposite else { return }
        throw HoldfastError(
            code: .illegalTransition,
            message: "A move in the opposite direction, from '\(target.region)' to '\(source.region)', is running or "
                + "was interrupted. Finish that move first, or add --as-new.",
            region: source.region
        )
    }

    private func oppositeReceipt(_ sourceChanges: RetainedChanges) -> MoveReceipt? {
        let receipt = sourceChanges.receipt(from: MoveIdentities.name(ids.target, target), to: source.row.number)
        return asNew || receipt?.through ?? 0 < target.head ? nil : receipt
    }

    // MARK: Examining the queues

    private mutating func readTarget(_ targetScan: inout QueueScan) throws {
        let queue = target.row.number
        let ages = try there.withSnapshot { (view) throws(HoldfastError) in try QueueAges(view, queue: queue) }
        var scan = scan
        try scan.forEach(in: source, EntrySelection()) { entry in
            let identity = identities.write(of: entry).identity
            order.noteSource(entry, acceptedAs: seen.contains(identity) ? identity : nil)
            if seen.contains(identity) { ownAccepted += 1 }
            return true
        }
        order.finishSource()
        try targetScan.forEach(in: target, EntrySelection(), reports: false) { entry in
            recordHeldWrite(entry.write, ages.age(of: entry))
            return true
        }
        try there.eachDeadLetter(target.region) { letter in
            // The ages do not cover a write that has arrived since, but the move compares that later.
            guard letter.position < target.end else { return false }
            recordHeldWrite(letter.write, ages.age(of: letter.entry))
            return true
        }
        held.normalize()
    }

    private mutating func recordHeldWrite(_ write: OutstandingWrite, _ age: WriteAge) {
        held.insert(IdentityRange(write.identity))
        order.noteTarget(write, age)
    }

    /// The position of the source's first dead letter of each key, behind which the key's writes stay.
    ///
    /// If they were moved, a retry and a second move would put the older write last. Only `--force` allows that, unless
    /// either queue holds back keys.
    private func parkedKeys() throws -> [[UInt8]: UInt64] {
        let policies = try [(here, source), (there, target)].map { reader, queue in
            try reader.withSnapshot { (view) throws(HoldfastError) in try view.replaySettings(queue.region).exhaustion }
        }
        var keys: [[UInt8]: UInt64] = [:]
        guard policy != .force || policies.contains(where: \.holdsBackKeys) else { return keys }
        try here.eachDeadLetter(source.region) { letter in
            let key = letter.write.key
            if !letter.isLateWrite, !key.isEmpty, keys[key] == nil { keys[key] = letter.position }
            return true
        }
        return keys
    }

    /// `undelivered`: The writes that have left the target without being delivered.
    private mutating func classify(_ undelivered: DepartureLog?) throws {
        // The identities in a damaged block are unknown, so a receipt proves no delivery once the target has lost one.
        let received = target.row.counters.lost == 0 ? identities.receivedThrough : 0
        let parkedKeys = try parkedKeys()
        var (scan, added, window) = (scan, Tally(), DeduplicationWindow(seen))
        try scan.forEach(in: source, EntrySelection(to: through)) { entry in
            let (position, key, bytes) = (entry.position, entry.write.key, entry.write.rawBytes)
            let identity = identities.write(of: entry).identity
            let (isNew, isParked) = (!seen.contains(identity), parkedKeys[key] ?? .max < position)
            let answer =
                isParked ? .older : findings.add(isNew ? order.order(to: entry) : .older, for: key, at: position)
            guard policy != .dropReplaced || answer != .newer else {
                dropped.add(position, rawBytes: bytes)
                tally.add(bytes)
                return true
            }
            lastKept = position
            guard !isParked, policy != .dropReplaced || answer != .unknown else {
                staying.insert(position)
                heldBack += isParked ? 1 : 0
                return true
            }
            tally.add(bytes)
            if isNew {
                added.add(bytes)
                if !key.isEmpty { addsWrites = true }
                if !window.admit(identity), !held.contains(identity) { forgotten.add(position, rawBytes: bytes) }
            } else if !held.contains(identity), position > received || undelivered?.reason(of: identity) != nil {
                accepted.add(position, rawBytes: bytes)
            }
            return true
        }
        try scan.checkDamage(others: "unchanged")
        try checkRoom(for: added)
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

extension QueueScan {
    fileprivate mutating func firstEntry(in queue: QueueReader, _ selection: EntrySelection, reversed: Bool = false)
        throws -> QueueEntry?
    {
        var first: QueueEntry?
        try forEach(in: queue, selection, reversed: reversed, reports: false) { entry in
            first = entry
            return false
        }
        return first
    }
}
