private import HoldfastBytes
package import RegionFailover

/// How far the sender of a command has compared its old writes with those of a queue.
///
/// The command's transaction compares the later positions, so that no write can arrive between the check and the change.
package struct OrderCheck: Sendable, Hashable {
    package var region: RegionID
    package var queue: UInt32
    /// The last position that needs no comparison.
    package var through: UInt64

    package init(_ region: RegionID, queue: UInt32, through: UInt64) {
        self.region = region
        self.queue = queue
        self.through = through
    }

    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.append(region: region)
        bytes.append(bigEndian: queue)
        bytes.append(bigEndian: through)
        return bytes
    }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        region = try reader.region("region")
        queue = try reader.number(UInt32.self, "queue")
        through = try reader.number(UInt64.self, "position")
    }
}
