import Holdfast
import TextFormats

/// Keeps `append --as-new` from putting an old write behind a newer write of its key.
///
/// The queues are read once, before the first old write is queued, and their keys stay in memory. Dead letters are not
/// compared, because correcting an exported dead letter and appending it is a way to retry it.
///
/// An earlier run may have queued a part of the same input. The store has recorded the exported positions of those
/// writes, so they are compared by the order of the export.
final class AppendOrder {
    /// A write whose input shows that it has been in a queue before.
    struct OldWrite: Sendable {
        var key: [UInt8]
        var identity: WriteIdentity?
        /// Where the entry was exported from; nil for another object with an identity, which may be meant as a new write.
        var source: Provenance?
        var place: InputPlace
    }

    /// The writes that one region's queue has.
    private struct Queued {
        var others = NewerWrites()
        /// For each key, the last in the export's order of the writes that `--as-new` has queued.
        var exported: [[UInt8]: Provenance] = [:]
        /// The highest exported position of those writes.
        var exportedThrough: UInt64 = 0
        /// For each key, an input write that is older than the one in `exported`, until the input repeats that one.
        var overtaken: [[UInt8]: OldWrite] = [:]
    }

    private let regions: [RegionID]
    private var queued: [Queued] = []
    /// Whether the input is a file that is checked as a whole before anything is queued.
    private var isFile = false
    /// The regions whose queue has a write that an appended one may overwrite, although the command was not refused.
    private var endangered: Set<RegionID> = []
    /// How many writes had left each queue, and so could not be compared.
    private var departed: [RegionID: UInt64] = [:]

    init(_ regions: [RegionID]) { self.regions = regions }

    /// The write as an old one, if the object that `decoder` has just read is an entry or has an identity.
    static func oldWrite(_ write: InputWrite, _ object: InputObject, _ decoder: InputWrites) -> OldWrite? {
        guard case .new(let write) = write, decoder.wasEntry || decoder.ignoredIdentity != nil else { return nil }
        let (position, time) = decoder.lastPlace
        let source = position.map { position in
            let region = (try? JSON(object))?.members?["region"]?.stringValue
            return Provenance.exported(from: position, of: region ?? "", enqueuedAt: time)
        }
        return OldWrite(key: write.key, identity: decoder.ignoredIdentity, source: source, place: object.place())
    }

    /// Warns unless the queue had no newer write, and lost no more writes than the `count` that have now returned.
    func warning(for region: RegionID, count: UInt64) -> String? {
        guard endangered.contains(region) || departed[region] ?? 0 > count else { return nil }
        return "'\(region)' may have newer writes of the same keys. The older values will overwrite them, unless the "
            + "receiver compares times or clocks."
    }

    /// Checks a whole file in advance, so that a refusal leaves nothing half done.
    func check(file: String, in store: StoreAccess) async throws {
        let progress = "nothing was queued."
        var (reader, decoder) = (try ObjectReader(file), InputWrites(ignoresIdentities: true))
        isFile = true
        while let object = try reader.next() {
            guard let write = try? decoder.decode(object), let old = Self.oldWrite(write, object, decoder) else {
                continue
            }
            try await check([old], in: store, progress: progress)
        }
        try checkRepetition(progress: progress)
    }

    /// Whether piped writes must be buffered, because the input has not yet repeated the newer writes of their keys.
    var awaitsRepetition: Bool { !isFile && queued.contains { !$0.overtaken.isEmpty } }

    /// Throws if the input has repeated a write of an earlier run, but not that run's last write of the same key.
    func checkRepetition(progress: String) throws {
        for (region, queue) in zip(regions, queued) {
            guard let first = queue.overtaken.values.min(by: { $0.place.line < $1.place.line }) else { continue }
            throw Self.refusal(of: first, .unknown, in: region, progress)
        }
    }

    /// Throws if a queue has a write that is newer than an exported entry, or may be.
    ///
    /// `progress`: What has been queued so far, as text that follows a colon.
    func check(_ writes: [OldWrite], in store: StoreAccess, progress: String) async throws {
        guard !writes.isEmpty else { return }
        if queued.isEmpty { for region in regions { queued.append(try await read(region, in: store)) } }
        for (index, region) in regions.enumerated() {
            for write in writes {
                // Exports from two stores cannot be told apart, so their order is not certain.
                if queued[index].exported[write.key] != nil { endangered.insert(region) }
                if !isFile, !queued[index].overtaken.isEmpty,
                    write.source?.position ?? 0 > queued[index].exportedThrough
                {
                    try checkRepetition(progress: progress)
                }
                let others = queued[index].others.order(write.key, to: WriteAge(write.identity))
                let order = max(others, orderOfExported(to: write, in: &queued[index]))
                guard order != .older else { continue }
                endangered.insert(region)
                if write.source != nil { throw Self.refusal(of: write, order, in: region, progress) }
            }
        }
    }

    /// How the writes of the same key that `--as-new` has queued earlier relate to a write of the input.
    private func orderOfExported(to write: OldWrite, in queue: inout Queued) -> WriteOrder {
        guard let last = queue.exported[write.key] else { return .older }
        guard let source = write.source, source.isInQueue(of: last) else { return .unknown }
        guard !last.isAhead(of: source) else {
            queue.overtaken[write.key] = nil
            return .older
        }
        // This older write is harmless only if the rest of the input repeats the newer one, so defer the decision.
        queue.overtaken[write.key] = write
        return .older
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

    private func read(_ region: RegionID, in store: StoreAccess) async throws -> Queued {
        var queued = Queued()
        try await store.eachQueued(for: region) { write in
            guard let place = write.age.place, place.isExported,
                place.isInQueue(of: queued.exported[write.key] ?? place)
            else {
                queued.others.look(for: write.key)
                return queued.others.note(write.key, write.age)
            }
            var last = queued.exported[write.key] ?? place
            last.position = max(last.position, place.position)
            last.time = [last.time, place.time].compactMap(\.self).max()
            queued.exported[write.key] = last
            queued.exportedThrough = max(queued.exportedThrough, place.position)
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
