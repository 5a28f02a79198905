internal import HoldfastBytes
package import RegionFailover

/// The uncompressed content of a block: up to 256 entries, stored as columns, without their positions.
///
/// Because it contains no positions, a frame can be encoded before its position is known, and the same frame can be
/// stored in several queues. The article "On-disk format" describes the bytes.
package enum FrameContent {
    /// The maximum number of entries in one frame.
    package static let entriesMax = 256
    /// The maximum number of bytes of content that a writer puts in one frame, unless one entry alone has more.
    package static let bytesTarget = 64 << 10
    /// The maximum number of bytes of content that a reader accepts: one entry of the largest size, and the columns
    /// that describe it.
    package static let bytesMax = OutstandingWrite.valueSizeMax + (256 << 10)

    /// One entry of a frame.
    package struct Entry: Sendable, Hashable {
        package var write: OutstandingWrite
        package var enqueuedAt: Timestamp
        /// Whether the next entry belongs to the same append; a block stores this in its header, not in the frame.
        package var continues = false

        package init(write: OutstandingWrite, enqueuedAt: Timestamp) {
            self.write = write
            self.enqueuedAt = enqueuedAt
        }

        package init(_ entry: QueueEntry) {
            (write, enqueuedAt, continues) = (entry.write, entry.enqueuedAt, entry.continues)
        }
    }

    /// Decodes the entries in `content`.
    package static func decode(_ content: Span<UInt8>) throws(FormatError) -> [Entry] {
        let columns = try read(content)
        return (0..<columns.count).map { index in
            Entry(write: columns.write(index, in: content), enqueuedAt: columns.enqueuedAt(index))
        }
    }

    /// Decodes every column of `content`.
    static func read(_ content: Span<UInt8>) throws(FormatError) -> FrameColumns {
        var reader = ByteReader(content)
        let count = try reader.length("entry count", limit: entriesMax)
        guard count > 0 else { throw FormatError("a frame has no entries") }
        guard content.count <= bytesMax else { throw FormatError("a frame of \(content.count) bytes is too long") }
        var columns = FrameColumns(count: count)
        try readOrigins(&reader, &columns)
        columns.incarnations = try readNumbers(count, &reader, "incarnations")
        columns.sequences = try readNumbers(count, &reader, "sequences")
        columns.times = try readNumbers(count, &reader, "enqueued-at times")
        columns.deletes = try readFlags(count, &reader, "kinds")
        let isStamped = try readFlags(count, &reader, "timestamp flags")
        let stamps = try readNumbers(isStamped.count(where: \.self), &reader, "timestamps")
        var next = 0
        for isStamped in isStamped {
            let stamp = isStamped ? Timestamp(milliseconds: Int64(bitPattern: stamps[next])) : nil
            if isStamped { next += 1 }
            columns.timestamps.append(stamp)
        }
        columns.clocks = try readStringRanges(count, &reader, "clocks")
        columns.keys = try readStringRanges(count, &reader, "keys")
        columns.values = try readStringRanges(count, &reader, "values")
        try reader.end("a frame")
        return columns
    }

    private static func readOrigins(_ reader: inout ByteReader, _ columns: inout FrameColumns) throws(FormatError) {
        let distinct = try reader.length("origin count", limit: columns.count)
        for _ in 0..<distinct { columns.origins.append(try reader.region("origin")) }
        guard distinct > 0 else { throw FormatError("a frame has no origin") }
        guard distinct > 1 else { return }
        columns.originIndices = try reader.array(columns.count, "origin indices")
        for origin in columns.originIndices where Int(origin) >= distinct {
            throw FormatError("origin index \(origin) is out of range for \(distinct) origins")
        }
    }

    private static func readNumbers(
        _ count: Int,
        _ reader: inout ByteReader,
        _ field: StaticString
    ) throws(FormatError) -> FrameColumns.Numbers {
        guard count > 0 else { return FrameColumns.Numbers() }
        let mode = try reader.byte(field)
        let first = try reader.varint(field)
        switch mode {
        case 0: return FrameColumns.Numbers(first: first)
        case 1: return FrameColumns.Numbers(first: first, step: UInt64(bitPattern: unzigzag(try reader.varint(field))))
        case 2:
            var all = [first]
            all.reserveCapacity(count)
            var value = first
            for _ in 1..<count {
                value &+= UInt64(bitPattern: unzigzag(try reader.varint(field)))
                all.append(value)
            }
            return FrameColumns.Numbers(all: all)
        default: throw FormatError("\(field) have the unknown mode \(mode)")
        }
    }

    /// Decodes a column of flags; empty if none is set.
    private static func readFlags(
        _ count: Int,
        _ reader: inout ByteReader,
        _ field: StaticString
    ) throws(FormatError) -> [Bool] {
        switch try reader.byte(field) {
        case 0: return []
        case 1: return Array(repeating: true, count: count)
        case 2: return try Bitmap.unpack(try reader.array(Bitmap.size(count), field), count: count)
        case let mode: throw FormatError("\(field) have the unknown mode \(mode)")
        }
    }

    /// Decodes a column of byte strings: their sizes, then the strings.
    private static func readStringRanges(
        _ count: Int,
        _ reader: inout ByteReader,
        _ field: StaticString
    ) throws(FormatError) -> StringRanges {
        let sizes = try readNumbers(count, &reader, field)
        // Clamp each size to just above the maximum frame size, so that the sum cannot overflow but an invalid size
        // still fails the check below.
        let limited = { (index: Int) in min(sizes[index], UInt64(bytesMax) + 1) }
        let size =
            sizes.isArithmeticSequence(step: 0, count: count)
            ? UInt64(count) * limited(0) : (0..<count).reduce(0) { $0 + limited($1) }
        guard size <= UInt64(reader.remaining) else { throw FormatError("\(field) end too early") }
        var places = StringRanges(count, sizes)
        places.start = reader.offset
        try reader.skip(places.size, field)
        return places
    }
}

/// One bit for each entry; the first is the lowest bit of the first byte.
package enum Bitmap {
    /// The bytes that `count` bits take.
    package static func size(_ count: Int) -> Int { (count + 7) / 8 }

    static func pack(_ flags: [Bool]) -> [UInt8] {
        var bytes = [UInt8](repeating: 0, count: size(flags.count))
        for (index, flag) in flags.enumerated() where flag { bytes[index / 8] |= 1 << UInt8(index % 8) }
        return bytes
    }

    static func unpack(_ bytes: [UInt8], count: Int) throws(FormatError) -> [Bool] {
        if count % 8 > 0, let last = bytes.last, last >> UInt8(count % 8) != 0 {
            throw FormatError("a bitmap has bits beyond its \(count) entries")
        }
        return (0..<count).map { bytes[$0 / 8] & 1 << UInt8($0 % 8) != 0 }
    }
}

extension ByteReader {
    /// Reads a region's name: one byte of length, then the name.
    package mutating func region(_ field: StaticString) throws(FormatError) -> RegionID {
        let length = Int(try byte(field))
        guard let region = RegionID(utf8: try array(length, field)) else {
            throw FormatError("\(field) is not a valid region name")
        }
        return region
    }
}

extension [UInt8] {
    package mutating func append(region: RegionID) {
        append(addingCapacity: 1 + region.rawValue.utf8.count) { $0.append(region: region) }
    }
}

extension OutputSpan<UInt8> {
    @_lifetime(self: copy self)
    mutating func append(region: RegionID) {
        append(UInt8(region.rawValue.utf8.count))
        append(copying: region.rawValue.utf8.span)
    }
}
