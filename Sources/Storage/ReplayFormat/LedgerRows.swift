package import HoldfastBytes
package import RegionFailover

/// A range of positions whose entries left a queue without being received: a row of the table `lost`.
package struct LostRow: Sendable, Hashable {
    /// Why the entries left the queue without being delivered.
    package enum Reason: UInt8, Sendable, Hashable, CaseIterable {
        /// The queue had reached a limit, and its policy was to drop the oldest entries.
        case dropped = 1
        /// The entries had been queued for longer than the queue's maximum age.
        case expired = 2
        /// The entries' region was removed from the deployment with `force`.
        case removed = 3
        /// The entries' block was damaged; the row keeps a copy of the damaged bytes.
        case damaged = 4
        /// The entries' block was missing from the queue's table.
        case missing = 5
        /// The entries were dead letters, and were discarded on request.
        case discarded = 6
        /// An operator deleted the entries from the queue.
        case deleted = 7
        /// An operator moved the entries from the queue to the dead letters, so they count as dead letters, not as
        /// lost.
        case parked = 8
        /// The entries were moved to another queue past others that stayed, so they count as drained, not as lost.
        case moved = 9

        /// The name that the tool prints.
        package var name: String { String(describing: self) }
    }

    package var reason: Reason
    package var at: Timestamp
    /// How many entries in the range this row accounts for.
    package var entries: UInt64
    /// The total size of those entries' keys, values and clocks, in bytes; 0 if unknown.
    package var rawBytes: UInt64
    /// The digest of the queue's hash chain after the range, from which verification resumes after the gap.
    package var anchor: Hash128
    /// The damaged block as it was found.
    package var block: [UInt8]

    package init(
        reason: Reason,
        at: Timestamp,
        entries: UInt64,
        rawBytes: UInt64,
        anchor: Hash128,
        block: [UInt8] = []
    ) {
        self.reason = reason
        self.at = at
        self.entries = entries
        self.rawBytes = rawBytes
        self.anchor = anchor
        self.block = block
    }

    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = [reason.rawValue]
        bytes.append(bigEndian: at.milliseconds)
        bytes.append(bigEndian: entries)
        bytes.append(bigEndian: rawBytes)
        bytes.append(bigEndian: anchor.high)
        bytes.append(bigEndian: anchor.low)
        bytes.append(contentsOf: block)
        return bytes
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        let reason = try reader.byte("reason")
        guard let reason = Reason(rawValue: reason) else { throw FormatError("reason \(reason) is unknown") }
        self.reason = reason
        at = Timestamp(milliseconds: try reader.signed("time"))
        entries = try reader.number(UInt64.self, "entries")
        rawBytes = try reader.number(UInt64.self, "raw bytes")
        anchor = try reader.hash("anchor")
        block = try reader.array(reader.remaining, "block")
    }
}

extension LostRow {
    /// Whether the row records a gap that an operator made by removing entries from the queue.
    ///
    /// If exactly the dead letters of a ``Reason/parked`` row are discarded later, the `discarded` row has the same key
    /// and replaces it. That row keeps the non-zero anchor, which shows that it also records a gap in the queue.
    package var isRemoval: Bool {
        reason == .deleted || reason == .parked || reason == .moved || reason == .discarded && anchor != .zero
    }

    /// Whether the row records a gap in the queue, that is, positions that no block contains.
    package var isGap: Bool { reason == .damaged || reason == .missing || isRemoval }

    /// Verifies the checksum of a row of the table `lost`, and decodes its key and its value.
    package static func read(_ key: [UInt8], _ value: Span<UInt8>) throws(FormatError) -> (LostKey, LostRow) {
        let fields = try Row.open(value, key: key, in: .lost)
        return (try LostKey(decoding: key.span), try LostRow(decoding: fields.span))
    }
}

/// The decoded key of a ``LostRow``.
package struct LostKey: Sendable, Hashable {
    package var region: RegionID
    package var queue: UInt32
    package var first: UInt64
    package var last: UInt64

    package init(decoding key: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(key)
        let name = try reader.array(key.count - 21, "region")
        guard let region = RegionID(utf8: name), try reader.byte("separator") == 0 else {
            throw FormatError("a key of the table 'lost' names no region")
        }
        self.region = region
        queue = try reader.number(UInt32.self, "queue")
        first = try reader.number(UInt64.self, "first position")
        last = try reader.number(UInt64.self, "last position")
        guard first <= last else { throw FormatError("a range of the table 'lost' ends before it begins") }
    }
}

/// A decoded key of a queue's deduplication table `seen`: a range of accepted identities, or an origin's floor.
package enum SeenKey: Sendable, Hashable {
    case range(origin: RegionID, incarnation: UInt64, first: UInt64)
    case floor(origin: RegionID)

    package init(decoding key: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(key)
        switch try reader.byte("kind") {
        case UInt8(ascii: "r"):
            guard let origin = RegionID(utf8: try reader.array(key.count - 18, "origin")),
                try reader.byte("separator") == 0
            else { throw FormatError("a key of the seen table names no origin") }
            self = .range(
                origin: origin,
                incarnation: try reader.number(UInt64.self, "incarnation"),
                first: try reader.number(UInt64.self, "first sequence")
            )
        case UInt8(ascii: "f"):
            guard let origin = RegionID(utf8: try reader.array(key.count - 1, "origin")) else {
                throw FormatError("a key of the seen table names no origin")
            }
            self = .floor(origin: origin)
        case let kind: throw FormatError("a key of the seen table has kind \(kind)")
        }
    }
}

/// Encodes and decodes the values of the table `seen`, in which a queue records identities for deduplication.
package enum SeenRow {
    /// Encodes the value of a row for a range of identities: the range's last sequence number.
    package static func last(_ sequence: UInt64) -> [UInt8] {
        [UInt8](room: 8 + Row.checksumSize) { $0.append(bigEndian: sequence) }
    }

    /// Encodes the value of a row for a range of a queue's identities, which has fingerprints if any is known.
    package static func last(_ sequence: UInt64, _ ends: Fingerprints) -> [UInt8] {
        [UInt8](room: 16 + Row.checksumSize) {
            $0.append(bigEndian: sequence)
            if ends != Fingerprints() { $0.append(bigEndian: UInt64(ends.first) << 32 | UInt64(ends.last)) }
        }
    }

    /// The fingerprints of the first and the last write of a range, with 0 for one that is unknown.
    ///
    /// They expose a writer whose counter starts again or passes its old end, even after those writes have left.
    package struct Fingerprints: Sendable, Hashable {
        package var first: UInt32 = 0
        package var last: UInt32 = 0

        package init() {}

        /// Reads them from a stored row, without verifying its checksum.
        package init(ofRow value: Span<UInt8>) {
            guard value.count == 16 + Row.checksumSize else { return }
            let both: UInt64 = value.bigEndian(at: 8)
            first = UInt32(both >> 32)
            last = UInt32(truncatingIfNeeded: both)
        }
    }

    /// The fingerprint of a write, which is never 0; like a comparison, it ignores the timestamp and the clock.
    package static func fingerprint(_ kind: OutstandingWrite.Kind, key: Span<UInt8>, value: Span<UInt8>) -> UInt32 {
        let sum = XXH3.hash64(key) &* 3 &+ XXH3.hash64(value) &+ UInt64(kind.rawValue)
        return max(1, UInt32(truncatingIfNeeded: sum))
    }

    /// A range of accepted identities.
    package struct Range: Sendable, Hashable {
        package var origin: RegionID
        package var incarnation: UInt64
        package var first: UInt64
        package var last: UInt64

        package init(_ origin: RegionID, _ incarnation: UInt64, _ sequences: ClosedRange<UInt64>) {
            (self.origin, self.incarnation) = (origin, incarnation)
            (first, last) = (sequences.lowerBound, sequences.upperBound)
        }
    }

    /// Verifies and decodes a row that holds a range of identities; returns nil if the row holds an origin's floor.
    package static func range(_ key: [UInt8], _ value: Span<UInt8>, in table: Table) throws(FormatError) -> Range? {
        guard case .range(let origin, let incarnation, let first) = try SeenKey(decoding: key.span) else { return nil }
        let fields = try Row.open(value, key: key, in: table)
        let hasFingerprints = Fingerprints(ofRow: value) != Fingerprints()
        let last = try Key.number(from: hasFingerprints ? fields.span.extracting(..<8) : fields.span)
        guard last >= first else { throw FormatError("a range of the seen table ends before it begins") }
        return Range(origin, incarnation, first...last)
    }

    /// Encodes an origin's floor: the highest identity that may have been evicted from the deduplication table.
    package static func floor(_ incarnation: UInt64, _ sequence: UInt64) -> [UInt8] {
        Key.number(incarnation) + Key.number(sequence)
    }

    /// Decodes an origin's floor, the highest identity that may have been evicted, as incarnation and sequence.
    package static func floor(decoding fields: Span<UInt8>) throws(FormatError) -> (UInt64, UInt64) {
        var reader = ByteReader(fields)
        let incarnation = try reader.number(UInt64.self, "incarnation")
        let sequence = try reader.number(UInt64.self, "sequence")
        try reader.end("a floor")
        return (incarnation, sequence)
    }
}
