internal import HoldfastBytes
package import HoldfastZstd
package import ReplayFormat

/// A source of rows and blocks from one consistent state of a store: a read snapshot or a write transaction.
package protocol RowReader: ~Copyable {
    /// The store's ID, against which each block is verified.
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

    /// Returns the fields of each row of a small table whose key `isWanted` accepts, after verifying its checksum.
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

    /// Returns the rows of the table `controller` that hold the failover state machine, by key, with their checksums
    /// verified.
    ///
    /// The regions' replay settings are in the same table but are left out, so that damage to one of them affects only
    /// its own region.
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

/// A block of queue entries as read from the store, before its checksum has been verified.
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

    /// The stored size of the block in bytes, including its 8-byte key.
    package var storedBytes: UInt64 { UInt64(bytes.count + 8) }

    /// The position of the block's first entry, according to its key.
    ///
    /// - Throws: `damaged`.
    package func position() throws(HoldfastError) -> UInt64 {
        try format("A key of 'queue/\(queue)'") { () throws(FormatError) in try Key.number(from: key.span) }
    }

    /// Verifies the block's checksum and that its first position matches its key, and returns its header.
    ///
    /// `anywhere`: Whether to skip the comparison with the key, which can be damaged because LMDB's keys have no
    /// checksum.
    package func header(anywhere: Bool = false) throws(FormatError) -> BlockHeader {
        let position = anywhere ? nil : try Key.number(from: key.span)
        return try BlockHeader(verifying: bytes, store: store, queue: queue, firstPosition: position)
    }

    /// Verifies the block as `header(anywhere:)` does, and returns a copy of it.
    package func verified(anywhere: Bool = false) throws(FormatError) -> VerifiedBlock {
        VerifiedBlock(header: try header(anywhere: anywhere), bytes: bytes.array)
    }
}

/// A copy of a block of queue entries whose checksum has been verified.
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

    /// The stored size of the block in bytes, including its 8-byte key.
    package var storedBytes: UInt64 { UInt64(bytes.count + 8) }

    /// Decodes the block's entries with their positions, leaving out those that the queue skipped as duplicates.
    package func entries(_ codec: FrameCodec) throws(FormatError) -> [QueueEntry] {
        var entries = QueueEntries()
        _ = entries.append(try columns(codec), of: header, from: 0)
        return Array(entries)
    }

    /// Decodes the block's entries into one shared buffer instead of copying each; the entry at the block's first
    /// position has index 0.
    package func columns(_ codec: FrameCodec) throws(FormatError) -> FrameEntries {
        try FrameEntries(reading: header.content(of: bytes.span, codec), of: header)
    }

    /// Decodes every entry in the block's payload, including those that the queue skipped as duplicates.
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
    /// Returns the payload (the frame) of `block`, decompressed if necessary; `self` must be that block's header.
    package func content(of block: Span<UInt8>, _ codec: FrameCodec) throws(FormatError) -> [UInt8] {
        let frame = block.extracting(size..<(size + frameLength))
        guard isCompressed else { return frame.array }
        return try codec.content(of: frame, count: contentLength, dictionary: dictionary)
    }
}

extension FrameCodec {
    /// Decompresses a zstd frame, and throws unless the result has exactly `count` bytes.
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
