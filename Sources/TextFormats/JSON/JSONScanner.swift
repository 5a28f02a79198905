internal import HoldfastBytes

/// Reads the tokens of JSON, as defined in RFC 8259, directly from the bytes.
///
/// Foundation's decoder takes five times as long for an entry, and accepts duplicate names.
struct JSONScanner: ~Escapable {
    /// The location of a JSON string in the scanned bytes, excluding its quotes.
    struct Text {
        var range: Range<Int>
        /// Whether the string has no escapes, so that its bytes can be used directly.
        var isPlain: Bool
    }

    private let bytes: Span<UInt8>
    private(set) var index = 0
    /// The number of bytes that precede the scanned text on its first input line, for positions in error messages.
    private let column: Int

    @_lifetime(copy bytes)
    init(_ bytes: Span<UInt8>, column: Int = 0) {
        self.bytes = bytes
        self.column = column
    }

    /// Creates a syntax error that gives the line and the byte position at which the scanner currently is.
    func error(_ what: String) -> JSONError {
        var (lines, start) = (0, -column)
        for place in 0..<min(index, bytes.count) where bytes[place] == UInt8(ascii: "\n") {
            (lines, start) = (lines + 1, place + 1)
        }
        return JSONError("it is not valid JSON: \(what) at byte \(index - start + 1)", line: lines)
    }

    var next: UInt8? { index < bytes.count ? bytes[index] : nil }

    mutating func skipSpace() {
        while index < bytes.count {
            let byte = bytes[index]
            guard byte == 0x20 || byte == 0x0A || byte == 0x0D || byte == 0x09 else { return }
            index += 1
        }
    }

    mutating func consume(_ byte: UInt8) -> Bool {
        guard next == byte else { return false }
        index += 1
        return true
    }

    mutating func consume(word: String) -> Bool {
        let word = Array(word.utf8)
        guard bytes.count - index >= word.count else { return false }
        for place in word.indices where bytes[index + place] != word[place] { return false }
        index += word.count
        return true
    }

    mutating func consumeNull() -> Bool { next == UInt8(ascii: "n") && consume(word: "null") }

    mutating func expectEnd() throws(JSONError) {
        skipSpace()
        guard index < bytes.count else { return }
        let isComma = bytes[index] == UInt8(ascii: ",")
        throw error(
            isComma ? "unexpected comma, which is allowed only inside an array," : "unexpected text after the value"
        )
    }

    /// Reads and ignores a value.
    mutating func skipValue() throws(JSONError) {
        switch next {
        case UInt8(ascii: "\""): _ = try bytes(of: text())
        case let byte? where byte == UInt8(ascii: "-") || (0x30...0x39).contains(byte): _ = try number()
        default:
            var reader = JSONReader(self)
            _ = try reader.value()
            self = reader.scanner
        }
    }

    /// Reads a literal that other languages allow but JSON does not, such as `NaN`.
    mutating func takeForeignWord() -> String? {
        let words = ["NaN", "nan", "Infinity", "-Infinity", "-inf", "inf", "None", "undefined", "NULL"]
        return words.first { consume(word: $0) }
    }

    /// Reads the name of an object's next field, up to its value; returns nil at the object's end.
    ///
    /// The opening brace must have been read before.
    mutating func name(isFirst: Bool) throws(JSONError) -> Text? {
        skipSpace()
        if consume(UInt8(ascii: "}")) { return nil }
        if !isFirst {
            guard consume(UInt8(ascii: ",")) else { throw error("expected a comma or a closing brace") }
            skipSpace()
            guard next != UInt8(ascii: "}") else {
                throw error("unexpected comma before the closing brace")
            }
        }
        guard next == UInt8(ascii: "\"") else { throw error("expected a name in quotes") }
        let name = try text()
        skipSpace()
        guard consume(UInt8(ascii: ":")) else { throw error("expected a colon") }
        skipSpace()
        return name
    }

    // MARK: Strings

    /// Reads a string, starting at its opening quote.
    mutating func text() throws(JSONError) -> Text {
        index += 1
        let start = index
        var (isPlain, bits): (Bool, UInt8) = (true, 0)
        index = bytes.endOfPlainText(from: index)
        while index < bytes.count {
            let byte = bytes[index]
            if byte == UInt8(ascii: "\"") {
                let range = start..<index
                if bits >= 0x80, (try? UTF8Span(validating: bytes.extracting(range))) == nil {
                    throw error("invalid UTF-8 in the string that ends")
                }
                index += 1
                return Text(range: range, isPlain: isPlain)
            }
            bits |= byte
            index += 1
            if byte == UInt8(ascii: "\\") {
                isPlain = false
                index += 1
            } else if byte < 0x20 {
                throw error("unescaped control character in a string just before the character")
            }
        }
        index = bytes.count
        throw error("the text ends inside a string")
    }

    /// Decodes the escapes of a string.
    mutating func bytes(of text: Text) throws(JSONError) -> [UInt8] {
        if text.isPlain { return bytes.extracting(text.range).array }
        let end = index
        index = text.range.lowerBound
        var result: [UInt8] = []
        while index < text.range.upperBound {
            let start = index
            while index < text.range.upperBound, bytes[index] != UInt8(ascii: "\\") { index += 1 }
            result.append(copying: bytes.extracting(start..<index))
            guard index < text.range.upperBound else { break }
            index += 1
            try escape(into: &result)
        }
        index = end
        return result
    }

    /// Looks up the scanned string `text` among the field names of a write; nil for an unknown name.
    mutating func writeName(_ text: Text) throws(JSONError) -> WriteName? {
        if text.isPlain { return WriteName(bytes.extracting(text.range)) }
        let name = try bytes(of: text)
        return WriteName(name.span)
    }

    /// Decodes the part of an escape after the backslash.
    private mutating func escape(into text: inout [UInt8]) throws(JSONError) {
        guard let byte = next else { throw error("the text ends inside a string") }
        index += 1
        switch byte {
        case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"): text.append(byte)
        case UInt8(ascii: "b"): text.append(0x08)
        case UInt8(ascii: "f"): text.append(0x0C)
        case UInt8(ascii: "n"): text.append(0x0A)
        case UInt8(ascii: "r"): text.append(0x0D)
        case UInt8(ascii: "t"): text.append(0x09)
        case UInt8(ascii: "u"):
            var code = UInt32(try hexadecimal())
            if code >= 0xD800, code < 0xDC00, consume(UInt8(ascii: "\\")), consume(UInt8(ascii: "u")) {
                let low = UInt32(try hexadecimal())
                guard low >= 0xDC00, low < 0xE000 else {
                    throw error("incomplete surrogate pair just before the character")
                }
                code = 0x10000 + (code - 0xD800) << 10 + (low - 0xDC00)
            }
            guard let scalar = Unicode.Scalar(code) else {
                throw error("incomplete surrogate pair just before the character")
            }
            text.append(contentsOf: UTF8.encode(scalar) ?? UTF8.EncodedScalar())
        default: throw error("unknown escape sequence just before the character")
        }
    }

    private mutating func hexadecimal() throws(JSONError) -> UInt16 {
        var value: UInt16 = 0
        for _ in 0..<4 {
            guard let byte = next, let digit = nibble(byte) else { throw error("expected a hexadecimal digit") }
            value = value << 4 | UInt16(digit)
            index += 1
        }
        return value
    }

    // MARK: Numbers

    /// Whether a number begins here: a digit, or a minus sign and a digit.
    var isAtNumber: Bool {
        let place = next == UInt8(ascii: "-") ? index + 1 : index
        return place < bytes.count && (0x30...0x39).contains(bytes[place])
    }

    /// Reads a number, and returns its range.
    mutating func number() throws(JSONError) -> Range<Int> {
        let start = index
        _ = consume(UInt8(ascii: "-"))
        // A leading zero must be the only digit before the point.
        if !consume(UInt8(ascii: "0")) { try digits() }
        if consume(UInt8(ascii: ".")) { try digits() }
        if consume(UInt8(ascii: "e")) || consume(UInt8(ascii: "E")) {
            if !consume(UInt8(ascii: "+")) { _ = consume(UInt8(ascii: "-")) }
            try digits()
        }
        return start..<index
    }

    /// Parses a number in a range, without building a `String` for the usual one of up to 19 digits.
    func wholeNumber(_ range: Range<Int>) -> Int128? {
        var number: UInt64 = 0
        for place in range {
            let digit = bytes[place] &- UInt8(ascii: "0")
            guard digit < 10, range.count < 20 else {
                return JSON.wholeNumber(String(decoding: copy(range), as: UTF8.self))
            }
            number = number &* 10 &+ UInt64(digit)
        }
        return Int128(number)
    }

    func copy(_ range: Range<Int>) -> [UInt8] { bytes.extracting(range).array }

    private mutating func digits() throws(JSONError) {
        let start = index
        while let byte = next, byte >= UInt8(ascii: "0"), byte <= UInt8(ascii: "9") { index += 1 }
        guard index > start else { throw error("expected a digit") }
    }
}

extension Span where Element == UInt8 {
    /// Skips the inside of a JSON string eight bytes at a time, while they are ASCII and need no special treatment.
    ///
    /// - Returns: The offset from which the caller must continue byte by byte.
    @inline(__always) func endOfPlainText(from start: Int) -> Int {
        let ones: UInt64 = 0x0101_0101_0101_0101
        var place = start
        while place <= count - 8 {
            let word = littleEndian(at: place)
            // Subtracting sets the high bit of a quote, a backslash or a control character, and of no earlier byte.
            let marks = ((word ^ (ones &* 0x22)) &- ones) | ((word ^ (ones &* 0x5C)) &- ones) | (word &- ones &* 0x20)
            let special = (marks | word) & (ones &* 0x80)
            guard special == 0 else { return place + special.trailingZeroBitCount / 8 }
            place += 8
        }
        return place
    }
}
