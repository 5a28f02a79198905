private import HoldfastBytes
package import RegionFailover

/// What a store remembers about the outboxes that relay to it: the row `outbox` of the superblock.
package struct OutboxRecord: Sendable, Hashable {
    /// The newest write that one incarnation of an outbox has relayed.
    private struct Watermark: Sendable, Hashable {
        var identity: WriteIdentity
        /// The latest timestamp of any write that this incarnation has relayed, on the origin's clock.
        var made: Timestamp

        func covers(_ write: OutstandingWrite) -> Bool {
            identity.origin == write.origin && identity.incarnation == write.incarnation
        }
    }

    /// Counts the writes that a region relayed from its outbox while another region was the primary.
    package struct LateWrites: Sendable, Hashable {
        package var count: UInt64
        /// When the last of these late writes reached the store.
        package var last: Timestamp
    }

    private static let watermarksMax = 64

    /// The newest relayed write of each outbox incarnation, ordered from least to most recently updated.
    private var watermarks: [Watermark] = []
    package private(set) var late: [RegionID: LateWrites] = [:]
    /// When the store was last restored from a backup, whose watermarks can be as old as a restored database.
    package var restoredAt: Timestamp?

    package init() {}

    /// Whether a new write reuses a sequence number that was relayed before, which shows that its database was
    /// restored.
    ///
    /// The timestamp distinguishes it from a retry: a retried write cannot be newer than every write that its outbox
    /// has relayed. After a restore of the store, any number of an incarnation from before may have been relayed. An
    /// outbox's incarnation is the time at which it began.
    package func reusesNumber(_ write: OutstandingWrite) -> Bool {
        guard let made = write.timestamp else { return false }
        if let restoredAt, made > restoredAt, write.incarnation < restoredAt.milliseconds { return true }
        guard let mark = watermarks.last(where: { $0.covers(write) }) else { return false }
        return write.sequence <= mark.identity.sequence && made > mark.made
    }

    /// Records `write` as relayed, by raising the highest sequence number and timestamp known for its outbox.
    package mutating func add(_ write: OutstandingWrite) {
        guard let made = write.timestamp else { return }
        var mark = Watermark(identity: write.identity, made: made)
        if let index = watermarks.lastIndex(where: { $0.covers(write) }) {
            let old = watermarks.remove(at: index)
            (mark.identity.sequence, mark.made) = (max(write.sequence, old.identity.sequence), max(made, old.made))
        }
        watermarks.append(mark)
        if watermarks.count > Self.watermarksMax { watermarks.removeFirst() }
    }

    package mutating func recordLateWrites(_ count: UInt64, from origin: RegionID, now: Timestamp) {
        late[origin] = LateWrites(count: (late[origin]?.count ?? 0) &+ count, last: now)
    }

    /// Whether this record is from an earlier commit than `other`, judged by values that only increase.
    package func isOlder(than other: Self) -> Bool { progress < other.progress }

    private var progress: (made: Int64, sequences: UInt64, late: UInt64) {
        (
            watermarks.map(\.made.milliseconds).max() ?? .min, watermarks.reduce(0) { $0 &+ $1.identity.sequence },
            late.values.reduce(0) { $0 &+ $1.count }
        )
    }

    package func encoded() -> [UInt8] {
        var bytes = [UInt8](bigEndian: UInt16(watermarks.count))
        for mark in watermarks {
            bytes.append(region: mark.identity.origin)
            bytes.append(bigEndian: mark.identity.incarnation)
            bytes.append(bigEndian: mark.identity.sequence)
            bytes.append(bigEndian: mark.made.milliseconds)
        }
        bytes.append(bigEndian: UInt32(late.count))
        for (origin, writes) in late.sorted(by: { $0.key < $1.key }) {
            bytes.append(region: origin)
            bytes.append(bigEndian: writes.count)
            bytes.append(bigEndian: writes.last.milliseconds)
        }
        if let restoredAt { bytes.append(bigEndian: restoredAt.milliseconds) }
        return bytes
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        for _ in 0..<(try reader.number(UInt16.self, "watermarks")) {
            let identity = WriteIdentity(
                origin: try reader.region("origin"),
                incarnation: try reader.number(UInt64.self, "incarnation"),
                sequence: try reader.number(UInt64.self, "sequence")
            )
            watermarks.append(Watermark(identity: identity, made: Timestamp(milliseconds: try reader.signed("made"))))
        }
        for _ in 0..<(try reader.number(UInt32.self, "origins")) {
            let (origin, count) = (try reader.region("origin"), try reader.number(UInt64.self, "late writes"))
            late[origin] = LateWrites(count: count, last: Timestamp(milliseconds: try reader.signed("last")))
        }
        if reader.remaining > 0 { restoredAt = Timestamp(milliseconds: try reader.signed("restored")) }
        try reader.end("the row 'outbox'")
    }
}
