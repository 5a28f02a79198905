package import RegionFailover

/// A value that can be encoded as JSON.
package protocol JSONValue {
    var json: JSON { get }
}

/// A value that can also be decoded from JSON.
package protocol JSONReadable: JSONValue {
    /// A description of the expected value, for a message such as "is not a whole number".
    static var form: String { get }

    init?(json: JSON)
}

extension JSON: JSONReadable {
    package var json: JSON { self }
    package static var form: String { "a value" }
    package init?(json: JSON) { self = json }
}

extension String: JSONReadable {
    package var json: JSON { .string(self) }
    package static var form: String { "text" }
    package init?(json: JSON) {
        guard let text = json.stringValue else { return nil }
        self = text
    }
}

extension Bool: JSONReadable {
    package var json: JSON { .bool(self) }
    package static var form: String { "true or false" }
    package init?(json: JSON) {
        guard let value = json.boolValue else { return nil }
        self = value
    }
}

extension JSONReadable where Self: FixedWidthInteger {
    package var json: JSON { Self.isSigned ? .integer(Int64(self)) : .unsigned(UInt64(self)) }
    package static var form: String { "a whole number from \(min) to \(max)" }
    package init?(json: JSON) {
        guard
            let number = Self.isSigned
                ? json.signedValue.flatMap(Self.init(exactly:)) : json.unsignedValue.flatMap(Self.init(exactly:))
        else { return nil }
        self = number
    }
}

extension UInt8: JSONReadable {}
extension UInt32: JSONReadable {}
extension UInt64: JSONReadable {}
extension Int64: JSONReadable {}
extension Int: JSONReadable {}

extension Double: JSONValue {
    package var json: JSON { .double(self) }
}

extension RegionID: JSONReadable {
    package var json: JSON { .string(rawValue) }
    package static var form: String { "the name of a region: 1 to 63 of A-Z a-z 0-9 . _ -" }
    package init?(json: JSON) {
        guard let text = json.stringValue else { return nil }
        self.init(utf8: text.utf8)
    }

    /// Parses a name, and quotes it in the error.
    package init(named name: String) throws(JSONError) {
        guard let region = RegionID(utf8: name.utf8) else {
            throw JSONError("'\(name)' is not a valid name of a region: 1 to 63 of A-Z a-z 0-9 . _ -")
        }
        self = region
    }
}

extension Timestamp: JSONReadable {
    package var json: JSON { .integer(milliseconds) }
    package static var form: String { "a whole number of milliseconds" }
    package init?(json: JSON) {
        guard let milliseconds = json.signedValue else { return nil }
        self.init(milliseconds: milliseconds)
    }
}

extension Optional: JSONValue where Wrapped: JSONValue {
    package var json: JSON { self?.json ?? .null }
}

extension Array: JSONValue where Element: JSONValue {
    // Swift would build the generic key path `\.json` at run time, with several thousand instructions.
    package var json: JSON { .array(map { $0.json }) }
}

extension Array: JSONReadable where Element: JSONReadable {
    package static var form: String { "a list of which each element is \(Element.form)" }
    package init?(json: JSON) {
        guard case .array(let values) = json else { return nil }
        self = values.compactMap { Element(json: $0) }
        guard count == values.count else { return nil }
    }
}

/// The fields of a JSON object, to be read by their names; null counts as absent.
package struct JSONFields: Sendable, ExpressibleByDictionaryLiteral, JSONReadable {
    package var all: [(String, JSON)]

    package init(_ all: [(String, JSON)]) { self.all = all }

    /// Creates the fields from a dictionary literal, omitting those whose value is nil.
    package init(dictionaryLiteral members: (String, (any JSONValue)?)...) {
        all = members.compactMap { name, value in value.map { (name, $0.json) } }
    }

    package var json: JSON { .object(all) }
    package static var form: String { "an object" }
    package init?(json: JSON) {
        guard case .object(let all) = json else { return nil }
        self.all = all
    }

    /// Reads the body of a request, which must be an object that has only `known` fields.
    package init(_ json: JSON, known: [String]) throws(JSONError) {
        guard case .object(let all) = json else { throw JSONError("The body is not a JSON object.") }
        if let name = all.map(\.0).filter({ !known.contains($0) }).min() {
            throw JSONError("'\(name)' is unknown; known are \(known.joined(separator: ", ")).")
        }
        self.all = all
    }

    /// The fields of both; of two with the same name, a read finds that of `first`.
    package static func + (first: Self, second: Self) -> Self { Self(first.all + second.all) }

    /// Whether the field is present, even if it is null.
    package func contains(_ name: String) -> Bool { all.contains { $0.0 == name } }

    /// The value of a field; nil if it is absent.
    package func optional<Value: JSONReadable>(_ name: String, _: Value.Type = Value.self) throws(JSONError) -> Value? {
        guard var json = all.first(where: { $0.0 == name })?.1, !json.isNull else { return nil }
        if case .written(let text) = json { json = try JSON(InputObject(text)) }
        guard let value = Value(json: json) else { throw JSONError("\"\(name)\" is not \(Value.form)") }
        return value
    }

    /// The value of a field that must be there.
    package func required<Value: JSONReadable>(_ name: String, _: Value.Type = Value.self) throws(JSONError) -> Value {
        guard let value: Value = try optional(name) else { throw JSONError("\"\(name)\" is missing") }
        return value
    }

    /// The case of an enumeration that a field names; nil if it is absent.
    package func choice<Value: CaseIterable>(_ name: String, by word: (Value) -> String) throws(JSONError) -> Value? {
        guard let text: String = try optional(name) else { return nil }
        guard let value = Value.allCases.first(where: { word($0) == text }) else {
            throw JSONError("\"\(name)\" is none of \(Value.allCases.map(word).joined(separator: ", "))")
        }
        return value
    }
}
