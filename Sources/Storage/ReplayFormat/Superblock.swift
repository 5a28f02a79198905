private import HoldfastBytes
package import RegionFailover

/// The basic facts about a store: the rows of the table `superblock`.
package struct Superblock: Sendable, Hashable {
    /// The source of the store's changes.
    package enum Mode: Sendable, Hashable {
        /// The store is not replicated; callers change it directly.
        case local
        /// The store is a replica, which changes only by applying the replicated log with the identity `cluster`.
        case replicated(cluster: [UInt8])
    }

    /// The version of the format; newer versions are refused.
    package var version: UInt32 = Self.currentVersion
    /// The bit set of features that a program must support to open the store; ``journalFeature`` is added on encoding.
    package var incompatibleFeatures = Self.constantFeatures
    /// The bit set of features that a program must support to write to the store, but not to read it.
    package var readCompatibleFeatures: UInt64 = 0
    package var store: StoreID
    package var created: Timestamp
    package var mode: Mode = .local
    /// The number of the next new queue.
    package var nextQueue: UInt32 = 1
    /// Whether the store is still being built, for example by a load or a restore, and so must not be opened.
    package var isIncomplete = false
    /// When the backup was made; nil if this store is not a backup.
    package var backedUp: Timestamp?
    /// The clock of the store; usually nil for a replica, whose time is that of its log.
    ///
    /// It is also nil if only programs that do not know the row have written to the store.
    package var clock: StoreClock?
    /// The journal's identity and its last checkpointed record; nil if the store never had a journal.
    package var journal: JournalMetadata?
    /// The newest writes relayed from the regions' outboxes; nil until a `RegionService` relays a write.
    package var outbox: OutboxRecord?
    /// The encoded ``ComparisonReport``, which is decoded on demand.
    package var comparison: [UInt8]?
    /// The encoded ``DeclaredSettings``; nil unless a program has opened the store with `openOrCreate`.
    package var declared: [UInt8]?
    /// A log index through which a replica has processed every entry, including those that are not commands; 0 if none
    /// was recorded.
    ///
    /// Each member records it for itself, so it is not part of the digest.
    package var processedIndex: UInt64 = 0
    /// The committed writes that a replica could not queue.
    package var unqueued: [UnqueuedWrites] = []

    package static let currentVersion: UInt32 = 1
    /// The feature bit of a store with a journal: a program that ignored the journal would miss committed changes.
    package static let journalFeature: UInt64 = 1
    /// The feature bit of a store with leases: a program that ignored them could let two regions write.
    package static let leaseFeature: UInt64 = 2
    /// The feature bit of write-ahead replication: a program that ignored it could bypass the log.
    package static let walFeature: UInt64 = 4
    /// The feature bit of a restored store that awaits its primary: older programs would grant the wrong region a lease.
    package static let awaitedPrimaryFeature: UInt64 = 16
    /// The feature bit of a store that has recorded its last promotion: older programs cannot read the row `leases`.
    package static let promotionFeature: UInt64 = 256
    /// The feature bit of the rows and fields that came with command version 12, apart from those of promotions.
    ///
    /// They are the boundaries of appends, ``DeliveryRecord``, the setting for receipts, the fingerprints of identities
    /// and ``OutboxRecord/restoredAt``. Older programs would take them for damage.
    package static let deliveryFeature: UInt64 = 512
    /// The feature bits that are always written, although a store may not use the features.
    ///
    /// They stand for gaps from removals (8) and from moves (32), start positions (64) and the ``Numbering`` (128).
    package static let constantFeatures: UInt64 = 8 | 32 | 64 | 128
    package static let knownIncompatibleFeatures =
        journalFeature | leaseFeature | walFeature | awaitedPrimaryFeature | promotionFeature | deliveryFeature
        | constantFeatures
    package static let knownReadCompatibleFeatures: UInt64 = 0

    package init(store: StoreID, created: Timestamp) {
        self.store = store
        self.created = created
    }

    /// Whether the store has ``leaseFeature``.
    package var hasLeases: Bool { incompatibleFeatures & Self.leaseFeature != 0 }

    /// Sets or clears the feature bits that depend on the lease state.
    package mutating func setFeatures(for leases: LeaseRecord) {
        incompatibleFeatures &= ~(Self.leaseFeature | Self.awaitedPrimaryFeature | Self.promotionFeature)
        if leases.needsClosing { incompatibleFeatures |= Self.leaseFeature }
        if leases.awaitsPrimary { incompatibleFeatures |= Self.awaitedPrimaryFeature }
        if leases.needsPromotionFeature { incompatibleFeatures |= Self.promotionFeature }
    }

    /// Whether the store has ``walFeature``.
    package var hasWAL: Bool {
        get { incompatibleFeatures & Self.walFeature != 0 }
        set { incompatibleFeatures = incompatibleFeatures & ~Self.walFeature | (newValue ? Self.walFeature : 0) }
    }

    /// The names of the rows.
    ///
    /// ``Name/incomplete`` exists only during a load, and ``Name/backup`` only in a backup. The rows after those two
    /// are optional too.
    package enum Name: String, CaseIterable, Sendable {
        case format, store, mode, queues, incomplete, backup, clock, journal, outbox, comparison, processed, unqueued
        case declared

        /// Whether only the store of a replica can have the row.
        package var isOfReplica: Bool { self == .processed || self == .unqueued }
    }

    /// The fields of each row, without checksums, by name.
    package func encoded() -> [(Name, [UInt8])] {
        var format: [UInt8] = []
        format.append(bigEndian: version)
        let journalBit = journal?.id == nil ? 0 : Self.journalFeature
        format.append(bigEndian: incompatibleFeatures | Self.constantFeatures | journalBit)
        format.append(bigEndian: readCompatibleFeatures)
        var identity: [UInt8] = []
        identity.append(bigEndian: store.high)
        identity.append(bigEndian: store.low)
        identity.append(bigEndian: created.milliseconds)
        var modeRow: [UInt8] = [0]
        if case .replicated(let cluster) = mode { modeRow = [1] + cluster }
        let queues = [UInt8](bigEndian: nextQueue)
        var rows: [(Name, [UInt8])] = [(.format, format), (.store, identity), (.mode, modeRow), (.queues, queues)]
        if isIncomplete { rows.append((.incomplete, [1])) }
        if let backedUp { rows.append((.backup, [UInt8](bigEndian: backedUp.milliseconds))) }
        if let clock { rows.append((.clock, clock.encoded())) }
        if let journal { rows.append((.journal, journal.encoded())) }
        if let outbox { rows.append((.outbox, outbox.encoded())) }
        if let comparison { rows.append((.comparison, comparison)) }
        if let declared { rows.append((.declared, declared)) }
        if processedIndex > 0 { rows.append((.processed, [UInt8](bigEndian: processedIndex))) }
        if !unqueued.isEmpty { rows.append((.unqueued, UnqueuedWrites.encode(unqueued))) }
        return rows
    }

    /// Decodes the rows; `fields` returns the fields of a row, or nil if the row does not exist.
    package init(decoding fields: (Name) throws(FormatError) -> [UInt8]?) throws(FormatError) {
        func row(_ name: Name) throws(FormatError) -> [UInt8] {
            guard let found = try fields(name) else {
                throw FormatError("the superblock has no row '\(name.rawValue)'")
            }
            return found
        }
        let identity = try row(.store)
        var reader = ByteReader(identity.span)
        store = StoreID(high: try reader.number(UInt64.self, "store"), low: try reader.number(UInt64.self, "store"))
        created = Timestamp(milliseconds: try reader.signed("created"))
        try reader.end("the row 'store'")
        (version, incompatibleFeatures, readCompatibleFeatures) = try Self.format(decoding: try row(.format))
        let modeRow = try row(.mode)
        switch modeRow.first {
        case 0 where modeRow.count == 1: mode = .local
        case 1: mode = .replicated(cluster: Array(modeRow.dropFirst()))
        default: throw FormatError("the superblock's mode is unknown")
        }
        let queues = try row(.queues)
        var queueReader = ByteReader(queues.span)
        nextQueue = try queueReader.number(UInt32.self, "next queue")
        try queueReader.end("the row 'queues'")
        isIncomplete = try fields(.incomplete) != nil
        if let backup = try fields(.backup) {
            var backupReader = ByteReader(backup.span)
            backedUp = Timestamp(milliseconds: try backupReader.signed("backed up"))
            try backupReader.end("the row 'backup'")
        }
        clock = try fields(.clock).map { (fields) throws(FormatError) in try StoreClock(decoding: fields.span) }
        journal = try fields(.journal).map { (fields) throws(FormatError) in try JournalMetadata(decoding: fields.span)
        }
        outbox = try fields(.outbox).map { (fields) throws(FormatError) in try OutboxRecord(decoding: fields.span) }
        comparison = try fields(.comparison)
        declared = try fields(.declared)
        if let row = try fields(.processed) { processedIndex = try ControllerRows.number(decoding: row.span) }
        if let row = try fields(.unqueued) { unqueued = try UnqueuedWrites.decode(row.span) }
        guard (incompatibleFeatures & Self.journalFeature != 0) == (journal?.id != nil) else {
            throw FormatError("the rows 'format' and 'journal' do not agree whether there is a journal")
        }
        incompatibleFeatures &= ~Self.journalFeature
    }

    /// Decodes the version and the features, which decide whether the other rows can be read.
    package static func format(decoding fields: [UInt8]) throws(FormatError) -> (UInt32, UInt64, UInt64) {
        var reader = ByteReader(fields.span)
        let version = try reader.number(UInt32.self, "version")
        guard version > 0 else { throw FormatError("format version 0 was never written") }
        let incompatible = try reader.number(UInt64.self, "incompatible features")
        let readCompatible = try reader.number(UInt64.self, "read-compatible features")
        // A newer version may have more fields.
        if version == currentVersion { try reader.end("the row 'format'") }
        return (version, incompatible, readCompatible)
    }
}
