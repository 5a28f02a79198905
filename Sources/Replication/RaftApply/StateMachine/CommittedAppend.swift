private import HoldfastBytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// The command that queues the writes of one of the application's own entries.
///
/// It is never proposed, and has no session: each member builds it from the application's call. A store keeps the hash
/// of its last command, and compares it when the entry is delivered again, so the encoding must never change.
struct CommittedAppend: Sendable {
    /// The command's kind in a ``CommandEnvelope``.
    static let kind: UInt8 = 3

    let writes: [NewWrite]
    /// The regions in byte order, without duplicates, so that the order of a caller's set or map does not matter.
    let regions: [RegionID]
    let time: Timestamp

    init(_ writes: [NewWrite], to regions: [RegionID], time: Timestamp) {
        self.writes = writes
        self.regions = regions.count > 1 ? Set(regions).sorted() : regions
        self.time = time
    }

    /// Whether the time is before the year 2200; a later one is in a smaller unit than milliseconds.
    ///
    /// Such a write would never expire, and its sequence number would be too large for some parsers of JSON.
    var hasPlausibleTime: Bool { time.milliseconds < 7_258_118_400_000 }

    func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(writes.reduce(32 + 64 * regions.count) { $0 + $1.rawBytes + 32 })
        bytes.append(varint: UInt64(regions.count))
        for region in regions { bytes.append(region: region) }
        for write in writes {
            bytes.append(write.kind.rawValue)
            bytes.append(write.timestamp == nil ? 0 : 1)
            if let timestamp = write.timestamp { bytes.append(bigEndian: timestamp.milliseconds) }
            bytes.append(sized: write.key)
            bytes.append(sized: write.value)
            bytes.append(sized: write.clock)
        }
        let id = ProposalID(session: SessionID(index: 0, nonce: 0), sequence: 0)
        return CommandEnvelope(id: id, respondedBelow: 0, now: time, kind: Self.kind, payload: bytes).encoded()
    }

    init(_ envelope: CommandEnvelope) throws(FormatError) {
        let payload = envelope.payload
        var reader = ByteReader(payload.span)
        var regions: [RegionID] = []
        for _ in 0..<(try reader.length("regions", limit: payload.count)) {
            regions.append(try reader.region("region"))
        }
        var writes: [NewWrite] = []
        while reader.remaining > 0 {
            guard let kind = OutstandingWrite.Kind(rawValue: try reader.byte("kind")) else {
                throw FormatError("a write has an unknown kind")
            }
            let timestamp = try reader.flag("has time") ? Timestamp(milliseconds: try reader.signed("time")) : nil
            let key = try reader.sized("key")
            let value = try reader.sized("value")
            let clock = try reader.sized("clock")
            writes.append(NewWrite(key: key, kind: kind, value: value, timestamp: timestamp, clock: clock))
        }
        self.writes = writes
        self.regions = regions
        time = envelope.now
    }

    /// An upper bound on the bytes that an encoded command adds to the queues.
    static func storedBytesMax(_ envelope: CommandEnvelope) -> Int {
        let payload = envelope.payload
        var reader = ByteReader(payload.span)
        let regions = (try? reader.length("regions", limit: payload.count)) ?? 1
        return regions * (payload.count + blockBytesMax)
    }

    /// An upper bound on the size of a block with one write, without the write's key, value and clock.
    private static let blockBytesMax = 256
}

extension [UInt8] {
    fileprivate mutating func append(sized bytes: [UInt8]) {
        append(varint: UInt64(bytes.count))
        append(contentsOf: bytes)
    }
}

extension ByteReader {
    fileprivate mutating func sized(_ field: StaticString) throws(FormatError) -> [UInt8] {
        let count = try length(field, limit: remaining)
        return try array(count, field)
    }
}
