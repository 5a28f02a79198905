private import HoldfastBytes
package import RegionFailover

/// A place in the write-ahead log: the index of an entry, and its random tag.
///
/// The tag distinguishes entries with the same index from histories that have diverged.
package struct WALPosition: Sendable, Hashable {
    /// The tag under which the store records the position of a corrupt database; no entry has it.
    package static let corruptTag = UInt64.max

    package var index: UInt64
    package var tag: UInt64

    package init(index: UInt64 = 0, tag: UInt64 = 0) { (self.index, self.tag) = (index, tag) }
}

/// The row `holdfast_position` of a region's database: which log it follows, and how far it has applied it.
///
/// All fields are 0 in a new database.
package struct DatabaseCursor: Sendable, Hashable {
    package var deployment: UInt64
    package var log: UInt64
    package var position: WALPosition

    package init(deployment: UInt64 = 0, log: UInt64 = 0, position: WALPosition = WALPosition()) {
        (self.deployment, self.log, self.position) = (deployment, log, position)
    }
}

/// What a store knows about its write-ahead log: the row `mwal` of the table `controller`.
///
/// The entries themselves are in the queues of the regions.
package struct WALState: Sendable, Hashable {
    package static let key = Key.controller(ControllerRows.Name.wal.rawValue)
    /// The start of the field `clock` in every entry of a log.
    package static let clockPrefix = Array("holdfast-wal:".utf8)
    /// A region is stuck once its next batch has failed this often; one failure can be a deadlock or a lost connection.
    package static let stuckAttempts: UInt32 = 2

    /// The identity of the store that wrote the row; if it is not this store's, the log must be reset.
    package var store: StoreID
    /// The ID of the log, which every reset replaces with a greater one.
    package var id: UInt64 = 0
    /// The ID that all databases of this deployment share; 0 until a new store has learned it from them.
    package var deployment: UInt64 = 0
    /// The position of the log's last entry; nil while the log is being reset.
    package var head: WALPosition?
    /// The fencing token that an append to the log must carry to be accepted.
    ///
    /// The primary increments it when it reports a write request as refused, so that an append of that request that is
    /// still in flight cannot be accepted later.
    package var fence: UInt64 = 0
    /// The log position that each database last reported; outside a reset, only those that need a resync are listed.
    package var cursors: [RegionID: DatabaseCursor] = [:]
    /// The regions that an operator has excluded from the current reset of the log, so that it does not wait for them.
    package var skipped: Set<RegionID> = []
    /// Whether the row came from a restore, a load or a recovery, so that the log must be reset; not stored.
    package var isStale = false

    package init(store: StoreID) { self.store = store }

    /// Whether the database that reported `cursor` belongs to another deployment, so that a reset must not claim it.
    package func isForeign(_ cursor: DatabaseCursor) -> Bool {
        deployment != 0 && cursor.deployment != 0 && cursor.deployment != deployment
    }

    /// Those of `regions` whose databases the current reset of the log is waiting for; empty if there is no reset.
    package func awaited(among regions: [RegionID]) -> [RegionID] {
        guard head == nil else { return [] }
        guard !isStale else { return regions }
        let needed = regions.filter { !skipped.contains($0) }
        // A new store attaches no database to its log until all regions have reported their positions. Until then, list
        // only the regions that have not reported; afterwards, those whose databases do not follow this log yet.
        let silent = needed.filter { cursors[$0] == nil }
        return deployment == 0 && !silent.isEmpty ? silent : needed.filter { cursors[$0]?.log != id }
    }

    /// Describes a region's database for an operator, as the rest of a sentence that begins with "Its database".
    package func diagnosis(of region: RegionID) -> String {
        guard let cursor = cursors[region], !isStale else { return "has not been verified against the log" }
        let index = cursor.position.index
        if cursor.position.tag == WALPosition.corruptTag { return "reports corruption, at index \(index)" }
        if isForeign(cursor) || deployment == 0 && cursor.deployment != 0 {
            return "belongs to \(deployment == 0 ? "" : "another ")deployment \(cursor.deployment), at index \(index)"
        }
        if cursor.log == 0, index == 0 { return "has no replicated data" }
        guard let head else { return "is at index \(index)" }
        if cursor.log != id { return "is at index \(index) of another log than the store's" }
        if index == 0, head.index == 0 { return "lacks rows that another database had before the replication began" }
        return index < head.index
            ? "is at index \(index) of \(head.index), and its queue does not continue from there"
            : "has another entry at index \(index) than the log"
    }

    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        for number in [store.high, store.low, id, deployment, fence] { bytes.append(bigEndian: number) }
        bytes.append(head == nil ? 0 : 1)
        if let head { bytes.append(position: head) }
        bytes.append(bigEndian: UInt16(cursors.count))
        for (region, cursor) in cursors.sorted(by: { $0.key < $1.key }) {
            bytes.append(region: region)
            bytes.append(cursor: cursor)
        }
        bytes.append(regions: skipped.sorted())
        return bytes
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        store = StoreID(high: try reader.number(UInt64.self, "store"), low: try reader.number(UInt64.self, "store"))
        id = try reader.number(UInt64.self, "log")
        deployment = try reader.number(UInt64.self, "deployment")
        fence = try reader.number(UInt64.self, "fence")
        head = try reader.flag("head") ? try reader.position() : nil
        for _ in 0..<(try reader.number(UInt16.self, "cursors")) {
            let region = try reader.region("region")
            cursors[region] = try reader.cursor()
        }
        skipped = Set(try reader.regions())
        try reader.end("the row 'mwal'")
    }
}

extension [UInt8] {
    package mutating func append(position: WALPosition) {
        append(bigEndian: position.index)
        append(bigEndian: position.tag)
    }

    package mutating func append(cursor: DatabaseCursor) {
        append(bigEndian: cursor.deployment)
        append(bigEndian: cursor.log)
        append(position: cursor.position)
    }
}

extension ByteReader {
    package mutating func position() throws(FormatError) -> WALPosition {
        WALPosition(index: try number(UInt64.self, "index"), tag: try number(UInt64.self, "tag"))
    }

    package mutating func cursor() throws(FormatError) -> DatabaseCursor {
        DatabaseCursor(
            deployment: try number(UInt64.self, "deployment"),
            log: try number(UInt64.self, "log"),
            position: try position()
        )
    }
}
