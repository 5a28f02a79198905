/// Splits a stream into JSON objects, which may be JSON lines, pretty-printed, concatenated, or in an array.
///
/// It holds only one object in memory, and returns it as soon as its line is complete.
package struct ObjectSplitter {
    /// The splitter's position relative to a top-level JSON array.
    private enum Place {
        /// Outside arrays.
        case outside
        /// In an array, after its opening bracket, an object, a comma, or invalid text.
        case bracket, object, comma, broken
    }

    private let lengthMax: Int
    private var decoder = TextDecoder()
    private var around = ObjectScan.InputContext()
    private var bytes: [UInt8] = []
    private var index = 0
    private var line: UInt64 = 1
    private var lineStart = 0
    private var isAtEnd = false
    private var hasLineEnd = false
    private var holdsReturn = false

    private var place = Place.outside
    /// The line on which the current top-level array starts, for error messages.
    private var arrayLine: UInt64 = 0
    private var number: UInt64 = 0
    /// The line on which the last object ended.
    private var lastLine: UInt64 = 0
    /// The scan of the current object; nil between objects.
    private var scan: ObjectScan?
    private var fault: String?
    private var isRest = false

    /// Creates a splitter for objects of at most `lengthMax` bytes.
    ///
    /// `areCommands`: Whether each line has one command, which gets one response.
    package init(lengthMax: Int, areCommands: Bool = false) {
        self.lengthMax = lengthMax
        around.areCommands = areCommands
    }

    /// Adds the next piece of the input; an empty one marks its end.
    package mutating func feed(_ piece: [UInt8]) throws(ForeignInput) {
        isAtEnd = piece.isEmpty
        var text = try decoder.decode(piece)
        if !hasLineEnd { findLineEnd(&text) }
        let gone = scan?.start ?? index
        bytes.removeFirst(gone)
        (index, lineStart) = (index - gone, lineStart - gone)
        scan?.drop(gone)
        if bytes.isEmpty { bytes = text } else if !text.isEmpty { bytes += text }
    }

    /// Determines from the first line end whether lines end with a carriage return only, as on old Macs.
    private mutating func findLineEnd(_ text: inout [UInt8]) {
        if holdsReturn { text.insert(0x0D, at: 0) }
        holdsReturn = false
        guard let end = text.firstIndex(where: { $0 == 0x0A || $0 == 0x0D }) else { return }
        let isLast = end + 1 == text.count
        if text[end] == 0x0D, isLast, !isAtEnd {
            // Hold back the carriage return until the next piece shows whether a line feed follows it.
            text.removeLast()
            holdsReturn = true
            return
        }
        (hasLineEnd, around.returnsEndLines) = (true, text[end] == 0x0D && (isLast || text[end + 1] != 0x0A))
    }

    /// Returns the next object; nil if more input is needed.
    package mutating func next() -> InputObject? {
        if scan == nil, let fault = findObject() { return fault }
        guard var scan else { return nil }
        if !scan.run(bytes.span, around) {
            guard isAtEnd else {
                if scan.index - scan.start > (isRest ? 1 << 20 : lengthMax) { return oversizedFragment(scan) }
                self.scan = scan
                return nil
            }
            scan.finish(bytes.count)
        }
        self.scan = nil
        return completeObject(scan)
    }

    /// The text so far of the object for which ``next()`` needs more input.
    package var incompleteText: ArraySlice<UInt8> { bytes[(scan?.start ?? index)...] }

    // MARK: Objects

    private mutating func object(_ text: ArraySlice<UInt8>, _ scan: ObjectScan) -> InputObject {
        if !isRest { number += 1 }
        var object = InputObject(text: text, line: scan.firstLine, column: scan.column, number: number, fault: fault)
        object.isRest = isRest
        return object
    }

    /// Returns the fragment scanned so far of an object that exceeds `lengthMax`, so that its bytes can be released.
    private mutating func oversizedFragment(_ scan: ObjectScan) -> InputObject {
        fault = "the object is longer than \(lengthMax) bytes"
        var object = object(bytes[scan.start..<scan.index], scan)
        object.hasRest = true
        isRest = true
        var next = scan
        next.discardOversized()
        self.scan = next
        return object
    }

    private mutating func completeObject(_ scan: ObjectScan) -> InputObject {
        var (end, next) = (scan.end, scan.index)
        (line, lineStart) = (scan.line, scan.lineStart)
        let isInArray = place != .outside
        if scan.isBroken, isInArray { (end, next) = trimmingArrayPunctuation(scan.start, end, next) }
        let text = bytes[scan.start..<max(scan.start, end)]
        var object = object(text, scan)
        let endsBefore = end < lineStart
        let ownLine = endsBefore ? line - 1 : line
        object.isAlone =
            !isInArray && (scan.endsLine || endsBefore) && lastLine < scan.firstLine && ownLine == scan.firstLine
        object.hidesOthers = scan.isBroken && isInArray && Self.containsObjectBoundary(text)
        lastLine = ownLine
        if isInArray { place = scan.isBroken ? .broken : .object }
        (index, fault, isRest) = (next, nil, false)
        return object
    }

    /// Shortens an invalid object in an array by a trailing comma or closing bracket, which belongs to the array.
    ///
    /// Returns the offset of the object's end, and the offset at which scanning continues.
    private func trimmingArrayPunctuation(_ start: Int, _ end: Int, _ next: Int) -> (Int, Int) {
        func lastNonSpace(before end: Int) -> Int? { bytes[start..<end].lastIndex { $0 > 0x20 } }
        guard let mark = lastNonSpace(before: max(start, end)), mark > start else { return (end, next) }
        let isComma = bytes[mark] == UInt8(ascii: ",")
        let isBracket =
            bytes[mark] == UInt8(ascii: "]") && lastNonSpace(before: mark).map { bytes[$0] } == UInt8(ascii: "}")
        return isComma || isBracket ? (mark, mark) : (end, next)
    }

    /// Whether the text has a closing brace, a comma and an opening brace in a row, as between the objects of an array.
    private static func containsObjectBoundary(_ text: ArraySlice<UInt8>) -> Bool {
        var (before, last): (UInt8, UInt8) = (0, 0)
        for byte in text where byte > 0x20 {
            if before == UInt8(ascii: "}"), last == UInt8(ascii: ","), byte == UInt8(ascii: "{") { return true }
            (before, last) = (last, byte)
        }
        return false
    }

    // MARK: Between objects

    /// Moves to the start of the next object; returns an error if the text before it violates the syntax of an array.
    private mutating func findObject() -> InputObject? {
        while index < bytes.count {
            let byte = bytes[index]
            switch byte {
            case 0x20, 0x09, 0x0A, 0x0D, 0x1E:
                index += 1
                if around.isLineEnd(byte) { (line, lineStart) = (line + 1, index) }
            case 0xEF where isAtByteOrderMark():
                guard index + 3 <= bytes.count else { return nil }
                index += 3
                if lineStart == index - 3 { lineStart = index }
            case UInt8(ascii: "["):
                guard place == .outside else { return begin(isObject: false) }
                guard let follower = followerOnLine() else { return nil }
                guard follower != 0 else { return begin(isObject: false) }
                (place, arrayLine) = (.bracket, line)
                index += 1
            case UInt8(ascii: ",") where place == .object || place == .broken:
                place = .comma
                index += 1
            case UInt8(ascii: "]") where place != .outside:
                let isTrailing = place == .comma
                place = .outside
                index += 1
                if isTrailing { return syntaxError("unexpected comma before the closing bracket of the array") }
            case UInt8(ascii: "{"):
                if place == .object, let fault = leaveArray() { return fault }
                return begin(isObject: true)
            default: return begin(isObject: false)
            }
        }
        guard isAtEnd, place != .outside else { return nil }
        place = .outside
        guard !around.areCommands else { return nil }
        return syntaxError("the array that starts in line \(arrayLine) is not closed, so the input may be truncated")
    }

    /// Handles an object in an array that is not separated from the previous object by a comma.
    ///
    /// If the object starts a new line, the array is considered ended: an invalid line that only looked like the start
    /// of an array must not affect the following ones.
    private mutating func leaveArray() -> InputObject? {
        let said = "a comma is missing before the next object of the array that starts in line \(arrayLine)"
        guard line > lastLine else {
            fault = said
            return nil
        }
        place = .outside
        return around.areCommands ? nil : syntaxError(said)
    }

    private mutating func begin(isObject: Bool) -> InputObject? {
        scan = ObjectScan(at: index, line: line, lineStart: lineStart, isObject: isObject)
        around.isInArray = place != .outside
        return nil
    }

    /// Creates an `InputObject` without text, to report a syntax error between objects, such as an unclosed array.
    private func syntaxError(_ fault: String) -> InputObject {
        InputObject(text: [], line: line, number: number, fault: fault)
    }

    /// Whether a byte order mark comes next, or the beginning of an incomplete one.
    private func isAtByteOrderMark() -> Bool {
        let mark = bytes[index...].prefix(3)
        return [0xEF, 0xBB, 0xBF].starts(with: mark) && (mark.count == 3 || !isAtEnd)
    }

    /// Looks ahead from an opening bracket, past white space, to decide whether it starts an array of objects.
    ///
    /// - Returns: The next byte if it is `{`, `]` or a line end; 0 for any other byte; nil if more input is needed.
    private func followerOnLine() -> UInt8? {
        for byte in bytes[(index + 1)...] {
            if around.isLineEnd(byte) || byte == UInt8(ascii: "{") || byte == UInt8(ascii: "]") { return byte }
            guard byte == 0x20 || byte == 0x09 || byte == 0x0D else { return 0 }
        }
        return isAtEnd ? 0x0A : nil
    }
}
