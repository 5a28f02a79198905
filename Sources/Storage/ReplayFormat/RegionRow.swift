package import HoldfastBytes
package import RegionFailover

/// The state of one queue, without its entries: a row of the table `regions`.
package struct RegionRow: Sendable, Hashable {
    /// The number in the names of the queue's tables; it is never reused for another queue.
    package var number: UInt32
    /// The first position of the queue, which follows those of the region's earlier queues.
    package var startPosition: UInt64 = 1
    /// The position that the next entry gets.
    package var nextPosition: UInt64 = 1
    /// The cursor: the first position that is still queued, or `nextPosition` if the queue is empty.
    package var headPosition: UInt64 = 1
    /// How many entries are queued.
    package var entries: UInt64 = 0
    /// The total size of the queued entries' keys, values and clocks, in bytes.
    package var rawBytes: UInt64 = 0
    /// The stored size of the queue's blocks, including their LMDB keys, in bytes.
    package var storedBytes: UInt64 = 0
    /// When the oldest queued entry was appended; undefined if the queue is empty.
    package var oldestEnqueuedAt = Timestamp(milliseconds: 0)
    /// The digest of the queue's hash chain after the last entry that was appended.
    package var chain = Hash128.zero
    package var counters = Counters()
    /// How many entries were acknowledged since the queue was last empty, for the event `replayed`.
    package var acknowledgedSinceEmpty: UInt64 = 0
    /// The number of unacknowledged attempts to send the entry at the head of the queue, as last persisted.
    package var attempts: UInt32 = 0
    package var needsResync = false
    package var isPaused = false
    /// When a pause of the replay ends by itself; nil if the pause has no deadline.
    package var pausedUntil: Timestamp?
    package var pauseReason = ""
    package var limits = QueueLimits()

    /// How many entries were accepted, and how they left the queue.
    ///
    /// An accepted entry is still queued, or counted in one of `acknowledged`, `drained`, `dropped`, `dead` and `lost`.
    package struct Counters: Sendable, Hashable {
        package var accepted: UInt64 = 0
        package var acknowledged: UInt64 = 0
        package var drained: UInt64 = 0
        package var dropped: UInt64 = 0
        package var dead: UInt64 = 0
        package var lost: UInt64 = 0
        /// The number of dead letters that were queued again, each at a new position.
        package var retried: UInt64 = 0

        package init() {}
    }

    package init(number: UInt32, startPosition: UInt64 = 1) {
        self.number = number
        self.startPosition = startPosition
        nextPosition = startPosition
        headPosition = startPosition
    }

    /// Whether accepted = queued + acknowledged + drained + dropped + dead + lost.
    package var isBalanced: Bool {
        let gone = [counters.acknowledged, counters.drained, counters.dropped, counters.dead, counters.lost]
        return gone.reduce(entries, &+) == counters.accepted
    }

    /// The number of entries that were parked and not dropped since.
    package var parkedTotal: UInt64 { counters.dead &+ counters.retried }

    /// A count that rises with every new dead letter and never falls, so a queue has no new one while it stays equal.
    package var deadLetterGeneration: UInt64 { parkedTotal &+ counters.dropped }

    /// The maximum length of `pauseReason`, in bytes of UTF-8.
    package static let pauseReasonMax = 1024
    /// The byte offset of the text of `pauseReason` in the encoded row, directly after its two-byte length.
    static let reasonOffset = 174

    private static let version: UInt8 = 1
    private enum Flag {
        static let needsResync: UInt8 = 1
        static let isPaused: UInt8 = 2
        static let pausedUntil: UInt8 = 4
        static let entriesMax: UInt8 = 8
        static let bytesMax: UInt8 = 16
        static let ageMax: UInt8 = 32
        static let share: UInt8 = 64
        static let startPosition: UInt8 = 128
    }

    /// The row's fields, without the checksum.
    package func encoded() -> [UInt8] {
        var flags: UInt8 = 0
        if needsResync { flags |= Flag.needsResync }
        if isPaused { flags |= Flag.isPaused }
        if pausedUntil != nil { flags |= Flag.pausedUntil }
        if limits.entriesMax != nil { flags |= Flag.entriesMax }
        if limits.bytesMax != nil { flags |= Flag.bytesMax }
        if limits.ageMaxMilliseconds != nil { flags |= Flag.ageMax }
        if limits.sharePercent != nil { flags |= Flag.share }
        if startPosition > 1 { flags |= Flag.startPosition }
        let reasonLength = min(pauseReason.utf8.count, Self.pauseReasonMax)
        return [UInt8](room: Self.reasonOffset + reasonLength + 8 + Row.checksumSize) {
            $0.append(Self.version)
            $0.append(flags)
            $0.append(bigEndian: number)
            $0.append(bigEndian: nextPosition)
            $0.append(bigEndian: headPosition)
            $0.append(bigEndian: entries)
            $0.append(bigEndian: rawBytes)
            $0.append(bigEndian: storedBytes)
            $0.append(bigEndian: oldestEnqueuedAt.milliseconds)
            $0.append(bigEndian: chain.high)
            $0.append(bigEndian: chain.low)
            $0.append(bigEndian: counters.accepted)
            $0.append(bigEndian: counters.acknowledged)
            $0.append(bigEndian: counters.drained)
            $0.append(bigEndian: counters.dropped)
            $0.append(bigEndian: counters.dead)
            $0.append(bigEndian: counters.lost)
            $0.append(bigEndian: counters.retried)
            $0.append(bigEndian: acknowledgedSinceEmpty)
            $0.append(bigEndian: attempts)
            $0.append(bigEndian: pausedUntil?.milliseconds ?? 0)
            $0.append(bigEndian: limits.entriesMax ?? 0)
            $0.append(bigEndian: limits.bytesMax ?? 0)
            $0.append(bigEndian: limits.ageMaxMilliseconds ?? 0)
            $0.append(limits.sharePercent ?? 0)
            $0.append(limits.overflow.rawValue)
            $0.append(bigEndian: UInt16(reasonLength))
            $0.append(copying: pauseReason.utf8.span.extracting(..<reasonLength))
            if startPosition > 1 { $0.append(bigEndian: startPosition) }
        }
    }

    /// Verifies the checksum of a row of the table `regions`, and decodes the region's name and the row.
    package static func read(_ key: [UInt8], _ value: Span<UInt8>) throws(FormatError) -> (RegionID, RegionRow) {
        guard let region = RegionID(utf8: key) else { throw FormatError("the key is not a valid region name") }
        let fields = try Row.open(value, key: key, in: .regions)
        return (region, try RegionRow(decoding: fields.span))
    }

    /// Decodes the fields that ``encoded()`` has written.
    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        let version = try reader.byte("row version")
        guard version == Self.version else { throw FormatError("region row version \(version) is unknown") }
        let flags = try reader.byte("row flags")
        number = try reader.number(UInt32.self, "queue number")
        nextPosition = try reader.number(UInt64.self, "next position")
        headPosition = try reader.number(UInt64.self, "head position")
        entries = try reader.number(UInt64.self, "entries")
        rawBytes = try reader.number(UInt64.self, "raw bytes")
        storedBytes = try reader.number(UInt64.self, "stored bytes")
        oldestEnqueuedAt = Timestamp(milliseconds: try reader.signed("oldest time"))
        chain = try reader.hash("chain")
        counters.accepted = try reader.number(UInt64.self, "accepted")
        counters.acknowledged = try reader.number(UInt64.self, "acknowledged")
        counters.drained = try reader.number(UInt64.self, "drained")
        counters.dropped = try reader.number(UInt64.self, "dropped")
        counters.dead = try reader.number(UInt64.self, "dead")
        counters.lost = try reader.number(UInt64.self, "lost")
        counters.retried = try reader.number(UInt64.self, "retried")
        acknowledgedSinceEmpty = try reader.number(UInt64.self, "acknowledged since empty")
        attempts = try reader.number(UInt32.self, "attempts")
        let until = Timestamp(milliseconds: try reader.signed("paused until"))
        let entriesMax = try reader.number(UInt64.self, "entry limit")
        let bytesMax = try reader.number(UInt64.self, "byte limit")
        let age = try reader.number(UInt64.self, "age limit")
        let share = try reader.byte("share")
        let overflow = try reader.byte("overflow")
        guard let overflow = QueueLimits.Overflow(rawValue: overflow) else {
            throw FormatError("overflow policy \(overflow) is unknown")
        }
        let reasonLength = Int(try reader.number(UInt16.self, "reason length"))
        guard reasonLength <= Self.pauseReasonMax else {
            throw FormatError("a pause reason of \(reasonLength) bytes is too long")
        }
        let reason = try reader.array(reasonLength, "pause reason")
        if flags & Flag.startPosition != 0 {
            startPosition = try reader.number(UInt64.self, "start position")
            guard startPosition > 1, startPosition <= headPosition else {
                throw FormatError("the start position \(startPosition) does not fit the cursor \(headPosition)")
            }
        }
        try reader.end("a region row")
        needsResync = flags & Flag.needsResync != 0
        isPaused = flags & Flag.isPaused != 0
        pausedUntil = flags & Flag.pausedUntil == 0 ? nil : until
        pauseReason = String(decoding: reason, as: UTF8.self)
        limits = QueueLimits(
            entriesMax: flags & Flag.entriesMax == 0 ? nil : entriesMax,
            bytesMax: flags & Flag.bytesMax == 0 ? nil : bytesMax,
            ageMaxMilliseconds: flags & Flag.ageMax == 0 ? nil : age,
            overflow: overflow,
            sharePercent: flags & Flag.share == 0 ? nil : share
        )
        guard nextPosition > 0, headPosition > 0, headPosition <= nextPosition, entries <= nextPosition - headPosition
        else {
            throw FormatError("the cursor \(headPosition) is beyond the next position \(nextPosition)")
        }
    }
}
