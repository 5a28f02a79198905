/// A JSON object that was split from an input, or the invalid text that was found instead.
package struct InputObject {
    /// The object's bytes, as in the input.
    package var text: ArraySlice<UInt8>
    /// The line on which the object starts, from 1.
    package var line: UInt64
    /// The number of bytes before the object in its line.
    package var column = 0
    /// The object's ordinal number among all objects of the input, starting at 1.
    package var number: UInt64
    /// Whether the object is alone on its line, so that the line number identifies it.
    package var isAlone = true
    /// Why the object is invalid, if that is known before it is parsed.
    package var fault: String?
    /// Whether `text` is invalid, and may include later objects of its array or its line.
    package var hidesOthers = false
    /// Whether `text` is a later fragment of an object that exceeded the length limit and is returned in fragments.
    package var isRest = false
    /// Whether `text` is a fragment of an object that exceeded the length limit, and another fragment follows.
    package var hasRest = false

    /// Names the cause if the text is not JSON at all; nil if the parser's error says more.
    package var foreignCause: MalformedLine? {
        var offset = text.firstIndex(of: 0)
        do throws(UTF8.ValidationError) { _ = try UTF8Span(validating: text.span) } catch {
            offset = min(offset ?? .max, text.startIndex + error.byteOffsets.lowerBound)
        }
        guard let offset else {
            if text.first == UInt8(ascii: "<") { return MalformedLine("it is XML or HTML, not a JSON object") }
            return text.isEmpty || text.first == UInt8(ascii: "{") ? nil : MalformedLine("it is not a JSON object")
        }
        let lines = text[..<offset].split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false)
        let byte = (lines.last?.count ?? 0) + (lines.count == 1 ? column : 0) + 1
        var fault = MalformedLine("it is not UTF-8 at byte \(byte); unpack the input, or convert it with iconv")
        fault.line = UInt64(lines.count - 1)
        return fault
    }

    /// The object's location in the input; `line` is an offset from the object's first line.
    package func place(line offset: UInt64 = 0) -> InputPlace {
        InputPlace(line: line + offset, object: isAlone ? nil : number)
    }
}

extension InputObject {
    /// Wraps the text of a single JSON value that was not split from a larger input.
    package init(_ text: [UInt8]) { self.init(text: text[...], line: 1, number: 1) }
}

/// The location of an object in an input.
package struct InputPlace: Sendable, Equatable {
    /// The line, from 1.
    package var line: UInt64
    /// The object's ordinal number in the input; nil if the line number alone identifies the object.
    package var object: UInt64?

    /// The location as the beginning of a sentence, such as `Line 7` or `Line 7, object 3`.
    package var name: String { "Line \(line)" + (object.map { ", object \($0)" } ?? "") }
}
