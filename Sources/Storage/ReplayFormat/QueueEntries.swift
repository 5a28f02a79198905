private import HoldfastBytes
internal import RegionFailover

/// Entries of a queue, in order, as they were read.
///
/// The entries share a few large buffers, and each access to an element copies it. To read the bytes without a copy,
/// use ``forEachPayload(_:)``.
public struct QueueEntries: Sendable, Equatable, RandomAccessCollection {
    /// Consecutive entries of one block.
    private struct Part: Sendable {
        var entries: FrameEntries
        /// The index in `entries`, the block's decoded frame, at which this part begins.
        var start: Int
        /// The index in the whole `QueueEntries` collection at which this part begins.
        var index: Int
        /// The queue position of this part's first entry.
        var position: UInt64
        var continuations: Continuations

        /// A copy of the entry at this index of the whole collection.
        func entry(at index: Int) -> QueueEntry {
            let (offset, slot) = (index - self.index, start + index - self.index)
            let write = entries.write(slot)
            var entry = QueueEntry(
                position: position + UInt64(offset),
                enqueuedAt: entries.enqueuedAt(slot),
                write: write
            )
            entry.continues = continuations[slot]
            return entry
        }
    }

    private var parts: [Part] = []
    /// The total size of the keys, values and clocks in all parts, in bytes; slicing does not reduce it.
    private var bytes = 0
    /// The index of the first entry; a slice keeps the indices of the full collection.
    public private(set) var startIndex = 0
    /// The index after the last entry.
    public private(set) var endIndex = 0

    /// Creates an empty collection.
    package init() {}

    /// Creates a collection with a copy of `entries`, in the same order.
    package init(_ entries: [QueueEntry]) {
        while endIndex < entries.count {
            let first = entries[endIndex].position
            let run = zip(entries[endIndex...], 0..<UInt64(FrameContent.entriesMax))
                .prefix { entry, offset in entry.position &- first == offset }.map(\.0)
            let (writes, times) = (run.map(\.write), run.map(\.enqueuedAt))
            let frame = FrameEntries(writes.span, enqueuedAt: times.span)
            let continuations = Continuations(run.map(\.continues))
            parts.append(Part(entries: frame, start: 0, index: endIndex, position: first, continuations: continuations))
            endIndex += run.count
            bytes += frame.rawBytes
        }
    }

    /// A copy of an entry.
    public subscript(index: Int) -> QueueEntry {
        // The span lends the part, whereas the array would copy it.
        parts.span[part(of: index)].entry(at: index)
    }

    /// Whether the append of an entry continues after it.
    package func continues(after index: Int) -> Bool {
        let part = parts[part(of: index)]
        return part.continuations[part.start + index - part.index]
    }

    /// The entries up to the end of the last complete append; nil if no append ends here.
    package var wholeAppends: QueueEntries? {
        indices.last { !continues(after: $0) }.map { self[startIndex..<$0 + 1] }
    }

    /// The entries of the first append; nil if it does not end here.
    package var firstAppend: QueueEntries? { indices.first { !continues(after: $0) }.map { self[startIndex..<$0 + 1] } }

    /// The identity of the last write; nil if there is none.
    package var lastIdentity: WriteIdentity? {
        guard !isEmpty else { return nil }
        let part = parts[part(of: endIndex - 1)]
        return part.entries.identity(part.start + endIndex - 1 - part.index)
    }

    /// A slice of the entries, with the same indices.
    public subscript(bounds: Range<Int>) -> QueueEntries {
        precondition(bounds.lowerBound >= startIndex && bounds.upperBound <= endIndex, "\(bounds) of \(indices)")
        var part = self
        (part.startIndex, part.endIndex) = (bounds.lowerBound, bounds.upperBound)
        return part
    }

    /// The index in `parts` of the part that contains the entry at `index` of the collection.
    private func part(of index: Int) -> Int {
        precondition(index >= startIndex && index < endIndex, "entry \(index) of \(startIndex)..<\(endIndex)")
        var (low, high) = (0, parts.count - 1)
        while low < high {
            let middle = (low + high + 1) / 2
            if parts[middle].index <= index { low = middle } else { high = middle - 1 }
        }
        return low
    }

    /// The first entry's position; 0 if there is none.
    public var firstPosition: UInt64 { isEmpty ? 0 : position(of: startIndex) }
    /// The last entry's position; 0 if there is none.
    public var lastPosition: UInt64 { isEmpty ? 0 : position(of: endIndex - 1) }

    private func position(of index: Int) -> UInt64 {
        let part = parts[part(of: index)]
        return part.position + UInt64(index - part.index)
    }

    /// The total size of all keys, values and clocks, in bytes.
    public var rawBytes: Int {
        var bytes = 0
        forEachPart { part, slots in bytes += part.entries.rawBytes(in: slots) }
        return bytes
    }

    /// Calls `body` with each part that overlaps this slice, and the overlap as a range of indices in the part's frame.
    private func forEachPart<Failure: Error>(_ body: (Part, Range<Int>) throws(Failure) -> Void) throws(Failure) {
        guard !isEmpty else { return }
        for number in part(of: startIndex)...part(of: endIndex - 1) {
            let part = parts[number]
            let end = number + 1 < parts.count ? Swift.min(endIndex, parts[number + 1].index) : endIndex
            let offset = part.start - part.index
            try body(part, (Swift.max(startIndex, part.index) + offset)..<(end + offset))
        }
    }

    /// Calls `body` with each entry's position, key and value, in order.
    ///
    /// The bytes are not copied. They are valid until `body` returns.
    public func forEachPayload<Failure: Error>(
        _ body: (_ position: UInt64, _ key: Span<UInt8>, _ value: Span<UInt8>) throws(Failure) -> Void
    ) throws(Failure) {
        try forEachPart { (part, slots) throws(Failure) in
            let content = part.entries.content
            let columns = part.entries.columns
            for index in slots {
                let row = part.entries.row(index)
                try body(
                    part.position + UInt64(index - part.start),
                    content.span.extracting(columns.keys[row]),
                    content.span.extracting(columns.values[row])
                )
            }
        }
    }

    /// Calls `body` with each entry's index, summary and key, in order; the key is valid until `body` returns.
    package func forEachSummary(_ body: (_ index: Int, EntrySummary, _ key: Span<UInt8>) -> Void) {
        forEachPart { part, slots in
            let content = part.entries.content
            let columns = part.entries.columns
            for slot in slots {
                let row = part.entries.row(slot)
                let summary = EntrySummary(
                    position: part.position + UInt64(slot - part.start),
                    enqueuedAt: columns.enqueuedAt(row),
                    origin: columns.origin(row),
                    kind: columns.kind(row),
                    rawBytes: columns.rawBytes(row)
                )
                body(part.index + slot - part.start, summary, content.span.extracting(columns.keys[row]))
            }
        }
    }

    /// Whether both have the same entries at the same positions.
    public static func == (lhs: Self, rhs: Self) -> Bool { lhs.elementsEqual(rhs) }

    /// Appends a block's entries from queue position `position` onwards, until the collection reaches a size limit.
    ///
    /// `entriesMax` and `bytesMax` limit the whole collection, but an empty collection accepts one entry of any size.
    /// Returns false if a limit was reached before the end of the block.
    package mutating func append(
        _ entries: FrameEntries,
        of header: BlockHeader,
        from position: UInt64,
        entriesMax: Int = .max,
        bytesMax: Int = .max
    ) -> Bool {
        guard position <= header.lastPosition else { return true }
        let start = Int(Swift.max(position, header.firstPosition) - header.firstPosition)
        var end = start
        let rawBytes = entries.rawBytes
        if start == 0, count + entries.count <= entriesMax, bytes + rawBytes <= bytesMax {
            end = entries.count
            endIndex += end
            bytes += rawBytes
        }
        while end < entries.count {
            let size = entries.rawBytes(end)
            guard count < entriesMax, isEmpty || bytes + size <= bytesMax else { break }
            end += 1
            endIndex += 1
            bytes += size
        }
        if end > start {
            let first = header.firstPosition + UInt64(start)
            let index = endIndex - (end - start)
            parts.append(
                Part(entries: entries, start: start, index: index, position: first, continuations: header.continuations)
            )
        }
        return end == entries.count
    }
}
