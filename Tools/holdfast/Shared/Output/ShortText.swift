import HoldfastTextFormats

// Compact formatting of durations and percentages, and measuring and wrapping of text, for tables.

/// A duration in at most seven characters.
func shortDuration(_ milliseconds: Double) -> String {
    guard milliseconds < 8.64e11 else { return ">9999d" }
    let whole = Int64(max(0, milliseconds).rounded())
    func pair(_ first: Int64, _ unit: String, and second: Int64, _ smaller: String) -> String {
        "\(first)\(unit)\(second < 10 ? "0" : "")\(second)\(smaller)"
    }
    let seconds = whole / 1000
    return switch whole {
    case ..<1000: "\(whole)ms"
    case ..<9_950: "\(decimal(Double(whole) / 1000))s"
    case ..<60_000: "\(seconds)s"
    case ..<3_600_000: pair(seconds / 60, "m", and: seconds % 60, "s")
    case ..<86_400_000: pair(seconds / 3600, "h", and: seconds / 60 % 60, "m")
    case ..<8_640_000_000: pair(seconds / 86_400, "d", and: seconds / 3600 % 24, "h")
    default: "\(seconds / 86_400)d"
    }
}

/// Formats a fraction as a percentage.
func percentText(_ share: Double) -> String {
    guard share < 99.995 else { return ">9999%" }
    let percent = max(0, share) * 100
    // Never round to 100 % unless the fraction has reached 1, or to 0 % unless it is exactly 0.
    if share < 1, percent > 99 { return "99%" }
    return percent > 0 && percent < 1 ? "<1%" : "\(Int(percent))%"
}

/// The number of terminal columns that a text takes.
func columnCount(_ text: String) -> Int {
    isPlain(text) ? text.utf8.count : text.reduce(0) { $0 + columnCount($1) }
}

private func columnCount(_ character: Character) -> Int {
    character.unicodeScalars.reduce(0) { max($0, columnCount($1)) }
}

/// The columns of one scalar: two for wide East Asian characters and emoji, none for combining marks, otherwise one.
private func columnCount(_ scalar: Unicode.Scalar) -> Int {
    switch scalar.properties.generalCategory {
    case .nonspacingMark, .enclosingMark, .format: return 0
    default: break
    }
    switch scalar.value {
    case 0x1100...0x115F, 0x231A...0x231B, 0x2E80...0x303E, 0x3041...0xA4CF, 0xA960...0xA97C, 0xAC00...0xD7A3,
        0xF900...0xFAFF, 0xFE10...0xFE19, 0xFE30...0xFE6F, 0xFF00...0xFF60, 0xFFE0...0xFFE6, 0x1F300...0x1F64F,
        0x1F680...0x1F6FF, 0x1F900...0x1FAFF, 0x20000...0x3FFFD:
        return 2
    default: return 1
    }
}

/// Breaks text at spaces into lines of at most `width` columns, where that is possible.
///
/// Text that begins with "holdfast " is a command, and stays on one line so that it can be copied.
func wrapped(_ text: String, to width: Int?) -> [String] {
    guard let width, columnCount(text) > width, !text.hasPrefix("holdfast ") else { return [text] }
    var lines: [String] = []
    for word in text.split(separator: " ", omittingEmptySubsequences: false).map(String.init) {
        if let last = lines.last, columnCount(last) + 1 + columnCount(word) <= width {
            lines[lines.count - 1] += " " + word
        } else {
            lines.append(word)
        }
    }
    return lines
}
