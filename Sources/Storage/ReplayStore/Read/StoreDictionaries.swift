internal import HoldfastZstd
internal import ReplayFormat

extension StoreView {
    /// Returns the store's compression dictionaries by number, leaving out any whose stored copies are all damaged.
    package func dictionaries() throws(HoldfastError) -> [UInt32: [UInt8]] {
        var found: [UInt32: [UInt8]] = [:]
        try scan(.dictionaries) { (key, value) throws(HoldfastError) in
            // Ignore a damaged copy of a dictionary: one intact copy is enough to decompress blocks, and 'holdfast
            // check' reports the damaged one.
            if let (number, _, bytes) = try? DictionaryRow.read(key, value) { found[number] = found[number] ?? bytes }
            return true
        }
        return found
    }

    /// The greatest dictionary number in the keys of the table; 0 if there is none.
    package func lastDictionary() throws(HoldfastError) -> UInt32 {
        var last: UInt32 = 0
        try scan(.dictionaries) { (key, _) throws(HoldfastError) in
            last = max(last, key.prefix(4).reduce(0) { $0 << 8 | UInt32($1) })
            return true
        }
        return last
    }

    /// Adds the dictionaries to `codec`, which decompresses blocks.
    func loadDictionaries(into codec: FrameCodec) throws(HoldfastError) {
        for (number, bytes) in try dictionaries() { codec.add(dictionary: bytes, number: number) }
    }
}
