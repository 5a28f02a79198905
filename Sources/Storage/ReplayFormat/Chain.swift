package import HoldfastBytes
package import RegionFailover

/// A hash chain over all entries that a queue has ever accepted.
///
/// The digest after entry n is d(n) = XXH3-128(d(n-1), canonical bytes of entry n).
package struct Chain: Sendable {
    /// The digest after the last entry that was added, or the initial digest.
    package private(set) var digest: Hash128

    package init(_ digest: Hash128) { self.digest = digest }

    /// Adds the next entry.
    package mutating func add(_ write: OutstandingWrite, enqueuedAt time: Timestamp) {
        digest = withTemporaryBytes(capacity: Canonical.sizeMax + write.rawBytes, write) { output, write in
            Canonical.beginHashInput(after: digest, write.origin, into: &output)
            Canonical(write, time).put(write.clock.span, into: &output)
            output.append(sized: write.key.span)
            output.append(sized: write.value.span)
            return XXH3.hash128(output.span)
        }
    }

    /// Adds the entries of a frame, in order.
    package mutating func add(_ entries: FrameEntries) {
        // One buffer is reused to hash each entry; it is large enough because no entry is longer than the whole frame.
        digest = withTemporaryBytes(capacity: Canonical.sizeMax + entries.content.count, entries) {
            $1.areAlike ? digest(afterUniform: $1, &$0) : digest(after: $1, &$0)
        }
    }

    private func digest(after entries: FrameEntries, _ output: inout OutputSpan<UInt8>) -> Hash128 {
        let columns = entries.columns
        let content = entries.content.span
        var digest = digest
        var originEnd = 0
        for index in 0..<entries.count {
            let row = entries.row(index)
            if index == 0 || !columns.originIndices.isEmpty {
                output.removeAll()
                Canonical.beginHashInput(after: digest, columns.origin(row), into: &output)
                originEnd = output.count
            } else {
                output.beginHashInput(after: digest, keeping: originEnd)
            }
            Canonical(columns, row).put(content.extracting(columns.clocks[row]), into: &output)
            output.append(sized: content.extracting(columns.keys[row]))
            output.append(sized: content.extracting(columns.values[row]))
            digest = XXH3.hash128(output.span)
        }
        return digest
    }

    /// A fast path for entries that differ only in sequence, key and value, which encodes the shared fields once.
    private func digest(afterUniform entries: FrameEntries, _ output: inout OutputSpan<UInt8>) -> Hash128 {
        let columns = entries.columns
        let content = entries.content.span
        let first = Canonical(columns, 0)
        Canonical.beginHashInput(after: digest, columns.origin(0), into: &output)
        let sequence = output.count + 8
        first.put(content.extracting(columns.clocks[0]), into: &output)
        return output.hashChain(
            after: digest,
            numbersFrom: first.sequence,
            at: sequence,
            columns.keys,
            columns.values,
            in: content
        )
    }

    /// The hash of a single entry, which does not depend on the time when it was appended.
    package static func hash(_ write: OutstandingWrite) -> UInt64 {
        withTemporaryBytes(capacity: Canonical.sizeMax + write.rawBytes, write) { output, write in
            Canonical.beginHashInput(write.origin, into: &output)
            Canonical(write, Timestamp(milliseconds: 0)).put(write.clock.span, into: &output)
            output.append(sized: write.key.span)
            output.append(sized: write.value.span)
            return XXH3.hash64(output.span)
        }
    }

    /// The fixed-size fields of an entry, which are serialised in a canonical form for hashing.
    fileprivate struct Canonical {
        var incarnation: UInt64
        var sequence: UInt64
        var enqueuedAt: Timestamp
        var kind: OutstandingWrite.Kind
        var timestamp: Timestamp?

        /// An upper bound on the bytes hashed for one entry, including the previous digest but not clock, key and
        /// value.
        static let sizeMax = 16 + 1 + RegionID.lengthMax + 46

        /// Writes the start of an entry's hash input: the previous digest of the chain, then the entry's origin.
        static func beginHashInput(after digest: Hash128, _ origin: RegionID, into output: inout OutputSpan<UInt8>) {
            output.append(bigEndian: digest.high)
            output.append(bigEndian: digest.low)
            beginHashInput(origin, into: &output)
        }

        static func beginHashInput(_ origin: RegionID, into output: inout OutputSpan<UInt8>) {
            output.append(UInt8(origin.rawValue.utf8.count))
            output.append(copying: origin.rawValue.utf8.span)
        }

        /// Appends the part of the hash input between the origin and the key: the fixed-size fields, then `clock`.
        func put(_ clock: Span<UInt8>, into output: inout OutputSpan<UInt8>) {
            output.append(bigEndian: incarnation)
            output.append(bigEndian: sequence)
            output.append(bigEndian: enqueuedAt.milliseconds)
            output.append(bigEndian: UInt16(kind.rawValue) << 8 | (timestamp == nil ? 0 : 1))
            output.append(bigEndian: timestamp?.milliseconds ?? 0)
            output.append(sized: clock)
        }
    }
}

extension Chain.Canonical {
    init(_ write: OutstandingWrite, _ time: Timestamp) {
        self.init(
            incarnation: write.incarnation,
            sequence: write.sequence,
            enqueuedAt: time,
            kind: write.kind,
            timestamp: write.timestamp
        )
    }

    init(_ columns: FrameColumns, _ row: Int) {
        self.init(
            incarnation: columns.incarnations[row],
            sequence: columns.sequences[row],
            enqueuedAt: columns.enqueuedAt(row),
            kind: columns.kind(row),
            timestamp: columns.timestamp(row)
        )
    }
}

extension OutputSpan<UInt8> {
    /// Reuses the buffer for the next entry: keeps the origin, which ends at `end`, and overwrites the leading digest.
    @inline(__always)
    @_lifetime(self: copy self)
    fileprivate mutating func beginHashInput(after digest: Hash128, keeping end: Int) {
        removeLast(count - end)
        replace(bigEndian: digest.high, at: 0)
        replace(bigEndian: digest.low, at: 8)
    }
}
