package import HoldfastBytes
package import RegionFailover

/// The header of a block, the stored unit of a queue; it precedes the frame, which holds the encoded entries.
package struct BlockHeader: Sendable, Hashable {
    /// Whether the frame is compressed with zstd; otherwise the encoded entries are stored as they are.
    package var isCompressed: Bool
    /// The number of the dictionary that the frame was compressed with; nil for none.
    package var dictionary: UInt32?
    /// For each entry of the frame, whether this queue skips it as a duplicate; nil if no entry is skipped.
    package var skipped: [Bool]?
    /// How many entries the frame has, including skipped ones.
    package var frameEntries: Int
    /// The boundaries of the appends among the entries that are not skipped.
    package var continuations = Continuations()
    package var store: StoreID
    package var queue: UInt32
    package var firstPosition: UInt64
    /// The digest of the hash chain before the block's first entry.
    package var chainBefore: Hash128
    /// When the first entry that is not skipped was appended.
    package var firstEnqueuedAt: Timestamp
    /// The total size of the keys, values and clocks of the entries that are not skipped, in bytes.
    package var rawBytes: UInt32
    /// The size of the frame before compression, in bytes.
    package var contentLength: Int
    package var frameLength: Int

    /// The number of entries that the block adds to the queue, which excludes skipped duplicates.
    package var entries: Int { frameEntries - (skipped?.count(where: \.self) ?? 0) }
    /// The queue position of the block's last entry.
    package var lastPosition: UInt64 { firstPosition &+ UInt64(entries) &- 1 }

    /// The size of the header, in bytes.
    package var size: Int {
        Self.fixedSize + (dictionary == nil ? 0 : Self.dictionarySize)
            + (skipped == nil ? 0 : Bitmap.size(frameEntries))
            + (continuations.isEmpty ? 0 : continuations.size(entries))
    }

    package static let fixedSize = 68
    /// The size of a dictionary's number, in bytes.
    package static let dictionarySize = 4
    package static let checksumSize = 8
    package static let format: UInt8 = 1

    package init(
        isCompressed: Bool,
        dictionary: UInt32? = nil,
        skipped: [Bool]?,
        frameEntries: Int,
        store: StoreID,
        queue: UInt32,
        firstPosition: UInt64,
        chainBefore: Hash128,
        firstEnqueuedAt: Timestamp,
        rawBytes: UInt32,
        contentLength: Int,
        frameLength: Int
    ) {
        self.isCompressed = isCompressed
        self.dictionary = dictionary
        self.skipped = skipped
        self.frameEntries = frameEntries
        self.store = store
        self.queue = queue
        self.firstPosition = firstPosition
        self.chainBefore = chainBefore
        self.firstEnqueuedAt = firstEnqueuedAt
        self.rawBytes = rawBytes
        self.contentLength = contentLength
        self.frameLength = frameLength
    }
}

extension BlockHeader {
    /// The size of the block, in bytes.
    package var blockSize: Int { size + frameLength + Self.checksumSize }

    /// The complete block: header, `frame`, checksum.
    package func block(with frame: [UInt8]) -> [UInt8] {
        [UInt8](room: blockSize) { write(frame.span, into: &$0) }
    }

    /// Writes the complete block of ``blockSize`` bytes into an empty output.
    package func write(_ frame: Span<UInt8>, into output: inout OutputSpan<UInt8>) {
        precondition(frame.count == frameLength, "the header says \(frameLength) bytes, the frame has \(frame.count)")
        output.append(Self.format)
        let form = continuations.isEmpty ? .none : continuations.form(entries)
        let flags: UInt8 = (isCompressed ? 1 : 0) | (skipped == nil ? 0 : 2) | (dictionary == nil ? 0 : 4)
        output.append(flags | form.rawValue << 3)
        output.append(bigEndian: UInt16(frameEntries))
        output.append(bigEndian: store.high)
        output.append(bigEndian: store.low)
        output.append(bigEndian: queue)
        output.append(bigEndian: firstPosition)
        output.append(bigEndian: chainBefore.high)
        output.append(bigEndian: chainBefore.low)
        output.append(bigEndian: firstEnqueuedAt.milliseconds)
        output.append(bigEndian: rawBytes)
        output.append(bigEndian: UInt32(contentLength))
        output.append(bigEndian: UInt32(frameLength))
        if let dictionary { output.append(bigEndian: dictionary) }
        if let skipped {
            let bitmap = Bitmap.pack(skipped)
            output.append(copying: bitmap.span)
        }
        if form == .bitmap {
            let bitmap = continuations.encoded(entries)
            output.append(copying: bitmap.span)
        }
        output.append(copying: frame)
        output.append(bigEndian: XXH3.hash64(output.span))
    }

    /// Verifies a block's checksum and its location (store, queue and position), and reads its header.
    ///
    /// `firstPosition` is the position in the block's key, or nil to accept the position in the header.
    ///
    /// - Throws: ``FormatError`` if the checksum is wrong, or the block belongs to another store, queue or position.
    package init(
        verifying block: Span<UInt8>,
        store: StoreID,
        queue: UInt32,
        firstPosition: UInt64?
    ) throws(FormatError) {
        try self.init(verifying: block)
        guard self.store == store, self.queue == queue, self.firstPosition == firstPosition ?? self.firstPosition else {
            throw FormatError(
                "the block belongs to store \(self.store), queue \(self.queue), position \(self.firstPosition)"
            )
        }
    }

    /// Verifies a block's checksum and reads its header, but does not check its location.
    package init(verifying block: Span<UInt8>) throws(FormatError) {
        guard block.count >= Self.fixedSize + Self.checksumSize else {
            throw FormatError("a block of \(block.count) bytes is too short")
        }
        let body = block.extracting(..<(block.count - Self.checksumSize))
        guard XXH3.hash64(body) == block.bigEndian(at: body.count) else {
            throw FormatError("the block's checksum is wrong")
        }
        try self.init(unverified: body)
    }

    /// Verifies the block at the start of `bytes`, which can continue beyond it, and reads its header.
    package init(verifyingPrefixOf bytes: Span<UInt8>) throws(FormatError) {
        let size = try Self(unverified: bytes, allowsPadding: true).blockSize
        try self.init(verifying: bytes.extracting(first: size))
    }

    /// The payload size in bytes that the unverified header of a damaged block states; 0 if the header is invalid.
    package static func claimedRawBytes(_ block: Span<UInt8>) -> UInt64 {
        claimed(by: block).map { UInt64($0.rawBytes) } ?? 0
    }

    /// Whether the unverified header of a block names `queue`, and a first position that matches the LMDB key `key`.
    package static func claims(_ block: Span<UInt8>, queue: UInt32, key: [UInt8]) -> Bool {
        claimed(by: block).map { $0.queue == queue && Key.number($0.firstPosition) == key } ?? false
    }

    /// The header of a block whose checksum may be wrong; nil if the header is invalid.
    private static func claimed(by block: Span<UInt8>) -> Self? {
        guard block.count >= fixedSize + checksumSize else { return nil }
        return try? Self(unverified: block.extracting(..<(block.count - checksumSize)))
    }

    private init(unverified body: Span<UInt8>, allowsPadding: Bool = false) throws(FormatError) {
        var reader = ByteReader(body)
        let format = try reader.byte("block format")
        guard format == Self.format else { throw FormatError("block format \(format) is unknown") }
        let flags = try reader.byte("block flags")
        guard flags & ~31 == 0, flags & 5 != 4 else { throw FormatError("block flags \(flags) are unknown") }
        isCompressed = flags & 1 != 0
        frameEntries = Int(try reader.number(UInt16.self, "entries"))
        store = StoreID(high: try reader.number(UInt64.self, "store"), low: try reader.number(UInt64.self, "store"))
        queue = try reader.number(UInt32.self, "queue")
        firstPosition = try reader.number(UInt64.self, "first position")
        chainBefore = try reader.hash("chain")
        firstEnqueuedAt = Timestamp(milliseconds: try reader.signed("enqueued-at"))
        rawBytes = try reader.number(UInt32.self, "raw bytes")
        contentLength = Int(try reader.number(UInt32.self, "content length"))
        frameLength = Int(try reader.number(UInt32.self, "frame length"))
        (dictionary, skipped) = (nil, nil)
        guard (1...FrameContent.entriesMax).contains(frameEntries) else {
            throw FormatError("a block has an invalid count of \(frameEntries) entries")
        }
        dictionary = flags & 4 == 0 ? nil : try reader.number(UInt32.self, "dictionary")
        guard dictionary != 0 else { throw FormatError("a block has the invalid dictionary number 0") }
        if flags & 2 != 0 {
            skipped = try Bitmap.unpack(try reader.array(Bitmap.size(frameEntries), "skipped"), count: frameEntries)
        }
        guard entries > 0, firstPosition > 0, firstPosition <= UInt64.max - UInt64(frameEntries) else {
            throw FormatError("a block cannot have \(entries) entries at position \(firstPosition)")
        }
        if flags >> 3 != 0 { continuations = try Continuations(form: flags >> 3, count: entries, &reader) }
        guard frameLength == reader.remaining || allowsPadding else { throw FormatError("the frame length is wrong") }
        guard (1...FrameContent.bytesMax).contains(contentLength), isCompressed || contentLength == frameLength else {
            throw FormatError("the content length \(contentLength) is wrong")
        }
    }
}

extension ByteReader {
    package mutating func hash(_ field: StaticString) throws(FormatError) -> Hash128 {
        Hash128(high: try number(UInt64.self, field), low: try number(UInt64.self, field))
    }
}
