private import HoldfastBytes
package import RegionFailover

/// A position that a write has had in some queue, which is evidence of its age.
package struct Provenance: Sendable, Hashable {
    /// The store of that queue; nil for the store that has the write now.
    package var store: StoreID?
    package var queue: UInt32
    package var position: UInt64
    /// Whether the write first reached the store at this position, so that it belongs behind those at lower positions.
    package var isFirst: Bool
    /// When this store accepted the write as a new one; nil if unknown, and ignored if ``store`` is set.
    package var time: Timestamp?

    package init(store: StoreID? = nil, queue: UInt32, position: UInt64, isFirst: Bool, time: Timestamp? = nil) {
        self.store = store
        self.queue = queue
        self.position = position
        self.isFirst = isFirst
        self.time = time
    }

    /// The provenance of a write that may have been queued again, from a place that is not known.
    package static func unknown(at position: UInt64) -> Self { Self(queue: 0, position: position, isFirst: false) }

    package var isKnown: Bool { queue != 0 }

    package func isInQueue(of other: Self) -> Bool { queue == other.queue && store == other.store }

    /// The provenance of the write that was `count` positions behind this one, and was accepted at the same time.
    package func advanced(by count: UInt64) -> Self {
        var next = self
        next.position &+= count
        return next
    }

    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = [(isFirst ? 1 : 0) | (store == nil ? 0 : 2) | (time == nil ? 0 : 4)]
        bytes.append(bigEndian: queue)
        bytes.append(bigEndian: position)
        if let store { for half in [store.high, store.low] { bytes.append(bigEndian: half) } }
        if let time { bytes.append(bigEndian: time.milliseconds) }
        return bytes
    }

    package init(_ reader: inout ByteReader) throws(FormatError) {
        let flags = try reader.byte("provenance flags")
        guard flags & ~7 == 0 else { throw FormatError("provenance flags \(flags) are unknown") }
        isFirst = flags & 1 != 0
        queue = try reader.number(UInt32.self, "queue")
        position = try reader.number(UInt64.self, "position")
        if flags & 2 != 0 {
            store = StoreID(high: try reader.number(UInt64.self, "store"), low: try reader.number(UInt64.self, "store"))
        }
        if flags & 4 != 0 { time = Timestamp(milliseconds: try reader.signed("time")) }
    }
}
