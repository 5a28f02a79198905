/// Incrementally finds the end of an object by tracking only its brackets and quotes.
///
/// An object can span several lines. After invalid input, the scan resynchronises so that later objects are not lost:
/// an invalid object ends with its line, or, if it already spans several lines, at the next line that starts with
/// another object or with a closing brace.
struct ObjectScan {
    private enum Phase {
        case object, follow, broken
    }

    /// Properties of the surrounding input that affect where an object ends.
    struct InputContext {
        /// Whether a carriage return ends a line, and is not just white space.
        var returnsEndLines = false
        var isInArray = false
        /// Whether each line is one command, so that the scan does not wait for an unfinished object's next line.
        var areCommands = false

        func isLineEnd(_ byte: UInt8) -> Bool { byte == 0x0A || byte == 0x0D && returnsEndLines }
    }

    private(set) var start: Int
    /// The buffer offset just past the object's text; valid once the scan has found the object's end.
    private(set) var end = 0
    /// The buffer offset of the next byte to scan.
    private(set) var index: Int
    private(set) var line: UInt64
    private(set) var lineStart: Int
    private(set) var isBroken: Bool
    /// Whether the object is the last one on its line.
    private(set) var endsLine = false
    let firstLine: UInt64
    let column: Int

    private var phase: Phase
    private var depth = 0
    private var isInText = false
    private var isEscaped = false
    /// Whether the line has had only white space so far.
    private var isLineStart = false
    /// The last scanned byte that was not white space or inside a string; after a string, it is a quote.
    private var last: UInt8 = 0

    /// Starts a scan at an opening brace, or at text that is not an object.
    init(at start: Int, line: UInt64, lineStart: Int, isObject: Bool) {
        (self.start, index, self.line, firstLine, self.lineStart) = (start, start, line, line, lineStart)
        column = start - lineStart
        phase = isObject ? .object : .broken
        isBroken = !isObject
    }

    /// Adjusts all offsets after `count` bytes were removed from the start of the buffer.
    mutating func drop(_ count: Int) {
        (start, end) = (start - count, end - count)
        (index, lineStart) = (index - count, lineStart - count)
    }

    /// Discards the scanned part of an object that exceeds the length limit, and treats the remainder as an invalid
    /// object whose end is still to be found.
    mutating func discardOversized() { (start, phase, isBroken) = (index, .broken, true) }

    /// Scans the available bytes; returns true when the end of the object is found.
    mutating func run(_ bytes: Span<UInt8>, _ around: InputContext) -> Bool {
        while index < bytes.count {
            let isFound =
                switch phase {
                case .object: scan(bytes, around)
                case .follow: confirmsEnd(bytes[index], around)
                case .broken: skipInvalid(bytes[index], around)
                }
            if isFound { return true }
        }
        return false
    }

    /// Ends the scan at the end of the input, at the offset `count`; an object that is still open is invalid.
    mutating func finish(_ count: Int) {
        if phase != .follow { (end, isBroken) = (count, true) }
        endsLine = true
    }

    private mutating func finishObject(at end: Int, next: Int) -> Bool {
        (self.end, index) = (end, next)
        return true
    }

    private mutating func beginLine() {
        (line, lineStart, isLineStart) = (line + 1, index + 1, true)
    }

    /// Marks the object as invalid, and starts searching for its end; always returns false, for "not found yet".
    private mutating func markInvalid() -> Bool {
        (phase, isBroken) = (.broken, true)
        return false
    }

    /// Scans the object itself; returns true if another object starts before its closing brace.
    private mutating func scan(_ bytes: Span<UInt8>, _ around: InputContext) -> Bool {
        // This is the hot loop, so it keeps the offset in a local variable instead of updating `index`.
        var place = index
        defer { index = max(index, place) }
        while place < bytes.count {
            if isInText, !isEscaped {
                place = bytes.endOfPlainText(from: place)
                while place < bytes.count, !Self.isSpecial(bytes[place]) { place += 1 }
                guard place < bytes.count else { return false }
            }
            let byte = bytes[place]
            index = place
            if isInText {
                guard !around.isLineEnd(byte) else { return markInvalid() }
                isInText = isEscaped || byte != UInt8(ascii: "\"")
                isEscaped = !isEscaped && byte == UInt8(ascii: "\\")
                place += 1
                continue
            }
            if byte <= 0x20 {
                if around.isLineEnd(byte) {
                    // Decide whether the object continues on the next line. Pretty-printed JSON breaks its first line
                    // only after `{`, `[`, `,` or `:`, so a first line that ends otherwise was truncated.
                    guard
                        line > firstLine || around.areCommands && depth == 1 && last == UInt8(ascii: "{")
                            || !around.areCommands && Self.canPrecedeValue(last)
                    else { return markInvalid() }
                    beginLine()
                }
                place += 1
                continue
            }
            if isLineStart {
                isLineStart = false
                guard canContinue(with: byte) else {
                    isBroken = true
                    place = lineStart
                    return finishObject(at: lineStart - 1, next: lineStart)
                }
            }
            switch byte {
            case UInt8(ascii: "\""):
                guard Self.canPrecedeValue(last) else { return markInvalid() }
                isInText = true
            case UInt8(ascii: "{"), UInt8(ascii: "["): depth += 1
            case UInt8(ascii: "}"), UInt8(ascii: "]"): depth -= 1
            case UInt8(ascii: ","), UInt8(ascii: ":"): break
            default:
                // A word after a string means that the string contains an unescaped quote.
                guard last != UInt8(ascii: "\"") else { return markInvalid() }
                while place + 1 < bytes.count, (0x2D...0x39).contains(bytes[place + 1]) { place += 1 }
            }
            last = byte
            place += 1
            guard depth > 0 else {
                (end, phase) = (place, .follow)
                return false
            }
        }
        return false
    }

    /// Whether a byte needs special treatment inside a string.
    private static func isSpecial(_ byte: UInt8) -> Bool {
        byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") || byte < 0x20
    }

    /// Whether `byte` is `,`, `:`, `{` or `[`, after which a value or a field name can begin.
    private static func canPrecedeValue(_ byte: UInt8) -> Bool {
        byte == UInt8(ascii: ",") || byte == UInt8(ascii: ":") || byte == UInt8(ascii: "{") || byte == UInt8(ascii: "[")
    }

    /// Whether the object can continue with a line that starts with `byte`.
    private func canContinue(with byte: UInt8) -> Bool {
        let wantsValue =
            last == UInt8(ascii: ":") || last == UInt8(ascii: "[") || last == UInt8(ascii: ",") && depth > 1
        return switch byte {
        case UInt8(ascii: "\""): Self.canPrecedeValue(last)
        case UInt8(ascii: "{"), UInt8(ascii: "["): wantsValue && isInside
        case UInt8(ascii: "}"), UInt8(ascii: ","), UInt8(ascii: ":"): true
        case UInt8(ascii: "]"): depth > 1
        case 0x80...: false
        default: wantsValue
        }
    }

    /// Whether the current line is indented further than the object's start, and so belongs to the object.
    private var isInside: Bool { index - lineStart > column }

    /// Checks one byte after the object's closing brace; returns true if it confirms that the object has ended.
    private mutating func confirmsEnd(_ byte: UInt8, _ around: InputContext) -> Bool {
        if around.isLineEnd(byte) {
            endsLine = true
            return true
        }
        switch byte {
        case 0x20, 0x09, 0x0D:
            index += 1
            return false
        case UInt8(ascii: ","), UInt8(ascii: "]"): if around.isInArray { return true }
        case UInt8(ascii: "{"), UInt8(ascii: "["), 0x1E: if !around.areCommands { return true }
        default: break
        }
        return markInvalid()
    }

    /// Searches for the end of an invalid object.
    private mutating func skipInvalid(_ byte: UInt8, _ around: InputContext) -> Bool {
        if isLineStart, byte > 0x20 || byte == 0x1E {
            isLineStart = false
            if !isInside {
                if byte == UInt8(ascii: "}") { return finishObject(at: index + 1, next: index + 1) }
                let begins = byte == UInt8(ascii: "{") || byte == UInt8(ascii: "[") || byte == UInt8(ascii: "]")
                if begins || byte == 0x1E { return finishObject(at: lineStart - 1, next: lineStart) }
            }
        }
        if around.isLineEnd(byte) {
            guard line > firstLine else {
                endsLine = true
                return finishObject(at: index, next: index)
            }
            beginLine()
        }
        index += 1
        return false
    }
}
