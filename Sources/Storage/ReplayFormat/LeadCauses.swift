private import HoldfastBytes

/// Who changed the acting primary or removed entries, and why.
package struct LeadCause: Sendable, Hashable {
    /// The maximum length of ``caller`` and of ``reason``, in UTF-8 bytes.
    package static let bytesMax = 255

    /// The source of the request, such as "POST /fail from 10.0.0.7".
    package let caller: String
    /// The reason that the caller gave; empty if it gave none.
    package let reason: String

    /// Creates a cause, and truncates text that exceeds ``bytesMax``.
    package init(by caller: String, reason: String = "") {
        (self.caller, self.reason) = (Self.truncated(caller), Self.truncated(reason))
    }

    static func truncated(_ text: String, to bytesMax: Int = bytesMax) -> String {
        var bytes = 0
        return String(
            text.prefix { character in
                bytes += character.utf8.count
                return bytes <= bytesMax
            }
        )
    }

    /// Encodes the caller and the reason, each as a length byte and UTF-8.
    package func encoded() -> [UInt8] { [caller, reason].flatMap { [UInt8($0.utf8.count)] + $0.utf8 } }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        caller = try Self.text(&reader)
        reason = try Self.text(&reader)
    }

    static func text(_ reader: inout ByteReader) throws(FormatError) -> String {
        let length = Int(try reader.byte("text length"))
        guard let text = String(validating: try reader.array(length, "text"), as: UTF8.self) else {
            throw FormatError("a text of the history is not UTF-8")
        }
        return text
    }
}

/// The causes of the last changes of the acting primary: the row `causes` of the superblock.
///
/// The causes are not stored in the events, because earlier releases would report events with extra fields as damaged.
/// Those releases ignore this row.
package struct LeadCauses: Sendable, Hashable {
    package static let key = Key.text("causes")
    /// The maximum number of causes: one per failover that ``RetainedChanges`` keeps, each of which has two events.
    private static let countMax = RetainedChanges.eachMax / 2

    /// The cause of each change of primary, keyed by the epoch that the change started.
    package private(set) var byEpoch: [UInt64: LeadCause] = [:]

    package init() {}

    /// Records the cause of the change that started `epoch`, and evicts the oldest cause if there are too many.
    package mutating func add(_ cause: LeadCause, epoch: UInt64) {
        byEpoch[epoch] = cause
        if byEpoch.count > Self.countMax, let oldest = byEpoch.keys.min() { byEpoch[oldest] = nil }
    }

    /// The row's fields: each epoch and its cause, in ascending order.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        for (epoch, cause) in byEpoch.sorted(by: { $0.key < $1.key }) {
            bytes.append(bigEndian: epoch)
            bytes += cause.encoded()
        }
        return bytes
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        while reader.remaining > 0 {
            let epoch = try reader.number(UInt64.self, "epoch")
            add(try LeadCause(&reader), epoch: epoch)
        }
    }
}
