private import Bytes

/// The limits of one region's queue, and the policy when a limit is reached.
public struct QueueLimits: Sendable, Hashable {
    /// What happens to an append that would exceed a limit.
    public enum Overflow: UInt8, Sendable, Hashable, CaseIterable {
        /// The append is refused with `full`, and nothing changes; a caller can ask to wait for room.
        case reject = 0
        /// The oldest entries are dropped to make room.
        ///
        /// They count as dropped, the table `lost` lists them, and the region is marked as needing a resynchronisation.
        case dropOldest = 1

        /// The name that the tool and the scenario language use.
        public var name: String { self == .reject ? "reject" : "dropOldest" }
        /// The policy of that name.
        public init?(name: String) {
            guard let policy = Self.allCases.first(where: { $0.name == name }) else { return nil }
            self = policy
        }
    }

    /// The most entries; nil for no limit.
    public var entriesMax: UInt64?
    /// The most bytes as stored: after compression, and with the metadata of the entries; nil for no limit.
    public var bytesMax: UInt64?
    /// The longest that an entry may wait, in milliseconds; nil for no limit.
    public var ageMaxMilliseconds: UInt64?
    /// What happens when a limit is reached.
    public var overflow: Overflow
    /// The share of the total limits that is reserved for this region, in per cent.
    ///
    /// This queue can always hold that much. All shares together are 100 % at most. If they are less, half of the rest
    /// is reserved in equal parts for the regions whose share is nil. The other half goes to the first region that
    /// needs it.
    public var sharePercent: UInt8?

    /// No limits except for the size of the disk.
    public static let unlimited = Self()

    /// Creates limits; a queue with a limit of 0 accepts nothing.
    public init(
        entriesMax: UInt64? = nil,
        bytesMax: UInt64? = nil,
        ageMaxMilliseconds: UInt64? = nil,
        overflow: Overflow = .reject,
        sharePercent: UInt8? = nil
    ) {
        self.entriesMax = entriesMax
        self.bytesMax = bytesMax
        self.ageMaxMilliseconds = ageMaxMilliseconds
        self.overflow = overflow
        self.sharePercent = sharePercent
    }
}

/// The limits of all queues of a store together.
///
/// Each region has a reserved share: ``QueueLimits/sharePercent``.
public struct TotalLimits: Sendable, Hashable {
    /// The most entries; nil for no limit.
    public var entriesMax: UInt64?
    /// The most bytes as stored; nil for no limit.
    public var bytesMax: UInt64?

    /// No limits except for the size of the disk.
    public static let unlimited = Self()

    /// Creates limits.
    public init(entriesMax: UInt64? = nil, bytesMax: UInt64? = nil) {
        self.entriesMax = entriesMax
        self.bytesMax = bytesMax
    }
}

extension TotalLimits {
    /// The fields of a row, without the checksum.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = [(entriesMax == nil ? 0 : 1) | (bytesMax == nil ? 0 : 2)]
        bytes.append(bigEndian: entriesMax ?? 0)
        bytes.append(bigEndian: bytesMax ?? 0)
        return bytes
    }

    /// Decodes the fields that ``encoded()`` has written.
    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        let flags = try reader.byte("flags")
        guard flags & ~3 == 0 else { throw FormatError("limit flags \(flags) are unknown") }
        let entries = try reader.number(UInt64.self, "entries")
        let bytes = try reader.number(UInt64.self, "bytes")
        try reader.end("total limits")
        self.init(entriesMax: flags & 1 == 0 ? nil : entries, bytesMax: flags & 2 == 0 ? nil : bytes)
    }
}
