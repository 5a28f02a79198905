/// Converts UTF-16, which Windows PowerShell writes, to UTF-8 piece by piece; no library call decodes a stream.
struct UTF16Decoder {
    private let isBigEndian: Bool
    /// The bytes of a character that is not complete yet.
    private var rest: [UInt8] = []

    /// Returns nil unless the input's first piece begins with a byte order mark of UTF-16.
    init?(ifMarked piece: [UInt8]) {
        isBigEndian = piece.starts(with: [0xFE, 0xFF])
        guard isBigEndian || piece.starts(with: [0xFF, 0xFE]) else { return nil }
    }

    /// Converts the next piece; an empty one marks the end.
    ///
    /// An invalid character becomes a byte that is invalid in UTF-8 too, so that only its line is malformed.
    mutating func utf8(_ piece: [UInt8]) -> [UInt8] {
        let invalid: UInt8 = 0xFF
        guard !piece.isEmpty else { return exchange(&rest, with: []).isEmpty ? [] : [invalid] }
        let bytes = rest + piece
        var units = stride(from: 0, to: bytes.count - 1, by: 2).map { index in
            let unit = UInt16(bytes[index]) | UInt16(bytes[index + 1]) << 8
            return isBigEndian ? unit.byteSwapped : unit
        }
        if units.last.map(UTF16.isLeadSurrogate) == true { units.removeLast() }
        rest = Array(bytes[(2 * units.count)...])
        var (text, decoder, input) = ([UInt8](), UTF16(), units.makeIterator())
        while true {
            switch decoder.decode(&input) {
            case .scalarValue(let scalar): text += scalar.utf8
            case .error: text.append(invalid)
            case .emptyInput: return text
            }
        }
    }
}
