import Holdfast
import TextFormats

/// Keeps `append --as-new` from putting an old write behind a newer write of its key.
///
/// The queues are read once, before the first old write is queued, and their keys stay in memory. Dead letters are not
/// compared, because correcting an exported dead letter and appending it is a way to retry it.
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
    private var queued: [NewerWrites]?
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

    /// Checks a whole file in advance, so that a refusal leaves nothing half done.
    func check(file: String, in store: StoreAccess) async throws {
        var (reader, decoder) = (try ObjectReader(file), InputWrites(ignoresIdentities: true))
        while let object = try reader.next() {
            guard let write = try? decoder.decode(object), let old = Self.oldWrite(write, object, decoder) else {
                continue
            }
            try await check([old], in: store, progress: "nothing was queued.")
        }
    }

    /// Throws if a queue has a write that is newer than an exported entry, or may be.
    ///
    /// `progress`: What has been queued so far, as text that follows a colon.
    func check(_ writes: [OldWrite], in store: StoreAccess, progress: String) async throws {
        guard !writes.isEmpty else { return }
        for (region, held) in zip(regions, try await queuedWrites(store)) {
            for write in writes {
                let order = held.order(write.key, to: WriteAge(write.identity))
                guard order != .older else { continue }
                endangered.insert(region)
                guard write.isEntry else { continue }
                let rival = order == .newer ? "a newer write" : "a write that may be newer or older"
                throw Failure(
                    .other,
                    code: order == .newer ? "replaced" : OrderFindings.unknownCode,
                    "\(write.place.name): The queue of '\(region)' has \(rival) with the same key, which this one "
                        + "would overwrite. The command has stopped: \(progress) Remove the outdated writes from the "
                        + "input. If the order is right, every write counts, or the receiver compares times or "
                        + "clocks, add --force.",
                    [("region", region.json), ("line", write.place.line.json)]
                )
            }
        }
    }

    private func queuedWrites(_ store: StoreAccess) async throws -> [NewerWrites] {
        if let queued { return queued }
        var all: [NewerWrites] = []
        for region in regions {
            var held = NewerWrites()
            try await store.eachQueued(for: region) { write in
                held.look(for: write.key)
                held.note(write.key, write.age)
            }
            all.append(held)
            let queue = try await store.statistics(of: region)
            departed[region] = queue.accepted - min(queue.accepted, queue.entries)
            if queue.acknowledged > 0 { endangered.insert(region) }
        }
        queued = all
        return all
    }
}
