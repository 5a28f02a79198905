private import HoldfastBytes
package import RegionFailover
package import ReplayFormat
internal import ReplayStore

/// An entry of the write-ahead log (R1), which the queues store as an ordinary write.
///
/// The write's incarnation is the ID of the log, and its sequence is the index. Its clock holds `WALState.clockPrefix`,
/// the entry's tag, the tag of its predecessor, and the ID of the request.
package struct WALEntry: Sendable {
    /// The byte offset of the request ID in the write's `clock` field, after the prefix and two 8-byte tags.
    package static let requestOffset = WALState.clockPrefix.count + 16

    package let write: OutstandingWrite
    package let position: WALPosition
    /// The log position of the preceding entry, at which a database must be in order to apply this one.
    package let parent: WALPosition

    /// Creates the log entry that directly follows the position in `cursor`, with a new random tag.
    package init(
        _ new: NewWrite,
        request: String,
        origin: RegionID,
        after cursor: DatabaseCursor,
        at wallMilliseconds: Int64
    ) {
        parent = cursor.position
        // The tag must fit into a signed 64-bit column.
        position = WALPosition(index: parent.index + 1, tag: UInt64.random(in: 1...UInt64(Int64.max)))
        write = OutstandingWrite(
            origin: origin,
            incarnation: cursor.log,
            sequence: position.index,
            key: new.key,
            value: new.value,
            kind: new.kind,
            timestamp: Timestamp(milliseconds: wallMilliseconds),
            clock: WALState.clockPrefix + [UInt8](bigEndian: position.tag) + [UInt8](bigEndian: parent.tag)
                + request.utf8
        )
    }

    /// Decodes the entry from a queued write.
    init(_ write: OutstandingWrite) throws(HoldfastError) {
        let clock = write.clock
        guard write.sequence > 0, clock.count > Self.requestOffset, clock.starts(with: WALState.clockPrefix) else {
            throw .malformed("sequence \(write.sequence) of '\(write.origin)' is not an entry of a write-ahead log")
        }
        self.write = write
        position = WALPosition(index: write.sequence, tag: clock.span.bigEndian(at: WALState.clockPrefix.count))
        parent = WALPosition(index: write.sequence - 1, tag: clock.span.bigEndian(at: WALState.clockPrefix.count + 8))
    }
}
