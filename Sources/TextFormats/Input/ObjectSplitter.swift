/// Splits a stream of UTF-8 into JSON objects, which may be JSON lines, span several lines, or form arrays.
///
/// It only counts brackets, holds one object in memory, and returns it as soon as its line is complete. Invalid text
/// ends with its line, so that it takes no later objects with it. If it has spanned lines before its fault, it also
/// includes those that are indented further, whose nested objects could pass for writes.
package struct ObjectSplitter {
    /// The progress in the text that the next object will have.
    private struct Scan {
        enum Phase { case object, string, closed, invalid }

        var start: Int
        var phase: Phase
        let line: UInt64
        let column: Int
        var depth = 0
        /// The offset after the closing brace.
        var end = 0
        /// Whether the current line is a later one, and has had only white space so far.
        var isInIndent = false
    }

    private let lengthMax: Int
    private let areCommands: Bool
    private var bytes: [UInt8] = []
    private var isAtEnd = false
    /// The offset of the next byte to read, its line, and the offset of that line.
    private var (index, line, lineStart): (Int, UInt64, Int) = (0, 1, 0)
    /// Whether a carriage return began the current line, so that a line feed at its start belongs to that.
    private var isAfterReturn = false
    /// Whether a line has ended with a line feed, so that a carriage return in a string is only an invalid character.
    private var hasLineFeeds = false
    private var scan: Scan?
    /// The line on which the current array starts; nil outside an array.
    private var arrayLine: UInt64?
    /// The number of the last object, and the line on which it ended.
    private var (number, lastLine): (UInt64, UInt64) = (0, 0)
    /// Whether the current object is too long, so that a fragment of it has been returned already.
    private var isRest = false

    /// Creates a splitter for objects of at most `lengthMax` bytes.
    ///
    /// `areCommands`: Whether the writer waits for one response to each line, unless that line is a lone `{`.
    package init(lengthMax: Int, areCommands: Bool = false) {
        (self.lengthMax, self.areCommands) = (lengthMax, areCommands)
    }

    /// Adds the next piece of the input; an empty one marks its end.
    package mutating func feed(_ piece: [UInt8]) {
        isAtEnd = piece.isEmpty
        let gone = scan?.start ?? index
        bytes.removeFirst(gone)
        (index, lineStart) = (index - gone, lineStart - gone)
        scan?.start -= gone
        scan?.end -= gone
        if bytes.isEmpty { bytes = piece } else { bytes += piece }
    }

    /// The text so far of the object for which ``next()`` needs more input.
    package var incompleteText: ArraySlice<UInt8> { bytes[(scan?.start ?? index)...] }

    /// Returns the next object; nil if more input is needed.
    package mutating func next() -> InputObject? {
        guard var current = scan.take() ?? findStart() else {
            guard isAtEnd, !areCommands, let start = arrayLine.take() else { return nil }
            let fault = "the array that starts in line \(start) is not closed, so the input may be truncated"
            return InputObject(text: [], line: line, number: number, fault: fault)
        }
        let isComplete = findEnd(&current) || isAtEnd
        guard isComplete || index - current.start > (isRest ? 1 << 20 : lengthMax) else {
            scan = current
            return nil
        }
        if !isRest { number += 1 }
        let isClosed = isComplete && current.phase == .closed
        var text = bytes[current.start..<(isClosed ? current.end : index)]
        if isComplete, !isClosed, let end = text.lastIndex(where: { $0 > 0x20 }) {
            text = text[..<(text[end...].firstIndex { $0 == 0x0A || $0 == 0x0D } ?? text.endIndex)]
        }
        var object = InputObject(text: text, line: current.line, column: current.column, number: number)
        let endsLine = index >= bytes.count || bytes[index] != UInt8(ascii: "{")
        object.isAlone = arrayLine == nil && lastLine < current.line && (!isClosed || endsLine && line == current.line)
        (object.isRest, object.hasRest) = (isRest, !isComplete)
        object.hidesOthers =
            (arrayLine != nil || lastLine == current.line) && !isClosed && text.dropFirst().contains(UInt8(ascii: "{"))
        if isRest || !isComplete { object.fault = "the object is longer than \(lengthMax) bytes" }
        (lastLine, isRest) = (isClosed ? line : current.line, !isComplete)
        if isRest { scan = Scan(start: index, phase: .invalid, line: current.line, column: 0) }
        return object
    }

    /// Skips white space, record separators, byte order marks and the punctuation of arrays; returns nil if nothing else follows yet.
    private mutating func findStart() -> Scan? {
        while index < bytes.count {
            switch bytes[index] {
            case 0x0A, 0x0D: beginLine(after: index)
            case 0x20, 0x09, 0x1E: break
            case UInt8(ascii: ",") where arrayLine != nil: break
            case UInt8(ascii: "]") where arrayLine != nil: arrayLine = nil
            case 0xEF where !isAtEnd && index + 3 > bytes.count: return nil
            case 0xEF where bytes[index...].starts(with: [0xEF, 0xBB, 0xBF]):
                if lineStart == index { lineStart += 3 }
                index += 2
            case UInt8(ascii: "[") where arrayLine == nil:
                // A line such as "[INFO] started" does not begin an array of objects.
                let following = bytes[(index + 1)...].prefix(4096)
                guard let next = following.first(where: { $0 > 0x20 }) else {
                    guard isAtEnd || following.count == 4096 else { return nil }
                    arrayLine = line
                    break
                }
                guard next == UInt8(ascii: "{") || next == UInt8(ascii: "]") else { fallthrough }
                arrayLine = line
            default:
                let phase: Scan.Phase = bytes[index] == UInt8(ascii: "{") ? .object : .invalid
                return Scan(start: index, phase: phase, line: line, column: index - lineStart)
            }
            index += 1
        }
        return nil
    }

    /// Reads the available bytes of an object, and returns whether its end has been found.
    private mutating func findEnd(_ scan: inout Scan) -> Bool {
        let text = bytes
        let bytes = text.span
        // This is the hot loop, so it keeps the offset in a local variable.
        var place = index
        defer { index = place }
        while place < bytes.count {
            if scan.phase == .string { place = min(bytes.endOfPlainText(from: place), bytes.count - 1) }
            let byte = bytes[place]
            if scan.isInIndent, byte > 0x20 {
                scan.isInIndent = false
                let endsArray = byte == UInt8(ascii: "]") && arrayLine != nil && scan.phase == .invalid
                if place - lineStart <= scan.column, endsArray || !canContinue(at: place) { return true }
            }
            switch (scan.phase, byte) {
            case (.string, 0x0D) where hasLineFeeds: break
            case (_, 0x0A),
                (_, 0x0D) where !areCommands:
                guard scan.phase != .closed else { return true }
                if scan.phase == .string { scan.phase = .invalid }
                if line == scan.line, scan.phase == .invalid || areCommands && !isLoneBrace(scan.start..<place) {
                    return true
                }
                beginLine(after: place)
                scan.isInIndent = true
            case (.string, UInt8(ascii: "\"")): scan.phase = .object
            case (.string, UInt8(ascii: "\\")):
                guard place + 1 < bytes.count || isAtEnd else { return false }
                if place + 1 < bytes.count, bytes[place + 1] >= 0x20 { place += 1 }
            case (.object, UInt8(ascii: "\"")): scan.phase = .string
            case (.object, UInt8(ascii: "{")), (.object, UInt8(ascii: "[")): scan.depth += 1
            case (.object, UInt8(ascii: "}")), (.object, UInt8(ascii: "]")):
                scan.depth -= 1
                if scan.depth == 0 { (scan.phase, scan.end) = (.closed, place + 1) }
            case (.closed, UInt8(ascii: "{")) where !areCommands: return true
            case (.closed, UInt8(ascii: ",")) where arrayLine != nil,
                (.closed, UInt8(ascii: "]")) where arrayLine != nil:
                return true
            // After other text, the brace may have been part of a string with an unescaped quote.
            case (.closed, 0x21...): scan.phase = .invalid
            default: break
            }
            place += 1
        }
        return false
    }

    /// Whether the line whose text starts at `place` can be part of an object although it is not indented.
    private func canContinue(at place: Int) -> Bool {
        "\"}],:-0123456789".utf8.contains(bytes[place])
            || "tfn".utf8.contains(bytes[place]) && bytes[..<place].last { $0 > 0x20 } == UInt8(ascii: ":")
    }

    private func isLoneBrace(_ range: Range<Int>) -> Bool { bytes[range].dropFirst().allSatisfy { $0 <= 0x20 } }

    private mutating func beginLine(after end: Int) {
        if !(isAfterReturn && end == lineStart && bytes[end] == 0x0A) { line += 1 }
        (lineStart, isAfterReturn) = (end + 1, bytes[end] == 0x0D)
        if !isAfterReturn { hasLineFeeds = true }
    }
}
