package import HoldfastBytes
private import HoldfastPlatform
package import HoldfastZstd
package import RegionFailover
package import ReplayFormat

/// A frame, meaning a group of encoded and possibly compressed entries, that is ready to be stored as a block.
///
/// It contains no queue number or position, so the same frame can be stored in several queues.
package struct PreparedFrame: Sendable {
    /// The encoded bytes, in the form that a replicated log command also uses.
    let frame: LogFrame
    /// The number of the dictionary that compressed the frame; nil for none.
    let dictionary: UInt32?
    /// The entries of the frame.
    let entries: FrameEntries

    package var bytes: [UInt8] { frame.bytes }
    var count: Int { entries.count }
    /// Bytes of keys, values and clocks.
    var rawBytes: Int { entries.rawBytes }

    /// An upper bound on the bytes that a block of this frame takes as stored, including its key.
    var storedBytesMax: Int {
        Self.blockOverhead(count) + frame.continuations.size(count) + bytes.count
    }

    /// The bytes that a block of this frame takes as stored, including its key.
    func storedBytes(withSkipBitmap: Bool) -> Int {
        storedBytesMax - (dictionary == nil ? BlockHeader.dictionarySize : 0)
            - (withSkipBitmap ? 0 : Bitmap.size(count))
    }

    /// The maximum overhead that a block adds to its frame: key, header, dictionary number, bitmap and checksum.
    package static func blockOverhead(_ entries: Int) -> Int {
        8 + BlockHeader.fixedSize + BlockHeader.dictionarySize + Bitmap.size(entries) + BlockHeader.checksumSize
    }

    /// The maximum number of entries in a frame that is compressed with a dictionary.
    ///
    /// Larger frames contain enough redundancy of their own.
    private static let dictionaryEntriesMax = 64

    /// The size up to which a single write is stored uncompressed if there is no dictionary.
    ///
    /// Compressing such a write would take a third of its transaction's time and save little space. A compaction
    /// compresses it later.
    private static let loneBytesMax = 1 << 10

    /// Whether a frame of this single write is certain to be stored uncompressed.
    static func staysUncompressed(_ write: OutstandingWrite, codec: FrameCodec, level: Int) -> Bool {
        level == 0 || contentBytesMax(write.rawBytes) <= loneBytesMax && codec.newestDictionary == nil
    }

    /// Encodes and compresses `writes`, using the store's newest zstd dictionary if there are at most 64 of them.
    ///
    /// `isThorough`: Whether to compress even a short write, with and without the dictionary, and to keep the shorter
    /// frame.
    init(
        _ writes: ArraySlice<OutstandingWrite>,
        enqueuedAt times: [Timestamp],
        continuations: Continuations = Continuations(),
        codec: FrameCodec,
        level: Int,
        isThorough: Bool = false
    ) {
        entries = FrameEntries(writes.span, enqueuedAt: times.span)
        let content = entries.content
        let isFew = writes.count <= Self.dictionaryEntriesMax
        let number = level > 0 && (isFew || isThorough) ? codec.newestDictionary : nil
        let trained = number.flatMap { codec.compress(content.span, level: level, dictionary: $0) }
        let isLone = writes.count == 1 && content.count <= Self.loneBytesMax
        let isPlain = level > 0 && (isThorough || number == nil && !isLone)
        let plain = isPlain ? codec.compress(content.span, level: level) : nil
        let isTrained = trained.map { $0.count + BlockHeader.dictionarySize < plain?.count ?? content.count } ?? false
        let frame = isTrained ? trained : plain
        dictionary = isTrained ? number : nil
        if let frame { codec.remember(content, of: frame, dictionary: dictionary) }
        self.frame = LogFrame(
            isCompressed: frame != nil,
            contentLength: content.count,
            bytes: frame ?? content,
            continuations: continuations,
            count: writes.count
        )
    }

    /// Encodes and compresses entries that each have their own enqueue time.
    package init(_ entries: [FrameContent.Entry], codec: FrameCodec, level: Int, isThorough: Bool = false) {
        self.init(
            entries.map(\.write)[...],
            enqueuedAt: entries.map(\.enqueuedAt),
            continuations: Continuations(entries.map(\.continues)),
            codec: codec,
            level: level,
            isThorough: isThorough
        )
    }

    /// Wraps a frame of `entries` that was encoded elsewhere.
    init(_ frame: LogFrame, of entries: FrameEntries) {
        self.frame = frame
        dictionary = nil
        self.entries = entries
    }

    /// The header for a block with this frame, at a position in a queue.
    ///
    /// `chain` is the queue's running digest before the block's first entry, and is advanced past its last entry.
    /// `skipped` flags the entries that are left out as duplicates; at least one entry must remain.
    package func header(
        store: StoreID,
        queue: UInt32,
        at position: UInt64,
        chain: inout Hash128,
        skipping skipped: [Bool]? = nil
    ) -> BlockHeader {
        let kept = entries.skipping(skipped)
        precondition(kept.count > 0, "a frame of which every entry is skipped is not stored")
        let chainBefore = chain
        var digests = Chain(chain)
        digests.add(kept)
        chain = digests.digest
        var header = BlockHeader(
            isCompressed: frame.isCompressed,
            dictionary: dictionary,
            skipped: skipped,
            frameEntries: count,
            store: store,
            queue: queue,
            firstPosition: position,
            chainBefore: chainBefore,
            firstEnqueuedAt: kept.enqueuedAt(0),
            rawBytes: UInt32(kept.rawBytes),
            contentLength: frame.contentLength,
            frameLength: bytes.count
        )
        header.continuations = skipped.map(frame.continuations.skipping) ?? frame.continuations
        return header
    }

    /// An upper bound on the encoded, uncompressed size of `writes` writes whose payloads total `rawBytes`.
    static func contentBytesMax(_ rawBytes: Int, writes: Int = 1) -> Int { rawBytes + 150 * writes }

    /// Splits the writes of one append into frames of at most 256 entries and 64 KiB, and encodes them.
    ///
    /// A write that is larger than that gets a frame of its own. `rawBytes` is the uncompressed size of all writes.
    /// Without `marksAppends`, each write becomes an append of its own.
    static func frames(
        of writes: [OutstandingWrite],
        rawBytes: Int,
        enqueuedAt: Timestamp,
        marksAppends: Bool,
        codec: FrameCodec,
        level: Int
    ) -> [PreparedFrame] {
        var parts: [Range<Int>] = []
        var start = 0
        var bytes = 0
        let isOneFrame =
            writes.count <= FrameContent.entriesMax && rawBytes + 16 * writes.count <= FrameContent.bytesTarget
        for index in isOneFrame ? 0..<0 : writes.indices {
            let size = writes[index].rawBytes + 16
            if index > start, index - start == FrameContent.entriesMax || bytes + size > FrameContent.bytesTarget {
                parts.append(start..<index)
                start = index
                bytes = 0
            }
            bytes += size
        }
        if start < writes.count { parts.append(start..<writes.count) }
        let frame = { @Sendable [parts] (index: Int) in
            let part = parts[index]
            return PreparedFrame(
                writes[part],
                enqueuedAt: Array(repeating: enqueuedAt, count: part.count),
                continuations: marksAppends ? continuations(of: part, in: writes.span) : Continuations(),
                codec: codec,
                level: level
            )
        }
        // Without compression, waking other threads costs as much time as it saves.
        let isLong = level > 0 && rawBytes >= parallelBytesMin
        return isLong ? Parallel.map(parts.count, frame) : parts.indices.map(frame)
    }

    private static func continuations(of part: Range<Int>, in writes: Span<OutstandingWrite>) -> Continuations {
        var continuations = Continuations(first: part.upperBound == writes.count ? part.count - 1 : part.count)
        for index in part where writes[index].endsAppend { continuations[index - part.lowerBound] = false }
        return continuations
    }

    /// The minimum raw size of a call whose frames are compressed in parallel.
    private static let parallelBytesMin = 128 << 10
}

/// A frame in a replicated log: entries without positions, compressed by the member that proposed them.
///
/// Every replica stores exactly these bytes, so the entries are compressed only once.
package struct LogFrame: Sendable, Hashable {
    package var isCompressed: Bool
    /// The size of the uncompressed content in bytes.
    package var contentLength: Int
    package var bytes: [UInt8]
    let continuations: Continuations
    /// The number of entries that ``continuations`` describes; 0 if that is empty.
    private let count: Int

    /// Encodes `writes` as frames, each with at most 256 entries and 64 KiB, or with one larger entry.
    ///
    /// No dictionary is used, since other replicas may not have it. `marksAppends` is false for a log whose command
    /// version has no boundaries of appends.
    package static func build(
        _ writes: [OutstandingWrite],
        enqueuedAt: Timestamp,
        marksAppends: Bool = true,
        level: Int
    )
        -> [LogFrame]
    {
        let bytes = writes.reduce(0) { $0 + $1.rawBytes }
        return PreparedFrame.frames(
            of: writes,
            rawBytes: bytes,
            enqueuedAt: enqueuedAt,
            marksAppends: marksAppends,
            codec: FrameCodec(),
            level: level
        ).map(\.frame)
    }

    /// Decodes the entries.
    func entries(_ codec: FrameCodec) throws(FormatError) -> FrameEntries {
        guard contentLength <= FrameContent.bytesMax else {
            throw FormatError("a frame of \(contentLength) bytes is longer than allowed")
        }
        guard isCompressed || bytes.count == contentLength else {
            throw FormatError("a frame does not have its declared length")
        }
        let entries = try FrameEntries(
            reading: isCompressed ? codec.content(of: bytes.span, count: contentLength) : bytes
        )
        guard count == 0 || count == entries.count else { throw FormatError("a frame's boundaries do not fit it") }
        return entries
    }

    /// Serialises the frame at the end of `bytes`, the encoding of a replicated log command.
    package func append(to bytes: inout [UInt8]) {
        bytes.append((isCompressed ? 1 : 0) | continuations.form(count).rawValue << 1)
        if count > 0 {
            bytes.append(varint: UInt64(count))
            bytes += continuations.encoded(count)
        }
        bytes.append(varint: UInt64(contentLength))
        bytes.append(varint: UInt64(self.bytes.count))
        bytes.append(contentsOf: self.bytes)
    }

    /// Reads what ``append(to:)`` wrote.
    package init(_ reader: inout ByteReader) throws(FormatError) {
        let flags = try reader.byte("frame flags")
        guard flags < 8 else { throw FormatError("frame flags \(flags) are unknown") }
        isCompressed = flags & 1 != 0
        count = flags > 1 ? try reader.length("entries", limit: FrameContent.entriesMax) : 0
        guard count > 0 || flags <= 1 else { throw FormatError("a frame has no entries") }
        continuations = try Continuations(form: flags >> 1, count: count, &reader)
        contentLength = try reader.length("content length", limit: FrameContent.bytesMax)
        let length = try reader.length("frame length", limit: reader.remaining)
        bytes = try reader.array(length, "frame")
    }

    init(
        isCompressed: Bool,
        contentLength: Int,
        bytes: [UInt8],
        continuations: Continuations = Continuations(),
        count: Int = 0
    ) {
        (self.continuations, self.count) = (continuations, continuations.isEmpty ? 0 : count)
        self.isCompressed = isCompressed
        self.contentLength = contentLength
        self.bytes = bytes
    }
}
