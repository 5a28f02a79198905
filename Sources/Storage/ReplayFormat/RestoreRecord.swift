private import HoldfastBytes
package import RegionFailover

/// A restore or a migration in the history of a store: one element of the row `restores` of the superblock.
///
/// It is not a failover event, because earlier releases would report an unknown kind of event as damage.
package struct RestoreRecord: Sendable, Hashable {
    package static let key = Key.text("restores")
    /// The maximum number of records that a store keeps.
    package static let countMax = 32

    package var at: Timestamp
    /// The number of the next failover event, which places this record in the history.
    package var nextEvent: UInt64
    package var source: StoreID
    /// When the source was backed up or, if it was not a backup, last changed.
    package var sourceTime: Timestamp
    package var sourceEpoch: UInt64
    /// The epoch in which the new store started.
    package var epoch: UInt64
    /// Whether the source had every acknowledged write.
    package var isMigration = false
    /// Whether the new store was the first replica of a cluster.
    package var isReplicated = false

    /// Describes a restore that keeps the epoch of the source, which has `superblock` and `machine`.
    package init(of superblock: Superblock, _ machine: FailoverMachine.Snapshot, nextEvent: UInt64, at time: Timestamp)
    {
        (at, self.nextEvent) = (time, nextEvent)
        (source, sourceTime) = (superblock.store, superblock.backedUp ?? machine.time)
        (sourceEpoch, epoch) = (machine.epoch, machine.epoch)
    }

    /// The event name under which the history lists this record.
    package var name: String { isMigration ? "migrated" : "restored" }

    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = [(isMigration ? 1 : 0) | (isReplicated ? 2 : 0)]
        for time in [at, sourceTime] { bytes.append(bigEndian: time.milliseconds) }
        for number in [nextEvent, source.high, source.low, sourceEpoch, epoch] { bytes.append(bigEndian: number) }
        return bytes
    }

    init(_ reader: inout ByteReader) throws(FormatError) {
        let flags = try reader.byte("restore flags")
        guard flags & ~3 == 0 else { throw FormatError("restore flags \(flags) are unknown") }
        (isMigration, isReplicated) = (flags & 1 != 0, flags & 2 != 0)
        at = Timestamp(milliseconds: try reader.signed("restore time"))
        sourceTime = Timestamp(milliseconds: try reader.signed("source time"))
        nextEvent = try reader.number(UInt64.self, "next event")
        source = StoreID(high: try reader.number(UInt64.self, "source"), low: try reader.number(UInt64.self, "source"))
        sourceEpoch = try reader.number(UInt64.self, "source epoch")
        epoch = try reader.number(UInt64.self, "epoch")
    }
}
