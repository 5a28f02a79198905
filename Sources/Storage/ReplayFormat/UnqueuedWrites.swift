private import HoldfastBytes
package import RegionFailover

/// The writes for one region that an application has committed to its log, but that could not be queued.
///
/// The row `unqueued` of the superblock lists these records, the most recently changed one last.
package struct UnqueuedWrites: Sendable, Hashable, CustomStringConvertible {
    /// Why a write could not be queued; the raw values are stored.
    package enum Reason: UInt8, Sendable {
        case tooLarge = 1
        case unknownRegion = 2
        case notConfigured = 3
        case writeAhead = 4

        /// The reason as a clause that can follow "because".
        package var clause: String {
            switch self {
            case .tooLarge: "a key, a value or a clock was too large"
            case .unknownRegion: "the region was not in the configuration"
            case .notConfigured: "the deployment had not been configured"
            case .writeAhead: "the store uses write-ahead replication"
            }
        }
    }

    package static let key = Key.text(Superblock.Name.unqueued.rawValue)
    /// The number of records that a store keeps, because an application can name any number of unknown regions.
    package static let recordsMax = 256

    package var region: RegionID
    package var count: UInt64
    /// The log index of the first entry with such a write.
    package var firstIndex: UInt64
    package var lastIndex: UInt64
    /// The reason for the writes at ``lastIndex``.
    package var reason: Reason

    package init(_ region: RegionID, count: UInt64, at index: UInt64, reason: Reason) {
        self.region = region
        self.count = count
        self.reason = reason
        (firstIndex, lastIndex) = (index, index)
    }

    package var description: String {
        let writes = count == 1 ? "1 committed write was" : "\(count) committed writes were"
        let place = firstIndex == lastIndex ? "index \(lastIndex)" : "indices \(firstIndex) to \(lastIndex)"
        return "\(writes) not queued for '\(region)' (log \(place)), because \(reason.clause)"
    }

    package static func encode(_ records: [Self]) -> [UInt8] {
        var bytes: [UInt8] = []
        for record in records {
            bytes.append(region: record.region)
            bytes.append(record.reason.rawValue)
            for number in [record.count, record.firstIndex, record.lastIndex] { bytes.append(bigEndian: number) }
        }
        return bytes
    }

    package static func decode(_ fields: Span<UInt8>) throws(FormatError) -> [Self] {
        var reader = ByteReader(fields)
        var records: [Self] = []
        while reader.remaining > 0 {
            let region = try reader.region("region")
            guard let reason = Reason(rawValue: try reader.byte("reason")) else {
                throw FormatError("the row 'unqueued' has an unknown reason")
            }
            let count = try reader.number(UInt64.self, "writes")
            var record = Self(region, count: count, at: try reader.number(UInt64.self, "first index"), reason: reason)
            record.lastIndex = try reader.number(UInt64.self, "last index")
            records.append(record)
        }
        return records
    }
}
