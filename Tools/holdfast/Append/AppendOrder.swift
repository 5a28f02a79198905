import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTextFormats

/// Keeps `append` from putting an old write behind a newer write of its key.
///
/// The queues are read once, before the first old write is queued, and their keys stay in memory. Dead letters are not
/// compared, because correcting an exported dead letter and appending it is a way to retry it. The writes that arrive
/// later are compared by an `OrderWatch`.
///
/// An entry's position in an export is no evidence of its age, because an old write can be exported again from a later
/// position. The writes that an earlier run has queued with `--as-new` are therefore of unknown order, even if it had the
/// same input. Without that flag, their identities show that they are earlier parts of this input.
final class AppendOrder {
    /// A write whose input shows that it has been in a queue before.
    struct OldWrite: Sendable {
        var key: [UInt8]
        var identity: WriteIdentity?
        /// Whether the object is an exported entry; any other object with an identity may be meant as a new write.
        var isEntry: Bool
        var place: InputPlace
    }

    /// What is known about the queue of one region.
    private struct Queue {
        let region: RegionID
        /// The identities that the queue has accepted; empty with `--as-new`, and nil until they have been read.
        var seen: IdentitySet?
        /// The entries at the beginning of the input that the queue has accepted before, and their number.
        var own = IdentitySet()
        var ownCount: UInt64 = 0
        /// The queue's other writes; nil until an entry of the input is new to it.
        var queued: NewerWrites?
        /// Whether the region may have writes that are no longer in the queue.
        var hasUnseenWrites = false
        /// Whether the queue has a write that an appended one may overwrite, although the command was not refused.
        var isEndangered = false
        /// How many other writes had left the queue, and so could not be compared.
        var departed: UInt64 = 0
        /// Nil for as long as ``queued`` is.
        var watch: OrderWatch?
    }

    private let asNew: Bool
    private let incarnation: UInt64?
    private var queues: [Queue]
    /// Whether an entry has failed the check.
    var hasRefused = false
    /// The file of which every object has passed the check.
    private var acceptedFile: String?
    /// The store to which the last batch with checks was sent.
    private var checkingStore: StoreAccess?

    init(_ regions: [RegionID], asNew: Bool, incarnation: UInt64?) {
        (queues, self.asNew, self.incarnation) = (regions.map { Queue(region: $0) }, asNew, incarnation)
    }

    private var decoder: InputWrites { InputWrites(incarnation: incarnation, ignoresIdentities: asNew) }

    /// The write as an old one, if the object that `decoder` has just read is an entry or loses its identity.
    static func oldWrite(_ write: InputWrite, _ object: InputObject, _ decoder: InputWrites) -> OldWrite? {
        guard decoder.wasEntry || decoder.ignoredIdentity != nil else { return nil }
        let (key, identity): ([UInt8], WriteIdentity?) =
            switch write {
            case .known(let write): (write.key, write.identity)
            case .new(let write): (write.key, decoder.ignoredIdentity)
            }
        return OldWrite(key: key, identity: identity, isEntry: decoder.wasEntry, place: object.place())
    }

    /// Warns unless the queue had no newer write, and lost no more writes than the `count` that have now returned.
    func warning(for region: RegionID, count: UInt64) -> String? {
        guard let queue = queues.first(where: { $0.region == region }) else { return nil }
        let isUnchecked = queue.watch?.hasMetOthers == true && checkingStore?.checksOrder.withLock { $0 } == false
        guard isUnchecked || queue.isEndangered || queue.hasUnseenWrites || queue.departed > count else { return nil }
        return "'\(region)' may have newer writes of the same keys. The older values will overwrite them, unless the "
            + "receiver compares times or clocks."
    }

    /// Whether a resumed command would take the writes that this one has queued for newer values of their keys.
    var hasComparedQueues: Bool { queues.contains { $0.queued != nil } }

    /// Checks a whole file in advance, so that a refusal leaves nothing half done.
    func check(file: String, in store: StoreAccess) async throws {
        var (reader, decoder) = (try ObjectReader(file), decoder)
        var (isWellFormed, count, first): (Bool, UInt64, OldWrite?) = (true, 0, nil)
        while let object = try reader.next() {
            let write = try? decoder.decode(object)
            if write == nil { isWellFormed = false }
            guard let write else { continue }
            // An export has nothing but entries, so other files are not read twice.
            guard asNew || decoder.wasEntry || count > 0 else { return }
            count += 1
            guard let old = Self.oldWrite(write, object, decoder) else { continue }
            if old.isEntry, !old.key.isEmpty { first = first ?? old }
            try await check([old], in: store, progress: "nothing was queued.")
            if queues.allSatisfy({ $0.queued?.hasKeys == false && $0.departed <= count }) { return }
        }
        if let first, let queue = queues.first(where: { $0.departed > count }) {
            throw Self.refusal(of: first, nil, in: queue.region, "nothing was queued.")
        }
        if isWellFormed { acceptedFile = file }
    }

    /// Throws if a region has a write that is newer than an exported entry, or may have one.
    ///
    /// `progress`: What has been queued so far, as text that follows a colon.
    func check(_ writes: [OldWrite], in store: StoreAccess, progress: String) async throws {
        for write in writes {
            for index in queues.indices where queues[index].queued == nil {
                try await prepare(index, for: write, in: store)
            }
            if let (region, order) = conflict(with: write) {
                hasRefused = true
                throw Self.refusal(of: write, order, in: region, progress)
            }
        }
    }

    /// The checks that the transaction of a batch must complete; throws if a write of its keys has arrived meanwhile.
    func checks(for writes: [OldWrite], in store: StoreAccess, progress: String) async throws -> [OrderCheck] {
        var checks: [OrderCheck] = []
        for index in queues.indices {
            let seen = queues[index].seen
            let entries = writes.filter { $0.isEntry && $0.identity.flatMap { seen?.contains($0) } != true }
            guard entries.contains(where: { !$0.key.isEmpty }), var watch = queues[index].watch else { continue }
            do throws(HoldfastError) {
                checks.append(try await watch.check(entries.lazy.map { OrderWatch.hash($0.key) }, in: store))
            } catch {
                var error = error
                error.message = error.text.rendered { words, meaning in
                    if case .nothingQueued = meaning {
                        "The command has stopped: \(progress.dropLast())"
                    } else {
                        words
                    }
                }
                throw error
            }
            (queues[index].watch, checkingStore) = (watch, store)
        }
        return checks
    }

    /// Records where the queues have put a batch.
    func record(_ receipts: [AppendReceipt]) {
        for (index, receipt) in zip(queues.indices, receipts) { queues[index].watch?.record(receipt.positions) }
    }

    /// Whether every object of a regular file passes the check, given that nobody else has written meanwhile.
    ///
    /// A malformed object can have any key once it is corrected, so it passes only if the queues were empty.
    func accepts(file: String) -> Bool {
        guard !hasRefused, !queues.contains(where: { $0.watch?.hasMetOthers == true }) else { return false }
        guard queues.contains(where: { $0.queued?.hasKeys == true || $0.hasUnseenWrites }), file != acceptedFile else {
            return true
        }
        do {
            var (reader, decoder) = (try ObjectReader(file), decoder)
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

    /// The first region that forbids the write, with nil for writes that have left its queue.
    ///
    /// A write that is no entry only causes a warning.
    private func conflict(with write: OldWrite) -> (region: RegionID, order: WriteOrder?)? {
        for (index, queue) in queues.enumerated() {
            // A duplicate is not queued again.
            guard let queued = queue.queued, write.identity.flatMap({ queue.seen?.contains($0) }) != true else {
                continue
            }
            let order = queued.order(write.key, to: WriteAge(write.identity))
            if order != .older { queues[index].isEndangered = true }
            guard write.isEntry, !write.key.isEmpty, order != .older || queue.hasUnseenWrites else { continue }
            return (queue.region, order == .older ? nil : order)
        }
        return nil
    }

    private static func refusal(of write: OldWrite, _ order: WriteOrder?, in region: RegionID, _ progress: String)
        -> Failure
    {
        let rival = order == .newer ? "a newer write" : "a write that may be newer or older"
        let danger =
            order == nil
            ? "'\(region)' may already have received a newer write" : "The queue of '\(region)' has \(rival)"
        return Failure(
            .other,
            code: order == .newer ? "replaced" : OrderFindings.unknownCode,
            "\(write.place.name): \(danger) with the same key, which this one would overwrite. The command has "
                + "stopped: \(progress) Remove the outdated writes from the input. If the order is right, every write "
                + "counts, or the receiver compares times or clocks, add --force.",
            [("region", region.json), ("line", write.place.line.json)]
        )
    }

    /// Reads a queue when the first write that is new to it arrives; the earlier ones are its own part of this input.
    private func prepare(_ index: Int, for write: OldWrite, in store: StoreAccess) async throws {
        let region = queues[index].region
        if queues[index].seen == nil {
            queues[index].seen = try await store.read { [asNew] (view) throws(HoldfastError) in
                guard !asNew, let row = try view.regionRow(region) else { return IdentitySet() }
                return try view.acceptedIdentities(of: row.number)
            }
        }
        if let identity = write.identity, queues[index].seen?.contains(identity) == true {
            queues[index].own.insert(IdentityRange(identity))
            queues[index].ownCount += 1
            return
        }
        queues[index].own.normalize()
        let own = queues[index].own
        var (queued, ownQueued) = (NewerWrites(), UInt64(0))
        queues[index].watch = try await store.watchOrder(of: region)
        try await store.forEachQueuedWrite(for: region) { write in
            guard !own.contains(write.identity) else {
                ownQueued += 1
                return
            }
            queued.track(write.key)
            queued.record(write.key, age: write.age)
        }
        let queue = try await store.statistics(of: region)
        let ownLeft = queues[index].ownCount - min(queues[index].ownCount, ownQueued)
        // A dropped write may have been in flight. And a queue knows nothing of the region's earlier queues, or of the
        // writes that were accepted after the backup from which it was restored.
        let hasUnseenPast = try await store.read { (view) throws(HoldfastError) in
            try view.regionRow(region)?.startPosition != 1 || view.retainedChanges().lastRestore != nil
        }
        queues[index].queued = queued
        queues[index].departed = queue.accepted - min(queue.accepted, queue.entries + queue.dead + ownLeft)
        // With --as-new, the drained writes are usually the input itself, which is judged by their number.
        let hasOthersLeft = queue.acknowledged + queue.dropped > ownLeft || !asNew && queues[index].departed > 0
        queues[index].hasUnseenWrites = hasOthersLeft || hasUnseenPast
    }
}
