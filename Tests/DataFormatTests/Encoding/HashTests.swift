import HoldfastBytes
import TestSupport
import Testing

@Suite("The hash function", .throttled) struct HashTests {
    /// The expected values are from version 4.1.0 of the Python package `xxhash`.
    @Test("Inputs of every length have the hashes that the specification defines") func hashes() {
        let bytes = (0..<4200).map { UInt8(truncatingIfNeeded: $0 * 7 + $0 / 256) }
        // XXH3 treats lengths differently up to 240 bytes, and longer inputs in parts of 64 and 1,024 bytes.
        let lengths = Array(0..<1200) + [2048, 2049, 4200]
        var (short, long): ([UInt8], [UInt8]) = ([], [])
        for length in lengths {
            let input = bytes.span.extracting(..<length)
            short.append(bigEndian: XXH3.hash64(input))
            let hash = XXH3.hash128(input)
            long.append(bigEndian: hash.high)
            long.append(bigEndian: hash.low)
        }
        #expect(XXH3.hash64(short.span) == 0xD058_711B_1BC4_9C39)
        #expect(XXH3.hash64(long.span) == 0xC7E1_F631_87FA_6CF8)
    }
}
