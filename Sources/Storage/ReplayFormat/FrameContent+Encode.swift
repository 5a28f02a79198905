private import HoldfastBytes
package import RegionFailover

extension FrameContent {
    /// Encodes `entries`, from 1 to ``entriesMax`` of them.
    package static func encode(_ entries: ArraySlice<Entry>) -> [UInt8] {
        let (writes, times) = (entries.map(\.write), entries.map(\.enqueuedAt))
        return encode(writes.span, enqueuedAt: times.span).content
    }

    /// Encodes `writes`, each with its time, and returns the content and its columns.
    static func encode(
        _ writes: Span<OutstandingWrite>,
        enqueuedAt times: Span<Timestamp>
    ) -> (content: [UInt8], columns: FrameColumns) {
        precondition(!writes.isEmpty && writes.count <= entriesMax, "a frame holds 1 to 256 entries")
        let count = writes.count
        let alike = FrameColumns.sizes(ofUniform: writes, enqueuedAt: times)
        var columns = alike == nil ? FrameColumns(writes, enqueuedAt: times) : FrameColumns(alike: writes, at: times[0])
        let stamped = columns.timestamps.compactMap(\.self)
        let stamps = FrameColumns.Numbers(stamped.count) { UInt64(bitPattern: stamped[$0].milliseconds) }
        // Uniform writes (`alike` is not nil) have no clocks, so their clock sizes need not be read.
        let clocks = FrameColumns.Numbers(alike == nil ? count : 0) { UInt64(writes[$0].clock.count) }
        let keys = alike?.keys ?? FrameColumns.Numbers(count) { UInt64(writes[$0].key.count) }
        let values = alike?.values ?? FrameColumns.Numbers(count) { UInt64(writes[$0].value.count) }
        columns.clocks = StringRanges(count, clocks)
        columns.keys = StringRanges(count, keys)
        columns.values = StringRanges(count, values)
        let numbersMax =
            columns.incarnations.sizeMax(count) + columns.sequences.sizeMax(count) + columns.times.sizeMax(count)
            + stamps.sizeMax(count) + clocks.sizeMax(count) + keys.sizeMax(count) + values.sizeMax(count)
        let othersMax =
            4 + columns.origins.count * (1 + RegionID.lengthMax) + columns.originIndices.count
            + 2 * (1 + Bitmap.size(count))
        let strings = columns.clocks.size + columns.keys.size + columns.values.size
        let content = [UInt8](room: numbersMax + othersMax + strings) {
            $0.append(varint: UInt64(count))
            $0.append(varint: UInt64(columns.origins.count))
            for origin in columns.origins { $0.append(region: origin) }
            $0.append(copying: columns.originIndices.span)
            $0.append(columns.incarnations, count)
            $0.append(columns.sequences, count)
            $0.append(columns.times, count)
            $0.append(columns.deletes, count)
            $0.append(columns.timestamps.map { $0 != nil }, count)
            $0.append(stamps, stamped.count)
            $0.append(clocks, count)
            columns.clocks.start = $0.count
            if columns.clocks.size > 0 { $0.append(copying: count) { writes[$0].clock } }
            $0.append(keys, count)
            columns.keys.start = $0.count
            $0.append(copying: count) { writes[$0].key }
            $0.append(values, count)
            columns.values.start = $0.count
            $0.append(copying: count) { writes[$0].value }
        }
        return (content, columns)
    }

    /// Encodes a frame of one write, like ``encode(_:enqueuedAt:)`` without the columns.
    package static func encode(_ write: OutstandingWrite, enqueuedAt time: Timestamp) -> [UInt8] {
        // Reserve 11 bytes for each of the 7 numeric columns: one for its encoding mode, and up to 10 for a varint.
        [UInt8](room: 5 + 7 * 11 + write.origin.rawValue.utf8.count + write.rawBytes) {
            // The frame begins with the number of entries and the number of origins, which are both 1.
            $0.append(1)
            $0.append(1)
            $0.append(region: write.origin)
            $0.append(column: write.incarnation)
            $0.append(column: write.sequence)
            $0.append(column: UInt64(bitPattern: time.milliseconds))
            $0.append(write.kind == .delete ? 1 : 0)
            $0.append(write.timestamp == nil ? 0 : 1)
            if let timestamp = write.timestamp { $0.append(column: UInt64(bitPattern: timestamp.milliseconds)) }
            $0.append(column: write.clock.span)
            $0.append(column: write.key.span)
            $0.append(column: write.value.span)
        }
    }
}

extension FrameColumns.Numbers {
    /// An upper bound on the bytes that the column takes in a frame.
    fileprivate func sizeMax(_ count: Int) -> Int { 1 + 10 * (all.isEmpty ? 2 : count) }
}

extension OutputSpan<UInt8> {
    /// Adds a column of numbers: mode 0 if all are equal, 1 if they rise by a constant step, 2 with a step for each.
    ///
    /// A column without entries has no bytes.
    @_lifetime(self: copy self)
    fileprivate mutating func append(_ numbers: FrameColumns.Numbers, _ count: Int) {
        guard count > 0 else { return }
        guard !numbers.all.isEmpty else {
            guard numbers.step != 0 else { return append(column: numbers.first) }
            append(1)
            append(varint: numbers.first)
            return append(varint: zigzag(numbers.step))
        }
        append(2)
        append(varint: numbers.all[0])
        for index in 1..<count { append(varint: zigzag(numbers.all[index] &- numbers.all[index - 1])) }
    }

    /// Adds a column with the same number for all entries.
    @_lifetime(self: copy self)
    fileprivate mutating func append(column number: UInt64) {
        append(0)
        append(varint: number)
    }

    /// Adds a column with a single byte string.
    @_lifetime(self: copy self)
    fileprivate mutating func append(column bytes: Span<UInt8>) {
        append(column: UInt64(bytes.count))
        append(copying: bytes)
    }

    /// Adds a column of flags: mode 0 if none is set, 1 if all are set, and otherwise 2 followed by a bitmap.
    ///
    /// `flags` may be empty if none is set. The bitmap has the first flag in the lowest bit.
    @_lifetime(self: copy self)
    fileprivate mutating func append(_ flags: [Bool], _ count: Int) {
        let set = flags.count(where: \.self)
        append(set == 0 ? 0 : set == count ? 1 : 2)
        guard set > 0, set < count else { return }
        let bits = Bitmap.pack(flags)
        append(copying: bits.span)
    }
}
