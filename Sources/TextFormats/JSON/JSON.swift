internal import HoldfastBytes

/// A JSON value whose fields keep their order, so that equal values are always printed the same way.
package enum JSON: Sendable, Equatable {
    case null
    case bool(Bool)
    case integer(Int64)
    case unsigned(UInt64)
    case double(Double)
    case string(String)
    case array([JSON])
    case object([(String, JSON)])
    /// A value that is already serialised, which makes printing long lists several times faster.
    case written([UInt8])

    package static func == (lhs: JSON, rhs: JSON) -> Bool { lhs.line == rhs.line }

    /// The value serialised as compact JSON on one line.
    package var line: String { String(decoding: text, as: UTF8.self) }

    /// The bytes of ``line``.
    package var text: [UInt8] {
        if case .written(let text) = self { return text }
        var text: [UInt8] = []
        write(into: &text)
        return text
    }

    /// Appends the value's text to `text`.
    package func write(into text: inout [UInt8]) {
        switch self {
        case .null: text.append(contentsOf: "null".utf8)
        case .bool(let value): text.append(contentsOf: (value ? "true" : "false").utf8)
        case .integer(let value): text.append(decimal: value)
        case .unsigned(let value): text.append(decimal: value)
        case .double(let value): text.append(contentsOf: String(value).utf8)
        case .string(let value): text.append(quoting: value)
        case .written(let value): text.append(copying: value.span)
        case .array(let values):
            text.append(UInt8(ascii: "["))
            for (index, value) in values.enumerated() {
                if index > 0 { text.append(UInt8(ascii: ",")) }
                value.write(into: &text)
            }
            text.append(UInt8(ascii: "]"))
        case .object(let members):
            text.append(UInt8(ascii: "{"))
            for (index, member) in members.enumerated() {
                if index > 0 { text.append(UInt8(ascii: ",")) }
                text.append(quoting: member.0)
                text.append(UInt8(ascii: ":"))
                member.1.write(into: &text)
            }
            text.append(UInt8(ascii: "}"))
        }
    }

    /// Builds the fields of a JSON object from name-value pairs, omitting those whose value is nil.
    package static func members(_ all: KeyValuePairs<String, JSON?>) -> [(String, JSON)] {
        all.compactMap { name, value in value.map { (name, $0) } }
    }
}

/// An error for text that is not JSON, or not the expected JSON.
package struct JSONError: Error, CustomStringConvertible {
    package let description: String
    /// The zero-based number of the line of the parsed text in which the error was found.
    package let line: UInt64

    package init(_ description: String, line: Int = 0) {
        self.description = description
        self.line = UInt64(line)
    }
}

extension JSON {
    /// Parses one JSON value in UTF-8.
    ///
    /// An error gives the location in the text, but never quotes the text, which may be secret.
    package init(parsing text: [UInt8]) throws(JSONError) {
        let text = text[(text.starts(with: [0xEF, 0xBB, 0xBF]) ? 3 : 0)...]
        var reader = JSONReader(JSONScanner(text.span))
        self = try reader.document()
    }

    /// Parses an object that `ObjectSplitter` has split from an input.
    ///
    /// `valuesMax`: The limit on the number of values; nil for the default, which suits untrusted input.
    package init(_ object: InputObject, valuesMax: Int? = nil) throws(JSONError) {
        let scanner = JSONScanner(object.text.span, column: object.column)
        var reader = JSONReader(scanner, valuesMax: valuesMax ?? JSONReader.valuesMax)
        self = try reader.document()
    }

    /// The fields of an object; nil for anything else.
    package var members: [String: JSON]? {
        guard case .object(let members) = self else { return nil }
        return Dictionary(members, uniquingKeysWith: { _, last in last })
    }

    /// Whether the value is null, which has the same meaning as an absent field.
    package var isNull: Bool { if case .null = self { true } else { false } }

    /// The value as a non-negative integer, even if it is written as a string.
    package var unsignedValue: UInt64? { wholeNumber.flatMap(UInt64.init(exactly:)) }

    /// The value as a whole number, even if it is written as a string.
    package var signedValue: Int64? { wholeNumber.flatMap(Int64.init(exactly:)) }

    private var wholeNumber: Int128? {
        switch self {
        case .unsigned(let value): Int128(value)
        case .integer(let value): Int128(value)
        case .double(let value): Self.wholeNumber("\(value)")
        case .string(let text): Self.wholeNumber(text)
        default: nil
        }
    }

    /// Parses an integer, also in the form `7.0`, which pandas writes; nil if its last digits may have been lost.
    ///
    /// A `Double` has rounded a number from 2^53 on, and a spreadsheet one that it writes as `1.79774E+12`.
    static func wholeNumber(_ text: String) -> Int128? {
        if let number = Int128(text) { return number }
        guard let number = Double(text), number.magnitude < 0x1p53, !text.contains(where: "+xX".contains) else {
            return nil
        }
        return Int128(exactly: number)
    }

    package var elements: [JSON]? { if case .array(let elements) = self { elements } else { nil } }

    package var stringValue: String? { if case .string(let text) = self { text } else { nil } }

    package var boolValue: Bool? { if case .bool(let value) = self { value } else { nil } }
}
