private import HoldfastBytes

/// The record that a queue has received the entries of another queue up to a position.
///
/// The target of a move stores it in the same transaction as the entries. A repeated move can therefore distinguish the
/// writes that it has stored itself from other writes with the same identities, even after they have been delivered.
package struct MoveReceipt: Sendable, Hashable {
    /// The key of the superblock row that holds the most recent receipts.
    package static let key = Key.text("receipts")
    static let countMax = 128

    /// The number of the target queue.
    package var queue: UInt32
    /// A name for the source queue that is unique among all stores, and optionally `#` and a ``tag``, in at most 255
    /// bytes.
    package var source: String
    /// The position in the source queue of the last entry that was received.
    package var through: UInt64

    package init(queue: UInt32, source: String, through: UInt64) {
        (self.queue, self.source, self.through) = (queue, LeadCause.truncated(source), through)
    }

    /// The name of the source queue, without the tag.
    package var sourceQueue: Substring { source.prefix { $0 != "#" } }
    /// The text with which the mover recognises the entry at ``through``; empty if an earlier release moved it.
    package var tag: Substring { source.drop { $0 != "#" }.dropFirst() }

    package func encoded() -> [UInt8] {
        var bytes = [UInt8](bigEndian: queue)
        bytes.append(bigEndian: through)
        return bytes + [UInt8(source.utf8.count)] + source.utf8
    }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        queue = try reader.number(UInt32.self, "queue")
        through = try reader.number(UInt64.self, "position")
        source = try LeadCause.text(&reader)
    }
}
