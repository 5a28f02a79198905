/// An error for an input that is not text, or cannot be decoded.
package struct ForeignInput: Error {
    /// The kind of the input, such as "compressed with gzip".
    package var what: String
    /// How to convert the input to JSON.
    package var advice: String
}

/// Converts an input to UTF-8 piece by piece, also from UTF-16 and UTF-32, with or without a byte order mark.
struct TextDecoder {
    private enum Encoding {
        case utf8
        case wide(bytes: Int, isBig: Bool)
    }

    private var encoding: Encoding?
    /// Bytes from earlier pieces that were too few to decode.
    private var held: [UInt8] = []
    /// The first half of a surrogate pair in UTF-16.
    private var half: UInt32?

    /// Decodes the next piece; an empty one marks the end.
    ///
    /// An invalid character is converted to the byte 0xFF, which is invalid in UTF-8, so that only the JSON object that
    /// contains it is refused, and not the whole input.
    mutating func decode(_ piece: [UInt8]) throws(ForeignInput) -> [UInt8] {
        if case .utf8? = encoding { return piece }
        if encoding == nil, held.isEmpty, piece.count > 1, piece[0] == UInt8(ascii: "{"), piece[1] == UInt8(ascii: "\"")
        {
            // The usual beginning, which no other encoding or kind of file has.
            encoding = .utf8
            return piece
        }
        held = held.isEmpty ? piece : held + piece
        if encoding == nil {
            // Four bytes are enough to detect the encoding. Fewer are enough for ASCII, so that a short line is
            // processed at once.
            let isPlain = held.count > 1 && held.allSatisfy { $0 > 0 && $0 < 0x80 }
            guard held.count >= 4 || isPlain || piece.isEmpty else { return [] }
            if let foreign = FileKind.detectBinary(held) { throw foreign }
            encoding = Self.encoding(of: held)
        }
        guard case .wide(let width, let isBig)? = encoding else {
            let text = held
            held = []
            return text
        }
        var text: [UInt8] = []
        text.reserveCapacity(held.count)
        let end = held.count - held.count % width
        for index in stride(from: 0, to: end, by: width) {
            var code: UInt32 = 0
            for place in 0..<width { code = code << 8 | UInt32(held[index + (isBig ? place : width - 1 - place)]) }
            add(code, isWide: width == 4, to: &text)
        }
        held.removeFirst(end)
        if piece.isEmpty, !held.isEmpty || half != nil { text.append(0xFF) }
        return text
    }

    private static func encoding(of bytes: [UInt8]) -> Encoding {
        let first = bytes.prefix(4)
        if first.elementsEqual([0xFF, 0xFE, 0, 0]) { return .wide(bytes: 4, isBig: false) }
        if first.elementsEqual([0, 0, 0xFE, 0xFF]) { return .wide(bytes: 4, isBig: true) }
        if first.starts(with: [0xFF, 0xFE]) { return .wide(bytes: 2, isBig: false) }
        if first.starts(with: [0xFE, 0xFF]) { return .wide(bytes: 2, isBig: true) }
        // JSON starts with an ASCII character, whose other bytes are 0 in UTF-16 and UTF-32.
        switch first.map({ $0 == 0 }) {
        case [true, true, true, false]: return .wide(bytes: 4, isBig: true)
        case [false, true, true, true]: return .wide(bytes: 4, isBig: false)
        case let zeros where zeros.starts(with: [true, false]): return .wide(bytes: 2, isBig: true)
        case let zeros where zeros.starts(with: [false, true]): return .wide(bytes: 2, isBig: false)
        default: return .utf8
        }
    }

    private mutating func add(_ code: UInt32, isWide: Bool, to text: inout [UInt8]) {
        var code = code
        if let high = half {
            half = nil
            if code >= 0xDC00, code < 0xE000 {
                code = 0x10000 + (high - 0xD800) << 10 + (code - 0xDC00)
            } else {
                text.append(0xFF)
            }
        }
        if !isWide, code >= 0xD800, code < 0xDC00 {
            half = code
            return
        }
        if code < 0x80 {
            text.append(UInt8(code))
        } else if let scalar = Unicode.Scalar(code), let encoded = UTF8.encode(scalar) {
            text.append(contentsOf: encoded)
        } else {
            text.append(0xFF)
        }
    }
}
