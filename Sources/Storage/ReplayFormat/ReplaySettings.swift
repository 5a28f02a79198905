private import HoldfastBytes

/// The settings with which the replay service delivers one region's queue.
///
/// The settings are persisted in the store, and a change takes effect within a second.
public struct ReplaySettings: Sendable, Hashable {
    /// What happens to an entry that its region has refused ``attemptsMax`` times.
    ///
    /// The policy also applies to the dead letters that an operator makes. Only under ``parkKey`` does a dead letter hold
    /// back its key.
    public enum Exhaustion: UInt8, Sendable, Hashable, CaseIterable {
        /// Replay to the region is paused and the reason is recorded; nothing is skipped.
        case halt = 0
        /// The entry becomes a dead letter. Once a later entry of its key has overtaken it, its retry needs `force`.
        case park = 1
        /// The entry and every later entry with the same key become dead letters, which preserves per-key order.
        ///
        /// An empty key holds nothing back. The replay waits while the dead letters alone exceed a limit.
        case parkKey = 2

        /// The name that the tool uses.
        public var name: String {
            switch self {
            case .halt: "halt"
            case .park: "park"
            case .parkKey: "parkKey"
            }
        }
        package var holdsBackKeys: Bool { self == .parkKey }
        /// Parses a policy from its ``name``; nil if the name is unknown.
        public init?(name: String) {
            guard let policy = Self.allCases.first(where: { $0.name == name }) else { return nil }
            self = policy
        }
    }

    /// Whether a response over HTTP counts as a delivery only with the header `Holdfast-Applied`.
    public enum Receipts: String, Sendable, Hashable, CaseIterable {
        /// Receipts are demanded once the region has given one, whatever its URL. A web page never counts without one.
        case auto
        /// Receipts are always demanded.
        case required
        /// Receipts are never demanded, and a web page counts too.
        case off
    }

    /// The maximum number of entries in a batch, at least 1; 256 by default.
    ///
    /// The default is adaptive over HTTP: batches grow beyond 256 entries while there is a backlog. Any other value is
    /// a fixed limit. An append is certain to stay in one batch only up to this size and ``batchBytesMax``.
    public var batchEntriesMax: UInt32
    /// The maximum size of the keys, values and clocks in a batch, in bytes; 1 MiB by default.
    ///
    /// A larger entry is sent alone.
    public var batchBytesMax: UInt32
    /// The rate limit in entries per second; nil for no limit.
    public var entriesPerSecondMax: UInt32?
    /// The rate limit in bytes of keys, values and clocks per second; nil for no limit.
    ///
    /// The encoding is not counted, so small writes take many times as much on the link.
    public var bytesPerSecondMax: UInt64?
    /// How long a send may take before it counts as failed, in milliseconds; 30 s by default.
    public var timeoutMilliseconds: UInt32
    /// The upper bound of the backoff after the first failure, in milliseconds; 100 by default.
    ///
    /// The bound doubles with each further failure, up to ``backoffMaxMilliseconds``. A value above the default is also
    /// the shortest backoff, even after a rate limiter's refusal. After other failures, a heartbeat can still end it.
    public var backoffBaseMilliseconds: UInt32
    /// The cap on the exponential backoff, in milliseconds; 30 s by default.
    public var backoffMaxMilliseconds: UInt32
    /// The number of times that an entry is sent on its own before ``exhaustion`` applies; nil for no limit.
    public var attemptsMax: UInt32?
    /// What happens to an entry after ``attemptsMax`` attempts.
    public var exhaustion: Exhaustion
    /// Whether the receiver must give a receipt for each batch.
    ///
    /// Storing a different value forgets that the region has given receipts; storing the same one does not.
    public var receipts = Receipts.auto

    /// The defaults: no limit for the rate or the attempts.
    public static let standard = Self()

    /// Creates settings, raising values below 1 to 1.
    public init(
        batchEntriesMax: UInt32 = 256,
        batchBytesMax: UInt32 = 1 << 20,
        entriesPerSecondMax: UInt32? = nil,
        bytesPerSecondMax: UInt64? = nil,
        timeoutMilliseconds: UInt32 = 30_000,
        backoffBaseMilliseconds: UInt32 = 100,
        backoffMaxMilliseconds: UInt32 = 30_000,
        attemptsMax: UInt32? = nil,
        exhaustion: Exhaustion = .halt
    ) {
        self.batchEntriesMax = max(1, batchEntriesMax)
        self.batchBytesMax = max(1, batchBytesMax)
        self.entriesPerSecondMax = entriesPerSecondMax.map { max(1, $0) }
        self.bytesPerSecondMax = bytesPerSecondMax.map { max(1, $0) }
        self.timeoutMilliseconds = max(1, timeoutMilliseconds)
        self.backoffBaseMilliseconds = max(1, backoffBaseMilliseconds)
        self.backoffMaxMilliseconds = max(1, backoffMaxMilliseconds)
        self.attemptsMax = attemptsMax.map { max(1, $0) }
        self.exhaustion = exhaustion
    }

    private enum Flag {
        static let entriesRate: UInt8 = 1
        static let bytesRate: UInt8 = 2
        static let attemptsMax: UInt8 = 4
        static let receiptsRequired: UInt8 = 8
        static let receiptsOff: UInt8 = 16
        static let all: UInt8 = 31
    }

    /// The fields of a row, without the checksum.
    package func encoded() -> [UInt8] {
        var flags: UInt8 = 0
        if entriesPerSecondMax != nil { flags |= Flag.entriesRate }
        if bytesPerSecondMax != nil { flags |= Flag.bytesRate }
        if attemptsMax != nil { flags |= Flag.attemptsMax }
        if receipts != .auto { flags |= receipts == .off ? Flag.receiptsOff : Flag.receiptsRequired }
        var bytes: [UInt8] = [flags]
        bytes.append(bigEndian: batchEntriesMax)
        bytes.append(bigEndian: batchBytesMax)
        bytes.append(bigEndian: entriesPerSecondMax ?? 0)
        bytes.append(bigEndian: bytesPerSecondMax ?? 0)
        bytes.append(bigEndian: timeoutMilliseconds)
        bytes.append(bigEndian: backoffBaseMilliseconds)
        bytes.append(bigEndian: backoffMaxMilliseconds)
        bytes.append(bigEndian: attemptsMax ?? 0)
        bytes.append(exhaustion.rawValue)
        return bytes
    }

    /// Decodes the fields that ``encoded()`` has written.
    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        let flags = try reader.byte("flags")
        guard flags & ~Flag.all == 0 else { throw FormatError("replay flags \(flags) are unknown") }
        let batchEntries = try reader.number(UInt32.self, "batch entries")
        let batchBytes = try reader.number(UInt32.self, "batch bytes")
        let entriesRate = try reader.number(UInt32.self, "entries a second")
        let bytesRate = try reader.number(UInt64.self, "bytes a second")
        let timeout = try reader.number(UInt32.self, "time-out")
        let base = try reader.number(UInt32.self, "backoff base")
        let most = try reader.number(UInt32.self, "backoff maximum")
        let attempts = try reader.number(UInt32.self, "attempts")
        let exhaustion = try reader.byte("exhaustion")
        try reader.end("replay settings")
        guard let exhaustion = Exhaustion(rawValue: exhaustion) else {
            throw FormatError("exhaustion policy \(exhaustion) is unknown")
        }
        self.init(
            batchEntriesMax: batchEntries,
            batchBytesMax: batchBytes,
            entriesPerSecondMax: flags & Flag.entriesRate == 0 ? nil : entriesRate,
            bytesPerSecondMax: flags & Flag.bytesRate == 0 ? nil : bytesRate,
            timeoutMilliseconds: timeout,
            backoffBaseMilliseconds: base,
            backoffMaxMilliseconds: most,
            attemptsMax: flags & Flag.attemptsMax == 0 ? nil : attempts,
            exhaustion: exhaustion
        )
        if flags & Flag.receiptsRequired != 0 { receipts = .required }
        if flags & Flag.receiptsOff != 0 { receipts = .off }
    }
}
