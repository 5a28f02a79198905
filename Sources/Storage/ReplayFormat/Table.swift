private import HoldfastBytes
package import RegionFailover

/// The sub-databases of a store.
package enum Table: Sendable, Hashable {
    case superblock
    case regions
    case queue(UInt32)
    case seen(UInt32)
    case dead(UInt32)
    case lost
    case controller
    case history
    case dictionaries
    case raft

    /// The sub-database's name in LMDB.
    package var name: String {
        switch self {
        case .superblock: "superblock"
        case .regions: "regions"
        case .queue(let number): Self.name("queue/", number, Self.queueNames)
        case .seen(let number): Self.name("seen/", number, Self.seenNames)
        case .dead(let number): "dead/\(number)"
        case .lost: "lost"
        case .controller: "controller"
        case .history: "history"
        case .dictionaries: "dictionaries"
        case .raft: "raft"
        }
    }

    /// The number of the queue to which the table belongs; nil for a table that all queues share.
    package var queue: UInt32? {
        switch self {
        case .queue(let number), .seen(let number), .dead(let number): number
        default: nil
        }
    }

    // The names of the first 64 tables of each kind are cached: every change needs its table's name, and building the
    // string can take longer than the change itself.
    private static let queueNames = (0..<64 as Range<UInt32>).map { "queue/\($0)" }
    private static let seenNames = (0..<64 as Range<UInt32>).map { "seen/\($0)" }

    private static func name(_ prefix: String, _ number: UInt32, _ known: [String]) -> String {
        number < known.count ? known[Int(number)] : "\(prefix)\(number)"
    }

    /// The table with this name; nil if there is none.
    package init?(name: String) {
        let plain: [Table] = [.superblock, .regions, .lost, .controller, .history, .dictionaries, .raft]
        if let table = plain.first(where: { $0.name == name }) {
            self = table
            return
        }
        let parts = name.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).map(Substring.init)
        guard parts.count == 2, let number = UInt32(parts[1]), String(number) == parts[1] else { return nil }
        switch parts[0] {
        case "queue": self = .queue(number)
        case "seen": self = .seen(number)
        case "dead": self = .dead(number)
        default: return nil
        }
    }

    /// Whether the values are rows, to which ``Row`` appends a checksum; false for a queue, whose blocks have their
    /// own.
    package var hasRows: Bool { if case .queue = self { false } else { true } }
}

/// The checksum at the end of every row.
package enum Row {
    package static let checksumSize = 8

    /// XXH3-64 of the table's name, a zero byte, the key's length in two bytes, the key and the row's fields.
    private static func checksum(_ table: String, _ key: [UInt8], _ fields: Span<UInt8>) -> UInt64 {
        withTemporaryBytes(capacity: table.utf8.count + 3 + key.count + fields.count, (table, key)) {
            let (table, key) = $1
            $0.append(copying: table.utf8.span)
            $0.append(0)
            $0.append(bigEndian: UInt16(key.count))
            $0.append(copying: key.span)
            $0.append(copying: fields)
            return XXH3.hash64($0.span)
        }
    }

    /// The value to store: `fields`, then their checksum.
    package static func seal(_ fields: consuming [UInt8], key: [UInt8], in table: Table) -> [UInt8] {
        let name = checksumName(of: table, key, fields.span)
        return seal(fields, key: key, inTable: name)
    }

    /// The table name that goes into the checksum of a row.
    ///
    /// The row of an active journal deliberately uses a different name. A version without journal support refuses to
    /// open the store, but its `recover` still reads the rows. The mismatch makes it report a damaged row rather than
    /// present the data file as a complete store.
    private static func checksumName(of table: Table, _ key: [UInt8], _ fields: Span<UInt8>) -> String {
        guard case .superblock = table, key == JournalMetadata.key, JournalMetadata.isInUse(fields) else {
            return table.name
        }
        return JournalMetadata.tableName
    }

    /// Returns `fields` followed by their checksum, which also covers `key` and the name `table`.
    static func seal(_ fields: consuming [UInt8], key: [UInt8], inTable table: String) -> [UInt8] {
        fields.append(bigEndian: checksum(table, key, fields.span))
        return fields
    }

    /// Verifies the checksum at the end of a stored value, and returns the value without it.
    package static func open(_ value: Span<UInt8>, key: [UInt8], in table: Table) throws(FormatError) -> [UInt8] {
        let name = checksumName(of: table, key, value)
        // The row of an active journal has a special checksum, but some existing stores use the ordinary one, so try
        // both.
        if name != table.name, let fields = try? open(value, key: key, inTable: name) { return fields }
        return try open(value, key: key, inTable: table.name)
    }

    /// Verifies a value's checksum, which also covers `key` and the name `table`, and returns the value without it.
    static func open(_ value: Span<UInt8>, key: [UInt8], inTable table: String) throws(FormatError) -> [UInt8] {
        guard value.count >= checksumSize else { throw FormatError("a row of \(value.count) bytes is too short") }
        let fields = value.extracting(..<(value.count - checksumSize))
        guard checksum(table, key, fields) == value.bigEndian(at: fields.count) else {
            throw FormatError("the row's checksum is wrong")
        }
        return fields.array
    }
}

/// The keys of the tables.
package enum Key {
    /// A number as a key: 8 bytes, big-endian, so that LMDB's byte order is the numbers' order.
    package static func number(_ value: UInt64) -> [UInt8] { [UInt8](bigEndian: value) }

    /// The number that ``number(_:)`` wrote.
    package static func number(from key: Span<UInt8>) throws(FormatError) -> UInt64 {
        guard key.count == 8 else { throw FormatError("a key of \(key.count) bytes is not a number") }
        return key.bigEndian(at: 0)
    }

    package static func text(_ text: String) -> [UInt8] { Array(text.utf8) }

    package static func region(_ region: RegionID) -> [UInt8] { Array(region.rawValue.utf8) }

    /// The key in `controller` of a region's role and state.
    package static func controllerRegion(_ region: RegionID) -> [UInt8] { Array("r\(region.rawValue)".utf8) }
    /// The key in `controller` of a value that belongs to no single region.
    package static func controller(_ name: String) -> [UInt8] { Array("m\(name)".utf8) }

    /// Whether a key in `controller` belongs to the failover machine, and not to a queue.
    package static func isMachine(_ key: [UInt8]) -> Bool {
        key.first != UInt8(ascii: "p") && key.first != UInt8(ascii: "d")
    }

    /// The region to whose queue a key of the table `controller` belongs; nil for any other key.
    package static func queueRegion(_ key: [UInt8]) -> RegionID? {
        isMachine(key) ? nil : RegionID(utf8: Array(key.dropFirst()))
    }

    /// The key in `controller` of a region's ``DeliveryRecord``.
    package static func deliveries(_ region: RegionID) -> [UInt8] { [UInt8(ascii: "d")] + region.rawValue.utf8 }

    /// The region whose replay settings are stored under this key of the table `controller`; nil for any other key.
    package static func replaySettingsRegion(_ key: [UInt8]) -> RegionID? {
        key.first == UInt8(ascii: "p") ? queueRegion(key) : nil
    }

    /// The key in `controller` of the replay settings of a region's queue.
    package static func replaySettings(_ region: RegionID) -> [UInt8] { Array("p\(region.rawValue)".utf8) }

    /// The key in `seen` of a range of accepted identities.
    package static func seenRange(_ origin: RegionID, incarnation: UInt64, first: UInt64) -> [UInt8] {
        let origin = origin.rawValue.utf8
        return [UInt8](room: 18 + origin.count) {
            $0.append(UInt8(ascii: "r"))
            $0.append(copying: origin.span)
            $0.append(0)
            $0.append(bigEndian: incarnation)
            $0.append(bigEndian: first)
        }
    }

    /// The key in `seen` of an origin's floor: the highest identity that may have been evicted from that table.
    package static func seenFloor(_ origin: RegionID) -> [UInt8] { Array("f\(origin.rawValue)".utf8) }

    /// The key in `lost` of a range of positions.
    package static func lost(_ region: RegionID, queue: UInt32, first: UInt64, last: UInt64) -> [UInt8] {
        var key = lostPrefix(region, queue: queue)
        key.append(bigEndian: first)
        key.append(bigEndian: last)
        return key
    }

    /// The common beginning of the keys in `lost` of one queue.
    package static func lostPrefix(_ region: RegionID, queue: UInt32) -> [UInt8] {
        var key = Self.region(region)
        key.append(0)
        key.append(bigEndian: queue)
        return key
    }
}
