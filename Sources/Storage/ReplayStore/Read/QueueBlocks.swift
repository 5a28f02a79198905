internal import Bytes
package import ReplayFormat
package import Zstd

/// A source of rows and blocks from one consistent state of a store: a read snapshot or a write transaction.
package protocol RowReader: ~Copyable {
    /// The identity of the store, which its blocks carry.
    var storeID: StoreID { get }

    /// Calls `body` with each pair from `start` on, in the order of the keys, until it returns false.
    func scan(
        _ table: Table,
        from start: [UInt8],
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError)
}

extension RowReader where Self: ~Copyable {
    /// Calls `body` with each pair, in the order of the keys, until it returns false.
    package func scan(
        _ table: Table,
        _ body: (_ key: [UInt8], _ value: Span<UInt8>) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        try scan(table, from: [], body)
    }

    /// The verified fields of some rows of a small table, by key.
    package func rows(
        of table: Table,
        where isWanted: ([UInt8]) -> Bool = { _ in true }
    ) throws(HoldfastError) -> [[UInt8]: [UInt8]] {
        var rows: [[UInt8]: [UInt8]] = [:]
        try scan(table) { (key, value) throws(HoldfastError) in
            if isWanted(key) { rows[key] = try table.fields(of: value, key: key) }
            return true
        }
        return rows
    }

    /// The verified fields of the failover machine's rows in the table `controller`, by key.
    ///
    /// The replay settings of the regions are not among them, since damage there affects only one region.
    package func machineRows() throws(HoldfastError) -> [[UInt8]: [UInt8]] {
        try rows(of: .controller, where: Key.isMachine)
    }

    /// Calls `body` with each block of a queue whose key is `position` or greater, in order, until it returns false.
    ///
    /// Every read of blocks uses this function. A block is verified only when `body` asks for it.
    package func forEachBlock(
        of queue: UInt32,
        from position: UInt64 = 0,
        _ body: (borrowing StoredBlock) throws(HoldfastError) -> Bool
    ) throws(HoldfastError) {
        let store = storeID
        let start = position > 0 ? Key.number(position) : []
        try scan(.queue(queue), from: start) { (key, value) throws(HoldfastError) in
            try body(StoredBlock(key: key, bytes: value, store: store, queue: queue))
        }
    }
}

/// A block of a queue that is not verified yet.
package struct StoredBlock: ~Escapable {
    package let key: [UInt8]
    package let bytes: Span<UInt8>
    private let store: StoreID
    private let queue: UInt32

    @_lifetime(copy bytes)
    init(key: [UInt8], bytes: Span<UInt8>, store: StoreID, queue: UInt32) {
        self.key = key
        self.bytes = bytes
        self.store = store
        self.queue = queue
    }

    /// The bytes that the block takes as stored, including its key.
    package var storedBytes: UInt64 { UInt64(bytes.count + 8) }

    /// The position of the block's first entry, according to its key.
    ///
    /// - Throws: `damaged`.
    package func position() throws(HoldfastError) -> UInt64 {
        try format("A key of 'queue/\(queue)'") { () throws(FormatError) in try Key.number(from: key.span) }
    }

    /// The block's header, after the checksum and the position were verified.
    ///
    /// `anywhere`: Whether the position may differ from the key, since LMDB's keys have no checksum.
    package func header(anywhere: Bool = false) throws(FormatError) -> BlockHeader {
        let position = anywhere ? nil : try Key.number(from: key.span)
        return try BlockHeader(verifying: bytes, store: store, queue: queue, firstPosition: position)
    }

    /// A copy of the block, verified like its header.
    package func verified(anywhere: Bool = false) throws(FormatError) -> VerifiedBlock {
        VerifiedBlock(header: try header(anywhere: anywhere), bytes: bytes.array)
    }
}

/// A block that was read and verified.
package struct VerifiedBlock: Sendable {
    package var header: BlockHeader
    /// The block's bytes.
    package var bytes: [UInt8]

    fileprivate init(header: BlockHeader, bytes: [UInt8]) {
        self.header = header
        self.bytes = bytes
    }

    /// Verifies the checksum of a block, and that it belongs to this store and queue.
    ///
    /// `firstPosition`: The position that the block must have; nil for any.
    package init(_ bytes: [UInt8], store: StoreID, queue: UInt32, firstPosition: UInt64?) throws(FormatError) {
        header = try BlockHeader(verifying: bytes.span, store: store, queue: queue, firstPosition: firstPosition)
        self.bytes = bytes
    }

    /// The bytes that the block takes as stored, including its key.
    package var storedBytes: UInt64 { UInt64(bytes.count + 8) }

    /// The entries that are in the queue, with their positions.
    package func entries(_ codec: FrameCodec) throws(FormatError) -> [QueueEntry] {
        var entries = QueueEntries()
        _ = entries.append(try columns(codec), of: header, from: 0)
        return Array(entries)
    }

    /// The same entries without a copy of each; the one at the block's first position has index 0.
    package func columns(_ codec: FrameCodec) throws(FormatError) -> FrameEntries {
        try FrameEntries(reading: header.content(of: bytes.span, codec), of: header)
    }

    /// Every entry of the frame, including the skipped ones.
    package func frameEntries(_ codec: FrameCodec) throws(FormatError) -> [FrameContent.Entry] {
        let content = try header.content(of: bytes.span, codec)
        let entries = try FrameContent.decode(content.span)
        guard entries.count == header.frameEntries else {
            throw FormatError("the frame holds \(entries.count) entries, its header says \(header.frameEntries)")
        }
        return entries
    }
}

extension BlockHeader {
    /// The content of the frame of `block`, whose header this is.
    package func content(of block: Span<UInt8>, _ codec: FrameCodec) throws(FormatError) -> [UInt8] {
        let frame = block.extracting(size..<(size + frameLength))
        guard isCompressed else { return frame.array }
        return try codec.content(of: frame, count: contentLength, dictionary: dictionary)
    }
}

extension FrameCodec {
    /// The content of a zstd frame, which must hold exactly `count` bytes.
    func content(
        of frame: Span<UInt8>,
        count: Int,
        dictionary: UInt32? = nil
    ) throws(FormatError) -> [UInt8] {
        do throws(ZstdError) {
            return try decompress(frame, count: count, dictionary: dictionary)
        } catch {
            throw FormatError(error.description)
        }
    }
}
