internal import HoldfastBytes

// Serialisation of numbers and bytes. Each function reserves capacity once, for the longest possible text, because a
// capacity check for each byte would dominate the time to print a queue.

extension [UInt8] {
    /// Adds a whole number in decimal digits.
    package mutating func append(decimal value: UInt64) {
        var digits = InlineArray<20, UInt8>(repeating: 0)
        var (start, rest) = (20, value)
        repeat {
            start -= 1
            digits[start] = UInt8(ascii: "0") + UInt8(truncatingIfNeeded: rest % 10)
            rest /= 10
        } while rest > 0
        append(copying: digits.span.extracting(start..<20))
    }

    /// Adds a whole number in decimal digits, after a minus sign if it is negative.
    mutating func append(decimal value: Int64) {
        if value < 0 { append(UInt8(ascii: "-")) }
        append(decimal: value.magnitude)
    }

    /// Adds the sixteen hexadecimal digits of a number.
    mutating func append(hexadecimal value: UInt64) {
        append(addingCapacity: 16) { text in
            for index in 0..<16 {
                text.append(hexadecimalDigit(UInt8(truncatingIfNeeded: value >> UInt64(60 - 4 * index)) & 15))
            }
        }
    }

    /// Adds two lower-case hexadecimal digits for each byte.
    mutating func append(hexadecimal bytes: Span<UInt8>) {
        append(room: bytes.count * 2) { text in
            for index in 0..<bytes.count {
                text.append(hexadecimalDigit(bytes[index] >> 4))
                text.append(hexadecimalDigit(bytes[index] & 15))
            }
        }
    }

    /// Appends text as a quoted JSON string.
    mutating func append(quoting text: String) {
        let utf8 = text.utf8
        append(quoting: utf8.span)
    }

    /// Appends valid UTF-8 as a quoted JSON string.
    ///
    /// It escapes U+007F to U+009F too, because they can control a terminal.
    mutating func append(quoting text: Span<UInt8>) {
        if text.count <= 256, isPlain(text) {
            return append(addingCapacity: text.count + 2) { output in
                output.append(UInt8(ascii: "\""))
                output.append(copying: text)
                output.append(UInt8(ascii: "\""))
            }
        }
        append(UInt8(ascii: "\""))
        var start = 0
        while start < text.count {
            let end = Swift.min(start + 256, text.count)
            let part = text.extracting(start..<end)
            if isPlain(part) { append(copying: part) } else { append(escaping: text, start..<end) }
            start = end
        }
        append(UInt8(ascii: "\""))
    }

    private mutating func append(escaping text: Span<UInt8>, _ range: Range<Int>) {
        append(addingCapacity: range.count * 6) { output in
            for index in range {
                let byte = text[index]
                switch byte {
                case UInt8(ascii: "\""), UInt8(ascii: "\\"): output.append(escape: byte)
                case UInt8(ascii: "\n"): output.append(escape: UInt8(ascii: "n"))
                case UInt8(ascii: "\r"): output.append(escape: UInt8(ascii: "r"))
                case UInt8(ascii: "\t"): output.append(escape: UInt8(ascii: "t"))
                // In UTF-8, U+0080 to U+009F are 0xC2 followed by the code point. Skip the 0xC2 here; the next case
                // writes the second byte as a `\u00XX` escape.
                case 0xC2 where text[index + 1] < 0xA0: break
                case 0..<0x20, 0x7F,
                    0x80..<0xA0 where text[index - 1] == 0xC2:
                    output.append(escape: UInt8(ascii: "u"))
                    output.append(UInt8(ascii: "0"))
                    output.append(UInt8(ascii: "0"))
                    output.append(hexadecimalDigit(byte >> 4))
                    output.append(hexadecimalDigit(byte & 15))
                // Many readers end a line at U+2028 and U+2029, which are 0xE2 0x80 0xA8 and 0xE2 0x80 0xA9 in UTF-8.
                case 0xE2 where isSeparator(text, at: index):
                    output.append(escape: UInt8(ascii: "u"))
                    for digit in [2, 0, 2, text[index + 2] & 15] { output.append(hexadecimalDigit(digit)) }
                case 0x80 where isSeparator(text, at: index - 1),
                    0xA8...0xA9 where isSeparator(text, at: index - 2):
                    break
                default: output.append(byte)
                }
            }
        }
    }
}

extension OutputSpan where Element == UInt8 {
    /// Adds a backslash and a byte.
    @_lifetime(self: copy self)
    fileprivate mutating func append(escape byte: UInt8) {
        append(UInt8(ascii: "\\"))
        append(byte)
    }
}

/// Whether U+2028 or U+2029 begins at `index`.
private func isSeparator(_ text: Span<UInt8>, at index: Int) -> Bool {
    index >= 0 && index + 2 < text.count && text[index] == 0xE2 && text[index + 1] == 0x80
        && text[index + 2] & 0xFE == 0xA8
}

/// Whether all bytes are printable ASCII without quotes and backslashes.
///
/// The loop is branch-free, so that the compiler can vectorise it.
private func isPlain(_ bytes: Span<UInt8>) -> Bool {
    var others: UInt8 = 0
    for index in 0..<bytes.count {
        let byte = bytes[index]
        others |= byte &- 0x20 > 0x5E ? 1 : 0
        others |= byte == UInt8(ascii: "\"") ? 1 : 0
        others |= byte == UInt8(ascii: "\\") ? 1 : 0
    }
    return others == 0
}

/// The lower-case digit for a number below 16.
@inline(__always)
private func hexadecimalDigit(_ value: UInt8) -> UInt8 {
    value + (value < 10 ? UInt8(ascii: "0") : UInt8(ascii: "a") - 10)
}
