/// Escapes characters of `text` that would control a terminal.
package func printable(_ text: String, keepingLines: Bool = false) -> String {
    // Most texts need no change.
    if isPlain(text) { return text }
    var result = String.UnicodeScalarView()
    for scalar in text.unicodeScalars {
        switch scalar.value {
        case 0x0A where keepingLines: result.append(scalar)
        case 0..<0x20, 0x7F..<0xA0, 0x200E, 0x200F, 0x2028...0x202E, 0x2066...0x2069:
            result.append(contentsOf: "\\u{\(String(scalar.value, radix: 16))}".unicodeScalars)
        default: result.append(scalar)
        }
    }
    return String(result)
}

/// Whether `text` has only printable ASCII characters.
package func isPlain(_ text: String) -> Bool { isPrintableASCII(text.utf8.span) }

package func isPrintableASCII(_ bytes: Span<UInt8>) -> Bool {
    // The loop is branch-free, so that the compiler can vectorise it.
    var others: UInt8 = 0
    for index in 0..<bytes.count { others |= bytes[index] &- 0x20 < 0x5F ? 0 : 1 }
    return others == 0
}

/// Quotes `text` as one word of a shell command.
package func shellQuoted(_ text: String) -> String {
    let plain = text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "/._-+".contains($0)) }
    if plain, !text.isEmpty, !text.hasPrefix("-") { return text }
    return "'" + text.split(separator: "'", omittingEmptySubsequences: false).joined(separator: #"'\''"#) + "'"
}
