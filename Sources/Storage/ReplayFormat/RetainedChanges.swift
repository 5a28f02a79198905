private import HoldfastBytes
package import RegionFailover

/// The last changes of the primary, of regions' states and of the configuration: the row `changes` of the superblock.
///
/// The history can evict these events quickly, because it also records an event whenever a queue becomes empty. This
/// row keeps enough changes of each kind to cover months.
package struct RetainedChanges: Sendable, Hashable {
    /// An event and its number in the history.
    package struct Change: Sendable, Hashable {
        package var number: UInt64
        package var event: FailoverEvent
    }

    /// The row's name among those of the superblock.
    package static let key = Key.text("changes")
    package static let markedByMoveKey = Key.text("marks")
    /// The maximum number of events kept in each category: changes of primary, of region state and of configuration.
    package static let eachMax = 256

    /// The changes, in the order of their numbers.
    package private(set) var changes: [Change] = []

    /// Who requested each change of primary, and why; stored in a separate row of the superblock.
    package var causes = LeadCauses()

    /// The last removals of entries by operators, oldest first; stored in a row of its own.
    package private(set) var removals: [Removal] = []
    /// The last restores and migrations that led to this store, oldest first; stored in a row of its own.
    package private(set) var restores: [RestoreRecord] = []
    /// The writes that have left each queue undelivered, by the queue's number; stored in one row per queue.
    package var departures: [UInt32: DepartureLog] = [:]
    /// The receipts of the last moves into this store's queues, oldest first; stored in a row of its own.
    package private(set) var moves: [MoveReceipt] = []
    /// The queues whose resync mark has no other cause than a move out of them; stored in a row of its own.
    ///
    /// Such a queue has lost no entry, so another move need not mark its target.
    package var markedByMove: Set<UInt32> = []
    /// The rows that record which entries were queued again; only a copy of the store loads them, as they can be large.
    package var requeues = RequeueLog()

    package init() {}

    /// The rows of the superblock that store this value, without empty ones.
    package var rows: [(key: [UInt8], fields: [UInt8])] {
        historyRows + departures.map { (key: DepartureLog.key(queue: $0.key), fields: $0.value.encoded()) }
            + requeues.rows
    }

    /// The superblock rows that store this value, except those of ``departures`` and ``requeues``, which can be large.
    package var historyRows: [(key: [UInt8], fields: [UInt8])] {
        [
            (key: Self.key, fields: encoded()), (key: LeadCauses.key, fields: causes.encoded()),
            (key: Removal.key, fields: removals.flatMap { $0.encoded() }),
            (key: MoveReceipt.key, fields: moves.flatMap { $0.encoded() }),
            (key: RestoreRecord.key, fields: restores.flatMap { $0.encoded() }),
            (key: Self.markedByMoveKey, fields: markedByMove.sorted().flatMap { [UInt8](bigEndian: $0) }),
        ].filter { !$0.fields.isEmpty }
    }

    /// Records a removal; if it continues a recorded one with the same request, only adds to that one's entry count.
    package mutating func add(_ removal: Removal) {
        if let index = removals.lastIndex(where: { $0.intent == removal.intent }) {
            removals[index].entries &+= removal.entries
        } else {
            removals = (removals + [removal]).suffix(Removal.countMax)
        }
    }

    /// Records a receipt in place of the earlier one of the same two queues.
    ///
    /// A tagged receipt can be for a lower position than the earlier one, because its source can have been rolled back.
    package mutating func add(_ receipt: MoveReceipt) {
        let earlier = self.receipt(from: receipt.sourceQueue, to: receipt.queue)
        guard !receipt.tag.isEmpty || receipt.through > earlier?.through ?? 0 else { return }
        let others = moves.filter { $0.queue != receipt.queue || $0.sourceQueue != receipt.sourceQueue }
        moves = (others + [receipt]).suffix(MoveReceipt.countMax)
    }

    /// The last receipt of `queue` for the entries of `source`.
    package func receipt(from source: some StringProtocol, to queue: UInt32) -> MoveReceipt? {
        moves.last { $0.queue == queue && $0.sourceQueue == source }
    }

    /// The recorded requests to move entries out of a queue, oldest first.
    package func moves(outOf queue: UInt32) -> [Removal.Intent] {
        removals.map(\.intent).filter { $0.action == .move && $0.queue == queue }
    }

    /// When the store was last restored from a source that may have lacked writes; nil if it never was.
    package var lastRestore: Timestamp? { restores.last { !$0.isMigration }?.at }

    /// When the replicas with the identity `store` were last rolled back; nil if they never were.
    ///
    /// A rollback is the only restore that keeps the identity of its source.
    package func lastRollback(of store: StoreID) -> Timestamp? { restores.last { $0.source == store }?.at }

    /// Adds each queue's `offset` to the positions that are recorded for it.
    ///
    /// The receipts of moves stay, because a mover verifies each one against its source, which can be in any store.
    package mutating func shiftPositions(of queues: [RegionRow], by offset: (_ queue: UInt32) -> UInt64) {
        let oldTrace = requeueTraceHash(queues)
        for (index, removal) in removals.enumerated() {
            removals[index].intent.positions = removal.intent.positions.shifted(by: offset(removal.intent.queue))
        }
        for queue in departures.keys { departures[queue]?.shiftPositions(by: offset(queue)) }
        requeues = requeues.shifted(by: offset, oldTrace: oldTrace, newTrace: requeueTraceHash(queues))
    }

    /// Records a restore, and evicts the oldest one if there are too many.
    package mutating func add(_ restore: RestoreRecord) {
        restores = (restores + [restore]).suffix(RestoreRecord.countMax)
    }

    /// Loads a superblock row into this value, unless a newer version of the row has been loaded already.
    ///
    /// Returns false if `key` does not name one of ``rows``.
    package mutating func merge(row key: [UInt8], _ fields: Span<UInt8>) throws(FormatError) -> Bool {
        switch key {
        case Self.key:
            let found = try Self(decoding: fields).changes
            if found.last?.number ?? 0 >= changes.last?.number ?? 0 { changes = found }
        case LeadCauses.key:
            for (epoch, cause) in try LeadCauses(decoding: fields).byEpoch { causes.add(cause, epoch: epoch) }
        case MoveReceipt.key:
            var reader = ByteReader(fields)
            while reader.remaining > 0 { add(try MoveReceipt(&reader)) }
        case _ where RequeueLog.has(key: key): requeues.add(fields.array, key: key)
        case Self.markedByMoveKey:
            var reader = ByteReader(fields)
            markedByMove = []
            while reader.remaining > 0 { markedByMove.insert(try reader.number(UInt32.self, "queue")) }
        case RestoreRecord.key:
            // The row never changes in the life of a store, so all its versions are equal.
            var reader = ByteReader(fields)
            restores = []
            while reader.remaining > 0 { add(try RestoreRecord(&reader)) }
        case Removal.key:
            var reader = ByteReader(fields)
            var found: [Removal] = []
            while reader.remaining > 0 { found.append(try Removal(&reader)) }
            func age(_ list: [Removal]) -> (Int64, UInt64) {
                (list.last?.at.milliseconds ?? .min, list.last?.entries ?? 0)
            }
            if age(found) >= age(removals) { removals = found }
        default:
            guard let queue = DepartureLog.queue(of: key) else { return false }
            let (found, known) = (try DepartureLog(decoding: fields), departures[queue] ?? DepartureLog())
            if (found.identityCount, found.positionCount) >= (known.identityCount, known.positionCount) {
                departures[queue] = found
            }
        }
        return true
    }

    /// Adds an event, and evicts the oldest event of the same category if that now has more than ``eachMax``.
    ///
    /// - Returns: False for a `replayed` event, which is not retained.
    package mutating func add(_ event: FailoverEvent, number: UInt64) -> Bool {
        guard let kind = event.changed else { return false }
        changes.append(Change(number: number, event: event))
        if changes.count(where: { $0.event.changed == kind }) > Self.eachMax,
            let oldest = changes.firstIndex(where: { $0.event.changed == kind })
        {
            changes.remove(at: oldest)
        }
        return true
    }

    /// The row's fields: for each event its number, the length of its encoding, and its encoding as in the history.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        for change in changes {
            let fields = EventRow.encoded(change.event)
            bytes.append(bigEndian: change.number)
            bytes.append(bigEndian: UInt16(fields.count))
            bytes += fields
        }
        return bytes
    }

    /// Reads the row.
    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        while reader.remaining > 0 {
            let number = try reader.number(UInt64.self, "event number")
            guard number > changes.last?.number ?? 0 else { throw FormatError("changes are out of order") }
            let length = Int(try reader.number(UInt16.self, "event length"))
            let event = try reader.array(length, "event")
            changes.append(Change(number: number, event: try EventRow.decode(event.span)))
        }
        guard changes.count <= 3 * Self.eachMax else { throw FormatError("\(changes.count) changes are too many") }
    }
}

extension FailoverEvent {
    /// The categories of retained events, each with its own limit: changes of primary, region state and configuration.
    fileprivate enum Changed { case lead, state, configuration }

    /// The category in which this event is retained; nil for `replayed`, which is not retained.
    fileprivate var changed: Changed? {
        switch kind {
        case .demoted, .promoted, .switchedOver: .lead
        case .configured: .configuration
        case .suspect, .failed, .recovering, .healthy, .readmitted, .paused, .resumed, .resyncNeeded, .resyncCleared,
            .detectorPaused:
            .state
        case .replayed: nil
        }
    }
}
