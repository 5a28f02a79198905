import Holdfast
import HoldfastTextFormats

/// Keeps `append --as-new` from putting an old write behind a newer write of its key.
///
/// The queues are read once, before the first old write is queued, and their keys stay in memory. Dead letters are not
/// compared, because correcting an exported dead letter and appending it is a way to retry it.
///
/// An entry's position in an export is no evidence of its age, because an old write can be exported again from a later
/// position. The writes that an earlier run has queued are therefore of unknown order, even if it had the same input.
final class AppendOrder {
    /// A write whose input shows that it has been in a queue before.
    struct OldWrite: Sendable {
        var key: [UInt8]
        var identity: WriteIdentity?
        /// Whether the object is an exported entry; any other object with an identity may be meant as a new write.
        var isEntry: Bool
        var place: InputPlace
    }

    private let regions: [RegionID]
    /// The writes in each region's queue; empty until they have been read.
    private var queued: [NewerWrites] = []
    /// The file of which every object has passed the check.
    private var acceptedFile: String?
    /// The regions whose queue has a write that an appended one may overwrite, although the command was not refused.
    private var endangered: Set<RegionID> = []
    /// How many writes had left each queue, and so could not be compared.
    private var departed: [RegionID: UInt64] = [:]

    init(_ regions: [RegionID]) { self.regions = regions }

    /// The write as an old one, if the object that `decoder` has just read is an entry or has an identity.
    static func oldWrite(_ write: InputWrite, _ object: InputObject, _ decoder: InputWrites) -> OldWrite? {
        guard case .new(let write) = write, decoder.wasEntry || decoder.ignoredIdentity != nil else { return nil }
        let identity = decoder.ignoredIdentity
        return OldWrite(key: write.key, identity: identity, isEntry: decoder.wasEntry, place: object.place())
    }

    /// Warns unless the queue had no newer write, and lost no more writes than the `count` that have now returned.
    func warning(for region: RegionID, count: UInt64) -> String? {
        guard endangered.contains(region) || departed[region] ?? 0 > count else { return nil }
        return "'\(region)' may have newer writes of the same keys. The older values will overwrite them, unless the "
            + "receiver compares times or clocks."
    }

    /// Whether the queues have been read, which happens at the first old write.
    var hasReadQueues: Bool { !queued.isEmpty }

    /// Checks a whole file in advance, so that a refusal leaves nothing half done.
    func check(file: String, in store: StoreAccess) async throws {
        var (reader, decoder) = (try ObjectReader(file), InputWrites(ignoresIdentities: true))
        var isWellFormed = true
        while let object = try reader.next() {
            let write = try? decoder.decode(object)
            if write == nil { isWellFormed = false }
            guard let write, let old = Self.oldWrite(write, object, decoder) else { continue }
            try await check([old], in: store, progress: "nothing was queued.")
            if !hasQueuedWrites { return }
        }
        if isWellFormed { acceptedFile = file }
    }

    /// Throws if a queue has a write that is newer than an exported entry, or may be.
    ///
    /// `progress`: What has been queued so far, as text that follows a colon.
    func check(_ writes: [OldWrite], in store: StoreAccess, progress: String) async throws {
        guard !writes.isEmpty else { return }
        if !hasReadQueues {
            var all: [NewerWrites] = []
            for region in regions { all.append(try await read(region, in: store)) }
            queued = all
        }
        for write in writes {
            if let (region, order) = conflict(with: write) {
                throw Self.refusal(of: write, order, in: region, progress)
            }
        }
    }

    /// Whether every object of a regular file passes the check, given the queues as they were before this run.
    ///
    /// A malformed object can have any key once it is corrected, so it passes only if the queues were empty.
    func accepts(file: String) -> Bool {
        guard hasQueuedWrites, file != acceptedFile else { return true }
        do {
            var (reader, decoder) = (try ObjectReader(file), InputWrites(ignoresIdentities: true))
            guard reader.size != nil else { return false }
            while let object = try reader.next() {
                let write = try decoder.decode(object)
                if let old = Self.oldWrite(write, object, decoder), conflict(with: old) != nil { return false }
            }
            return true
        } catch {
            return false
        }
    }

    private var hasQueuedWrites: Bool { queued.contains(where: \.hasKeys) }

    /// The first region whose queue forbids the write; a write that is no entry only causes a warning.
    private func conflict(with write: OldWrite) -> (region: RegionID, order: WriteOrder)? {
        for (region, queue) in zip(regions, queued) {
            let order = queue.order(write.key, to: WriteAge(write.identity))
            guard order != .older else { continue }
            endangered.insert(region)
            if write.isEntry { return (region, order) }
        }
        return nil
    }

    private static func refusal(of write: OldWrite, _ order: WriteOrder, in region: RegionID, _ progress: String)
        -> Failure
    {
        let rival = order == .newer ? "a newer write" : "a write that may be newer or older"
        return Failure(
            .other,
            code: order == .newer ? "replaced" : OrderFindings.unknownCode,
            "\(write.place.name): The queue of '\(region)' has \(rival) with the same key, which this one would "
                + "overwrite. The command has stopped: \(progress) Remove the outdated writes from the input. If the "
                + "order is right, every write counts, or the receiver compares times or clocks, add --force.",
            [("region", region.json), ("line", write.place.line.json)]
        )
    }

    private func read(_ region: RegionID, in store: StoreAccess) async throws -> NewerWrites {
        var queued = NewerWrites()
        try await store.forEachQueuedWrite(for: region) { write in
            queued.track(write.key)
            queued.record(write.key, age: write.age)
        }
        let queue = try await store.statistics(of: region)
        departed[region] = queue.accepted - min(queue.accepted, queue.entries)
        // A dropped write may have been in flight. And a queue knows nothing of the region's earlier queues, or of the
        // writes that were accepted after the backup from which it was restored.
        let hasUnseenPast = try await store.read { (view) throws(HoldfastError) in
            try view.regionRow(region)?.startPosition != 1 || view.retainedChanges().lastRestore != nil
        }
        if queue.acknowledged > 0 || queue.dropped > 0 || hasUnseenPast { endangered.insert(region) }
        return queued
    }
}
