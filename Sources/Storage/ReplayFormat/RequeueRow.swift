private import HoldfastBytes
private import RegionFailover

/// Consecutive entries that were queued again, and that also had consecutive positions before.
package struct RequeueRun: Sendable, Hashable {
    package var positions: ClosedRange<UInt64>
    /// The provenance of the first entry.
    package var start: Provenance

    package init(_ positions: ClosedRange<UInt64>, from start: Provenance) {
        self.positions = positions
        self.start = start
    }

    /// The provenance of the entry at `position`, which also extrapolates beyond the run's end.
    package func provenance(at position: UInt64) -> Provenance { start.advanced(by: position - positions.lowerBound) }
}

/// A part of a queue's record of requeued entries: a row `~requeues/QUEUE/POSITION` of the superblock.
///
/// A queue has as many of these rows as it needs, and each is deleted when its last entry or dead letter has left.
package struct RequeueRow: Sendable, Hashable {
    /// The beginning of all keys; they sort after the superblock's other rows, so a scan of those can stop here.
    package static let keyPrefix = Key.text("~requeues/")
    private static let runsMax = 128
    private static let keyLength = keyPrefix.count + 8 + 1 + 16

    package let queue: UInt32
    /// The runs in ascending order; there is at least one.
    package var runs: [RequeueRun]

    package init(queue: UInt32, _ first: RequeueRun) {
        self.queue = queue
        runs = [first]
    }

    /// The positions from the first to the last entry, which can include entries that were not queued again.
    package var positions: ClosedRange<UInt64> {
        runs[0].positions.lowerBound...runs[runs.count - 1].positions.upperBound
    }

    package var key: [UInt8] { Self.key(queue: queue, first: positions.lowerBound) }

    package static func prefix(queue: UInt32) -> [UInt8] {
        keyPrefix + hexadecimal(UInt64(queue)).utf8.suffix(8) + [UInt8(ascii: "/")]
    }

    package static func key(queue: UInt32, first: UInt64) -> [UInt8] { prefix(queue: queue) + hexadecimal(first).utf8 }

    /// Adds a run that lies behind all others; returns false if the row has no room for it.
    package mutating func add(_ run: RequeueRun) -> Bool {
        let (last, first) = (runs[runs.count - 1], run.positions.lowerBound)
        precondition(last.positions.upperBound < first, "position \(first) does not follow \(last.positions)")
        if last.positions.upperBound + 1 == first, last.provenance(at: first) == run.start {
            runs[runs.count - 1].positions = last.positions.lowerBound...run.positions.upperBound
        } else if runs.count < Self.runsMax {
            runs.append(run)
        } else {
            return false
        }
        return true
    }

    private enum Flag {
        static let isFirst: UInt8 = 1
        static let store: UInt8 = 2
        static let time: UInt8 = 4
        static let sameQueue: UInt8 = 8
    }

    /// The row's fields; each run is encoded relative to the one before it.
    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        var (next, previous, time) = (positions.lowerBound, Provenance?.none, Int64(0))
        for run in runs {
            let (start, isSameQueue) = (run.start, previous?.isInQueue(of: run.start) == true)
            var flags = (start.isFirst ? Flag.isFirst : 0) | (start.time == nil ? 0 : Flag.time)
            flags |= isSameQueue ? Flag.sameQueue : start.store == nil ? 0 : Flag.store
            bytes.append(flags)
            bytes.append(varint: run.positions.lowerBound - next)
            bytes.append(varint: run.positions.upperBound - run.positions.lowerBound)
            if !isSameQueue {
                bytes.append(varint: UInt64(start.queue))
                if let store = start.store { for half in [store.high, store.low] { bytes.append(bigEndian: half) } }
            }
            bytes.append(varint: zigzag(start.position &- (previous?.position ?? 0)))
            if let milliseconds = start.time?.milliseconds {
                bytes.append(varint: zigzag(UInt64(bitPattern: milliseconds &- time)))
                time = milliseconds
            }
            next = run.positions.upperBound &+ 1
            previous = start
        }
        return bytes
    }

    /// Verifies the checksum of a stored row, and decodes it.
    package static func read(_ key: [UInt8], _ value: Span<UInt8>) throws(FormatError) -> Self {
        let fields = try Row.open(value, key: key, in: .superblock)
        return try Self(key: key, decoding: fields.span)
    }

    package init(key: [UInt8], decoding fields: Span<UInt8>) throws(FormatError) {
        guard key.count == Self.keyLength, key.starts(with: Self.keyPrefix),
            let queue = UInt32(String(decoding: key.dropLast(17).suffix(8), as: UTF8.self), radix: 16),
            var next = UInt64(String(decoding: key.suffix(16), as: UTF8.self), radix: 16)
        else { throw FormatError("the key of a row of requeued entries is malformed") }
        self.queue = queue
        runs = []
        var (reader, time) = (ByteReader(fields), Int64(0))
        repeat {
            let flags = try reader.byte("run flags")
            let (gap, length) = (try reader.varint("gap"), try reader.varint("run length"))
            guard flags & ~15 == 0, runs.count < Self.runsMax, gap < .max - next, length < .max - next - gap else {
                throw FormatError("a run of requeued entries is malformed")
            }
            var start = runs.last?.start ?? Provenance.unknown(at: 0)
            if flags & Flag.sameQueue == 0 {
                start.queue = UInt32(try reader.length("queue", limit: Int(UInt32.max)))
                let store = flags & Flag.store == 0 ? nil : try reader.hash("store")
                start.store = store.map { StoreID(high: $0.high, low: $0.low) }
            }
            start.isFirst = flags & Flag.isFirst != 0
            start.position &+= UInt64(bitPattern: unzigzag(try reader.varint("position")))
            if flags & Flag.time != 0 { time &+= unzigzag(try reader.varint("time")) }
            start.time = flags & Flag.time == 0 ? nil : Timestamp(milliseconds: time)
            runs.append(RequeueRun((next + gap)...(next + gap + length), from: start))
            next += gap + length + 1
        } while reader.remaining > 0
    }
}
