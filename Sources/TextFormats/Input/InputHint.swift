/// Guesses what an invalid object is, to help users whose input is not JSON.
package enum InputHint {
    /// Returns an error that names the probable mistake, such as CSV or single quotes; nil to use the parser's error.
    package static func diagnose(_ object: InputObject) -> MalformedLine? {
        let text = object.text
        if let place = firstInvalidOffset(text) { return notUTF8(object, text.startIndex + place) }
        guard let first = text.first(where: { $0 > 0x20 }) else { return nil }
        switch first {
        case UInt8(ascii: "{"):
            let second = text.drop { $0 <= 0x20 || $0 == first }.first
            guard second == UInt8(ascii: "'") else { return nil }
            return MalformedLine(
                "its names are in single quotes, but JSON needs double quotes: print it with Python's json.dumps"
            )
        case UInt8(ascii: "<"): return MalformedLine("it is XML or HTML, not a JSON object")
        case UInt8(ascii: "#"), UInt8(ascii: "/"):
            return MalformedLine("it looks like a comment, which JSON does not support: remove it")
        case UInt8(ascii: "`"): return MalformedLine("it is a Markdown code fence, not JSON: remove it")
        case UInt8(ascii: "["), UInt8(ascii: "\""), UInt8(ascii: "}"), UInt8(ascii: "]"): return nil
        default: break
        }
        let marks = text.prefix(4096).count { [UInt8(ascii: ","), UInt8(ascii: ";"), 0x09].contains($0) }
        return marks >= 3 ? MalformedLine("it looks like a line of CSV, not a JSON object") : nil
    }

    private static func notUTF8(_ object: InputObject, _ place: Int) -> MalformedLine {
        let text = object.text
        let advice =
            text.contains(0)
            ? "it has zero bytes, as in UTF-16: save the whole input in one encoding"
            : "convert the input, for example with 'iconv -f WINDOWS-1252 -t UTF-8' if that is its encoding"
        let before = text[..<place]
        let lineStart = before.lastIndex(of: UInt8(ascii: "\n")).map { $0 + 1 } ?? text.startIndex - object.column
        var fault = MalformedLine("it is not UTF-8 at byte \(place - lineStart + 1); \(advice)")
        fault.line = UInt64(before.count { $0 == UInt8(ascii: "\n") })
        return fault
    }

    /// The offset of the first byte that is 0 or not valid UTF-8.
    private static func firstInvalidOffset(_ text: ArraySlice<UInt8>) -> Int? {
        let zero = text.firstIndex(of: 0).map { $0 - text.startIndex }
        do throws(UTF8.ValidationError) {
            _ = try UTF8Span(validating: text.span)
            return zero
        } catch {
            return min(error.byteOffsets.lowerBound, zero ?? .max)
        }
    }
}
