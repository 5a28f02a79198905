private import HoldfastBytes

/// The limits of one region's queue, and the policy when a limit is reached.
public struct QueueLimits: Sendable, Hashable {
    /// What happens to an append that would exceed a limit.
    public enum Overflow: UInt8, Sendable, Hashable, CaseIterable {
        /// The append fails with `full` and nothing changes; a caller can ask to wait for capacity instead
        /// (backpressure).
        case reject = 0
        /// The oldest entries are dropped to make room.
        ///
        /// They count as dropped, the table `lost` lists them, and the region is marked as needing a resynchronisation.
        case dropOldest = 1

        /// The name that the tool and the scenario language use.
        public var name: String { self == .reject ? "reject" : "dropOldest" }
        /// Parses a policy from its ``name``; nil if the name is unknown.
        public init?(name: String) {
            guard let policy = Self.allCases.first(where: { $0.name == name }) else { return nil }
            self = policy
        }
    }

    /// The maximum number of entries; nil for no limit.
    public var entriesMax: UInt64?
    /// The maximum stored size in bytes, after compression and including the entries' metadata; nil for no limit.
    public var bytesMax: UInt64?
    /// The maximum age of a queued entry, in milliseconds; nil for no limit.
    public var ageMaxMilliseconds: UInt64?
    /// What happens when a limit is reached.
    public var overflow: Overflow
    /// The share of the total limits that is reserved for this region, in per cent.
    ///
    /// Other queues cannot use this capacity. The shares of all regions may add up to at most 100 %. Half of any
    /// remainder is reserved in equal parts for the regions whose share is nil, and the other half is a common pool
    /// that is used on a first-come, first-served basis.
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
    /// The maximum number of entries in all queues together; nil for no limit.
    public var entriesMax: UInt64?
    /// The maximum stored size of all queues together, in bytes; nil for no limit.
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
