import ArgumentParser
import Holdfast
import Platform
import StoreTools
import TextFormats

/// Moves the entries of one queue to another, so that a crash at any moment neither loses nor duplicates a write.
///
/// Each batch is appended to the target before it is removed from the source, and the target deduplicates by identity,
/// so repeating a batch is idempotent. Deduplication can also lose a write: if the target accepted the write's identity
/// *before the move*, it ignores the write even if it no longer holds it. The move therefore first verifies that the
/// source has no such write, and records the last verified position in the source's history. A repeated move skips the
/// check up to that position, so it does not mistake its own earlier appends for such writes.
struct QueueMove {
    let source: QueueReader
    let target: QueueReader
    private(set) var tally = Tally()
    /// The number of writes that the target would ignore as duplicates although it no longer holds them.
    ///
    /// `first` is the position of the first such write in the source queue.
    private(set) var accepted: (entries: UInt64, first: UInt64) = (0, 0)

    private let scan: QueueScan
    private let intent: Removal.Intent
    /// The origin that `--as-new` gives to the moved writes; nil if the writes keep their identities.
    private let newOrigin: RegionID?

    private static let (batchEntriesMax, batchBytesMax) = (16_384, 4 << 20)

    /// Whether two paths lead to the same files, which a process can open only once.
    static func isOneStore(_ path: String, _ other: String?) throws -> Bool {
        guard let other, other != path else { return true }
        guard !RemoteNode.isURL(path), !RemoteNode.isURL(other) else { return false }
        return FileSystem.realPath(StoreLocation(path).store) == FileSystem.realPath(StoreLocation(other).store)
    }

    init(from: StorePath, _ region: RegionID, to: StorePath, _ targetRegion: RegionID, asNew: Bool, reason: String)
        throws
    {
        let (here, there) = (try from.openReader(), try to.openReader())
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
        // With `--as-new`, the origin names the source queue and the sequence number is the entry's position, so a
        // repeated move gives each write the same identity again.
        newOrigin = asNew ? try RegionID("\(own.store).m\(source.row.number)") : nil
        intent = Removal.Intent(
            .move,
            region,
            queue: source.row.number,
            positions: min(source.head, source.end - 1)...(source.end - 1),
            target: "\(targetRegion) of store \(other.store)" + (asNew ? ", as new writes" : ""),
            cause: LeadCause(by: "", reason: reason)
        )
        try examine(here, there, &targetScan)
    }

    private mutating func examine(_ here: StoreReader, _ there: StoreReader, _ targetScan: inout QueueScan) throws {
        let earlier = try here.withSnapshot { $0.retainedChanges().removals.map(\.intent) }.filter {
            $0.queue == intent.queue && $0.action == .move
        }
        let verified = earlier.filter { $0.target == intent.target }.map(\.positions.upperBound).max() ?? 0
        let number = target.row.number
        let seen = try there.withSnapshot { (view) throws(HoldfastError) in try view.acceptedIdentities(of: number) }
        var (scan, held, added) = (scan, IdentitySet?.none, Tally())
        try scan.forEach(in: source, EntrySelection()) { entry in
            tally.add(entry.write.rawBytes)
            let identity = write(of: entry).identity
            if !seen.contains(identity) {
                added.add(entry.write.rawBytes)
            } else if entry.position > verified {
                held = try held ?? heldIdentities(there, &targetScan)
                // A duplicate that the target still holds is safe: the append compares the contents, and fails if they
                // differ. Count only the duplicates that the target no longer holds.
                if held?.contains(identity) != true {
                    accepted = (accepted.entries + 1, accepted.entries == 0 ? entry.position : accepted.first)
                }
            }
            return true
        }
        try scan.checkDamage(others: "unchanged")
        try checkRoom(for: added, there)
    }

    /// The identities of the target's entries and dead letters.
    private func heldIdentities(_ reader: StoreReader, _ scan: inout QueueScan) throws -> IdentitySet {
        var held = IdentitySet()
        try scan.forEach(in: target, EntrySelection(), reports: false) { entry in
            held.insert(IdentityRange(entry.write.identity))
            return true
        }
        try reader.eachDeadLetter(target.region) { letter in
            held.insert(IdentityRange(letter.write.identity))
            return true
        }
        held.normalize()
        return held
    }

    /// Throws if the target may drop its oldest entries to make room for the `added` writes.
    ///
    /// A target that rejects writes when it is full needs no check, because it loses nothing.
    private func checkRoom(for added: Tally, _ reader: StoreReader) throws {
        let (row, limits) = (target.row, target.row.limits)
        guard limits.overflow == .dropOldest, added.entries > 0 else { return }
        let total = try reader.withSnapshot { (view) throws(HoldfastError) in try view.totalLimits() }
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
            next: "holdfast region limits \(shellQuoted(reader.path)) --region \(target.region) --overflow reject"
        )
    }

    private func write(of entry: QueueEntry) -> OutstandingWrite {
        var write = entry.write
        if let newOrigin { (write.origin, write.incarnation, write.sequence) = (newOrigin, 0, entry.position) }
        return write
    }

    /// Moves the entries; returns how many were removed from the source, and how many the target ignored as duplicates.
    func run(from: StoreAccess, to: StoreAccess) async throws -> (moved: UInt64, duplicates: UInt64) {
        var (scan, rest, moved, duplicates) = (scan, EntrySelection(), UInt64(0), UInt64(0))
        guard tally.entries > 0 else { return (0, 0) }
        try await from.execute(.remove(RemovalStep(intent, [])))
        do {
            while true {
                var (writes, bytes, last) = ([OutstandingWrite](), 0, UInt64(0))
                try scan.forEach(in: source, rest, reports: false) { entry in
                    writes.append(write(of: entry))
                    (bytes, last) = (bytes + entry.write.rawBytes, entry.position)
                    return writes.count < Self.batchEntriesMax && bytes < Self.batchBytesMax
                }
                try scan.checkDamage(others: "unchanged")
                guard !writes.isEmpty else { return (moved, duplicates) }
                duplicates += try await append(writes, to: to)
                moved += try await from.execute(.remove(RemovalStep(intent, [last...last]))).processed.count
                rest.from = last + 1
                StoreProgress.note(.remove, moved, of: tally.entries)
            }
        } catch {
            var failure = HoldfastTool.failure(for: error)
            let progress =
                "\(counted(moved, "entry was", "entries were")) moved, and the others are still in the source."
            failure.append("\(progress) It is safe to run the same command again.", [("moved", moved.json)])
            throw failure
        }
    }

    /// Appends to the target, and returns the number of duplicates.
    private func append(_ writes: [OutstandingWrite], to store: StoreAccess) async throws(HoldfastError) -> UInt64 {
        do throws(HoldfastError) {
            let request = ControlMessage("append", ["regions": [target.region]], .writes(writes))
            guard case .appended(let receipts) = try FailoverOutcome(try await store.answer(request)),
                let receipt = receipts.first
            else { throw FailoverOutcome.wrong }
            guard receipt.dropped == 0 else {
                throw HoldfastError(
                    code: .full,
                    message:
                        "The target has dropped \(receipt.dropped) of its oldest entries; 'holdfast lost' lists them.",
                    region: target.region
                )
            }
            return UInt64(receipt.duplicates.count)
        } catch {
            throw error.at(StoreLocation(store.path).store)
        }
    }
}
