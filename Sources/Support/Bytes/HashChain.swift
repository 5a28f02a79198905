// Unsafe: the bounds are checked once for all records. With a bounds check for each key and value, the loop took twice
// as many instructions, not counting the hashing (measured with callgrind).

private import CHoldfastXXHash

extension OutputSpan<UInt8> {
    /// Extends a hash chain by one record for each key and value, in order, and returns the last hash.
    ///
    /// This output span is the scratch buffer in which each record is built, and must already contain the record
    /// header. All records share that header, except for two fields: the first 16 bytes hold the hash of the previous
    /// record, and the record's number is at `offset`. The key and the value follow the header, each with a 4-byte
    /// length prefix.
    ///
    /// The output must have room for all keys and values together.
    @_lifetime(self: copy self)
    package mutating func hashChain(
        after hash: Hash128,
        numbersFrom first: UInt64,
        at offset: Int,
        _ keys: StringRanges,
        _ values: StringRanges,
        in content: Span<UInt8>
    ) -> Hash128 {
        precondition(keys.count == values.count, "\(keys.count) keys and \(values.count) values")
        precondition(
            keys.areIn(content) && values.areIn(content),
            "\(keys.size) bytes at \(keys.start) and \(values.size) at \(values.start) of \(content.count)"
        )
        precondition(offset >= 16 && offset <= count - 8, "a number at \(offset) of \(count)")
        let size = keys.size + values.size + 8
        precondition(size <= freeCapacity, "\(size) bytes where \(freeCapacity) have room")
        var hash = hash
        unsafe withUnsafeMutableBufferPointer { buffer, beginning in
            unsafe content.withUnsafeBytes { content in
                guard let start = buffer.baseAddress, let content = content.baseAddress else {
                    preconditionFailure("strings without memory")
                }
                let record = UnsafeMutableRawPointer(start)
                var (key, value) = unsafe (content + keys.start, content + values.start)
                var (keyEnd, valueEnd): (UInt32, UInt32) = (0, 0)
                for index in 0..<keys.count {
                    unsafe record.storeBytes(of: hash.high.bigEndian, as: UInt64.self)
                    unsafe record.storeBytes(of: hash.low.bigEndian, toByteOffset: 8, as: UInt64.self)
                    let number = first &+ UInt64(truncatingIfNeeded: index)
                    unsafe record.storeBytes(of: number.bigEndian, toByteOffset: offset, as: UInt64.self)
                    var end = unsafe record + beginning
                    unsafe copy(keys.size(index, after: &keyEnd), from: &key, to: &end)
                    unsafe copy(values.size(index, after: &valueEnd), from: &value, to: &end)
                    let next = unsafe holdfast_xxh3_128(record, end - record)
                    hash = Hash128(high: next.high, low: next.low)
                }
            }
        }
        return hash
    }
}

extension StringRanges {
    fileprivate func areIn(_ content: Span<UInt8>) -> Bool { start >= 0 && start <= content.count - size }

    /// Returns the size of the string at `index`, and advances `end` from the previous string's end to this one's.
    @inline(__always) fileprivate func size(_ index: Int, after end: inout UInt32) -> UInt32 {
        guard !ends.isEmpty else { return each }
        let before = end
        end = ends[index]
        return end &- before
    }
}

/// Copies a string with its length prefix, and advances both pointers past it.
@inline(__always)
private func copy(_ size: UInt32, from string: inout UnsafeRawPointer, to end: inout UnsafeMutableRawPointer) {
    unsafe end.storeBytes(of: size.bigEndian, as: UInt32.self)
    unsafe (end + 4).copyMemory(from: string, byteCount: Int(size))
    unsafe string += Int(size)
    unsafe end += 4 + Int(size)
}
