private import HoldfastBytes

/// The rows of the table `dictionaries`: trained zstd dictionaries, by number.
///
/// Each dictionary is stored twice. Otherwise, one flipped bit could make every block unreadable that uses the
/// dictionary.
package enum DictionaryRow {
    /// The number of redundant copies that are stored of each dictionary.
    package static let copies: UInt8 = 2
    /// The maximum number of bytes in a dictionary.
    package static let bytesMax = 64 << 10

    /// The key of one copy of dictionary `number`; `copy` is 0 or 1.
    package static func key(_ number: UInt32, copy: UInt8) -> [UInt8] { [UInt8](bigEndian: number) + [copy] }

    /// Verifies and decodes a stored pair: the dictionary's number, the number of the copy, and the dictionary's bytes.
    package static func read(
        _ key: [UInt8],
        _ value: Span<UInt8>
    ) throws(FormatError) -> (number: UInt32, copy: UInt8, bytes: [UInt8]) {
        let fields = try Row.open(value, key: key, in: .dictionaries)
        var reader = ByteReader(key.span)
        let number = try reader.number(UInt32.self, "dictionary")
        let copy = try reader.byte("copy")
        try reader.end("the key of a dictionary")
        guard number > 0, copy < copies else { throw FormatError("copy \(copy) of dictionary \(number) is invalid") }
        guard (8...bytesMax).contains(fields.count) else {
            throw FormatError("a dictionary has an invalid size of \(fields.count) bytes")
        }
        return (number, copy, fields)
    }
}
