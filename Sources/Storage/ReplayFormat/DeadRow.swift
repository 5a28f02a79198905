private import HoldfastBytes
package import RegionFailover

/// A row of a `dead` table: a dead letter, which is a rejected write that was set aside so that replay can continue.
///
/// The key is the position that the write had in the queue.
package struct DeadRow: Sendable, Hashable {
    /// Why the write became a dead letter.
    package enum Cause: UInt8, Sendable, Hashable, CaseIterable {
        /// The region refused the write as often as the policy allows.
        case attempts = 1
        /// An earlier write of the same key became a dead letter, so this one was set aside too, to keep their order.
        case key = 2

        /// The name that the tool prints.
        package var name: String { String(describing: self) }
    }

    package var cause: Cause
    /// How often the write was sent.
    package var attempts: UInt32
    package var parkedAt: Timestamp
    /// The receiver's last reason for a refusal; at most ``reasonMax`` bytes of UTF-8.
    package var reason: String
    package var entry: FrameContent.Entry

    /// The longest reason, in bytes of UTF-8.
    package static let reasonMax = 1024
    /// The byte offset of the text of `reason` in the encoded row, directly after its two-byte length.
    static let reasonOffset = 15

    /// An upper bound on the size of a dead letter's row in bytes, including its key and checksum.
    ///
    /// `rawBytes`: The total size of the write's key, value and clock.
    package static func bytesMax(rawBytes: Int) -> Int { rawBytes + reasonMax + 256 }

    package init(cause: Cause, attempts: UInt32, parkedAt: Timestamp, reason: String, entry: FrameContent.Entry) {
        self.cause = cause
        self.attempts = attempts
        self.parkedAt = parkedAt
        self.reason = reason
        self.entry = entry
    }

    /// The row's fields, without the checksum.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = [cause.rawValue]
        bytes.append(bigEndian: attempts)
        bytes.append(bigEndian: parkedAt.milliseconds)
        let reason = Self.truncatedReason(reason).utf8
        bytes.append(bigEndian: UInt16(reason.count))
        bytes.append(contentsOf: reason)
        bytes.append(contentsOf: FrameContent.encode([entry]))
        return bytes
    }

    /// The reason, shortened to the limit without cutting a Unicode scalar.
    private static func truncatedReason(_ reason: String) -> Substring {
        let bytes = reason.utf8
        let end = bytes.index(bytes.startIndex, offsetBy: reasonMax, limitedBy: bytes.endIndex)
        // If `end` is inside a scalar, the slice ends before that scalar.
        return reason[..<(end ?? bytes.endIndex)]
    }

    /// Decodes the fields that ``encoded()`` has written.
    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        let cause = try reader.byte("cause")
        guard let cause = Cause(rawValue: cause) else { throw FormatError("cause \(cause) is unknown") }
        self.cause = cause
        attempts = try reader.number(UInt32.self, "attempts")
        parkedAt = Timestamp(milliseconds: try reader.signed("parked at"))
        let reasonLength = Int(try reader.number(UInt16.self, "reason length"))
        guard reasonLength <= Self.reasonMax else { throw FormatError("a \(reasonLength)-byte reason is too long") }
        let reason = try reader.array(reasonLength, "reason")
        self.reason = String(decoding: reason, as: UTF8.self)
        let content = try reader.array(reader.remaining, "entry")
        let entries = try FrameContent.decode(content.span)
        guard entries.count == 1 else { throw FormatError("a dead letter holds \(entries.count) entries") }
        entry = entries[0]
    }

    /// Verifies the checksum of a row of a `dead` table, and decodes its position and its dead letter.
    package static func read(
        _ key: [UInt8],
        _ value: Span<UInt8>,
        in table: Table
    ) throws(FormatError) -> (position: UInt64, row: DeadRow) {
        let fields = try Row.open(value, key: key, in: table)
        return (try Key.number(from: key.span), try DeadRow(decoding: fields.span))
    }
}
