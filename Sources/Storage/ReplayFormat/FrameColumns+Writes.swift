internal import RegionFailover

extension FrameColumns {
    /// Returns the key and value sizes if `writes` are uniform, and nil otherwise.
    ///
    /// Writes are uniform ("alike") if they have consecutive sequences and otherwise differ only in key and value. Most
    /// frames are uniform, and detecting that in one pass takes half the instructions of a pass per column.
    static func sizes(
        ofUniform writes: Span<OutstandingWrite>,
        enqueuedAt times: Span<Timestamp>
    ) -> (keys: Numbers, values: Numbers)? {
        let (origin, incarnation, sequence) = (writes[0].origin, writes[0].incarnation, writes[0].sequence)
        let (keySize, valueSize) = (writes[0].key.count, writes[0].value.count)
        var (keysDiffer, valuesDiffer) = (false, false)
        for index in writes.indices {
            guard writes[index].sequence == sequence &+ UInt64(truncatingIfNeeded: index),
                writes[index].incarnation == incarnation, writes[index].origin == origin, times[index] == times[0],
                writes[index].kind == .put, writes[index].timestamp == nil, writes[index].clock.isEmpty
            else { return nil }
            if writes[index].key.count != keySize { keysDiffer = true }
            if writes[index].value.count != valueSize { valuesDiffer = true }
        }
        return (
            keysDiffer ? Numbers(writes.count) { UInt64(writes[$0].key.count) } : Numbers(first: UInt64(keySize)),
            valuesDiffer ? Numbers(writes.count) { UInt64(writes[$0].value.count) } : Numbers(first: UInt64(valueSize))
        )
    }

    /// Creates the columns of uniform writes; the string offsets are filled in when the content is encoded.
    init(alike writes: Span<OutstandingWrite>, at time: Timestamp) {
        self.init(count: writes.count)
        origins = [writes[0].origin]
        incarnations = Numbers(first: writes[0].incarnation)
        sequences = Numbers(first: writes[0].sequence, step: count > 1 ? 1 : 0)
        times = Numbers(first: UInt64(bitPattern: time.milliseconds))
    }

    /// Creates the columns of arbitrary writes; the string offsets are filled in when the content is encoded.
    init(_ writes: Span<OutstandingWrite>, enqueuedAt times: Span<Timestamp>) {
        self.init(count: writes.count)
        readOrigins(writes)
        incarnations = Numbers(count) { writes[$0].incarnation }
        sequences = Numbers(count) { writes[$0].sequence }
        self.times = Numbers(count) { UInt64(bitPattern: times[$0].milliseconds) }
        if writes.indices.contains(where: { writes[$0].kind == .delete }) {
            deletes = writes.indices.map { writes[$0].kind == .delete }
        }
        if writes.indices.contains(where: { writes[$0].timestamp != nil }) {
            timestamps = writes.indices.map { writes[$0].timestamp }
        }
    }

    private mutating func readOrigins(_ writes: Span<OutstandingWrite>) {
        let first = writes[0].origin
        origins = [first]
        for index in 1..<writes.count {
            if originIndices.isEmpty {
                if writes[index].origin == first { continue }
                // This is the first write with a different origin, so fill in the origin index 0 for all earlier
                // writes.
                originIndices = Array(repeating: 0, count: index)
            }
            let known = origins.firstIndex(of: writes[index].origin)
            originIndices.append(UInt8(known ?? origins.count))
            if known == nil { origins.append(writes[index].origin) }
        }
    }
}

extension FrameColumns.Numbers {
    /// Builds a column from `value(0)` to `value(count - 1)`; if the step is constant, the values are not stored.
    @inline(__always)
    init(_ count: Int, _ value: (Int) -> UInt64) {
        guard count > 0 else { return }
        first = value(0)
        step = count > 1 ? value(1) &- first : 0
        var expected = first
        for index in 0..<count {
            guard value(index) == expected else {
                self = Self(all: (0..<count).map(value))
                return
            }
            expected &+= step
        }
    }
}
