private import HoldfastBytes
package import RegionFailover

/// The entries of one frame: its content, and the offset of each entry in it.
///
/// Access to the fields of an entry copies nothing; ``write(_:)`` returns a copy.
package struct FrameEntries: Sendable {
    /// Boxes the columns in one object, so that copying `FrameEntries` retains one reference instead of many arrays.
    private final class Shared: Sendable {
        let columns: FrameColumns
        init(_ columns: FrameColumns) { self.columns = columns }
    }

    package let content: [UInt8]
    private let shared: Shared
    var columns: FrameColumns { shared.columns }
    /// The indices in the frame of the entries that are not skipped as duplicates; nil if none is skipped.
    private var kept: [Int]?

    /// Encodes `writes` as a frame, each with its time: from 1 to ``FrameContent/entriesMax`` of them.
    package init(_ writes: Span<OutstandingWrite>, enqueuedAt times: Span<Timestamp>) {
        let (content, columns) = FrameContent.encode(writes, enqueuedAt: times)
        (self.content, shared) = (content, Shared(columns))
    }

    /// Decodes the content of a block's frame, without the entries that the block skips.
    package init(reading content: [UInt8], of header: BlockHeader) throws(FormatError) {
        try self.init(reading: content)
        guard count == header.frameEntries else {
            throw FormatError("the frame holds \(count) entries, its header says \(header.frameEntries)")
        }
        self = skipping(header.skipped)
    }

    /// Decodes the content of a frame.
    package init(reading content: [UInt8]) throws(FormatError) {
        shared = Shared(try FrameContent.read(content.span))
        self.content = content
    }

    /// The same frame without the entries that `skipped` marks.
    package func skipping(_ skipped: [Bool]?) -> FrameEntries {
        guard let skipped else { return self }
        var entries = self
        entries.kept = skipped.indices.filter { !skipped[$0] }
        return entries
    }

    package var count: Int { kept?.count ?? columns.count }

    /// Whether the entries differ only in key and value, and in their sequences, which rise by one.
    var areAlike: Bool { kept == nil && columns.areAlike }

    /// Converts an index among the entries that are not skipped to the index of that entry in the frame's columns.
    func row(_ index: Int) -> Int { kept?[index] ?? index }

    /// The total size of an entry's key, value and clock, in bytes.
    package func rawBytes(_ index: Int) -> Int { columns.rawBytes(row(index)) }

    /// The total size of all entries' keys, values and clocks, in bytes.
    package var rawBytes: Int { rawBytes(in: 0..<count) }

    /// The same for some of the entries.
    func rawBytes(in indices: Range<Int>) -> Int {
        if kept == nil, indices.count == count { return columns.keys.size + columns.values.size + columns.clocks.size }
        return indices.reduce(0) { $0 + rawBytes($1) }
    }

    /// The first entry's identity if the frame needs no validation entry by entry; otherwise nil.
    ///
    /// That is the case if the columns alone show that all entries have one origin and incarnation, consecutive
    /// sequence numbers, and keys, values and clocks within the size limits.
    package var startOfRun: WriteIdentity? {
        let (first, rest) = (columns.sequences[0], UInt64(columns.count - 1))
        guard kept == nil, columns.originIndices.isEmpty,
            columns.incarnations.isArithmeticSequence(step: 0, count: columns.count),
            columns.sequences.isArithmeticSequence(step: 1, count: columns.count), first <= .max - rest,
            // If all keys together are within the limit for one key, so is each key; likewise for values and clocks.
            columns.keys.size <= OutstandingWrite.keySizeMax, columns.values.size <= OutstandingWrite.valueSizeMax,
            columns.clocks.size <= OutstandingWrite.clockSizeMax
        else { return nil }
        return WriteIdentity(origin: columns.origin(0), incarnation: columns.incarnations[0], sequence: first)
    }

    /// When an entry was appended.
    package func enqueuedAt(_ index: Int) -> Timestamp { columns.enqueuedAt(row(index)) }

    /// The identity of an entry's write.
    package func identity(_ index: Int) -> WriteIdentity {
        let row = row(index)
        return WriteIdentity(
            origin: columns.origin(row),
            incarnation: columns.incarnations[row],
            sequence: columns.sequences[row]
        )
    }

    /// Which of kind, key and value differ between an entry and `write`; timestamps and clocks are not compared.
    package func differences(_ index: Int, from write: OutstandingWrite) -> [OutstandingWrite.Part] {
        let row = row(index)
        var parts: [OutstandingWrite.Part] = []
        if columns.kind(row) != write.kind { parts.append(.kind) }
        if content[columns.keys[row]] != write.key[...] { parts.append(.key) }
        if content[columns.values[row]] != write.value[...] { parts.append(.value) }
        return parts
    }

    /// See ``SeenRow/fingerprint(_:key:value:)``.
    package func fingerprint(_ index: Int) -> UInt32 {
        let (row, bytes) = (row(index), content.span)
        return SeenRow.fingerprint(
            columns.kind(row),
            key: bytes.extracting(columns.keys[row]),
            value: bytes.extracting(columns.values[row])
        )
    }

    /// A copy of an entry's write.
    package func write(_ index: Int) -> OutstandingWrite { columns.write(row(index), in: content.span) }

    /// Copies of all writes.
    package var writes: [OutstandingWrite] { (0..<count).map(write) }
}
