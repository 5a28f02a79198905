package import Foundation

extension Data {
    /// A data file with a bit flipped in every copy of the block that begins at position `first`.
    ///
    /// `offset` counts from the start of the block's key. LMDB leaves old copies of pages behind.
    package func flipped(_ bit: UInt8, at offset: Int, ofBlock first: UInt64, entries: UInt16 = 256) throws -> Data {
        let key = Data((0..<8).reversed().map { UInt8(truncatingIfNeeded: first >> (8 * UInt64($0))) })
        var damaged = self
        var places = 0
        // The key, then the first bytes of the header: format 1, a zstd frame with any boundaries, and the number of
        // entries.
        for flags in [0x01, 0x09, 0x11, 0x19] as [UInt8] {
            let header = [1, flags, UInt8(entries >> 8), UInt8(truncatingIfNeeded: entries)]
            var start = startIndex
            while let place = range(of: key + header, in: start..<endIndex) {
                start = place.upperBound
                damaged[place.lowerBound + offset] ^= bit
                places += 1
            }
        }
        guard places > 0 else { throw Unexpected("no block begins at position \(first)") }
        return damaged
    }
}
