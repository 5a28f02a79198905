internal import HoldfastBytes

/// A builder that receives the fields of an object in order.
protocol ObjectFields {
    /// Adds a field; the closure `value` appends the field's serialised JSON value to the buffer that it is given.
    mutating func add(_ name: MemberName, _ value: (inout [UInt8]) -> Void)
}

/// Serialises an object directly, without building a `JSON` value for each field.
struct ObjectText: ObjectFields {
    private var text: [UInt8] = []

    init(capacity: Int) { text.reserveCapacity(capacity) }

    mutating func add(_ name: MemberName, _ value: (inout [UInt8]) -> Void) {
        text.append(addingCapacity: name.text.count) { $0.append(copying: name.text.span) }
        value(&text)
    }

    /// Finishes the object and returns it; at least one field must have been added.
    consuming func json() -> JSON {
        // Every field is written with a leading comma, so turn the first comma into the opening brace.
        text[0] = UInt8(ascii: "{")
        text.append(UInt8(ascii: "}"))
        return .written(text)
    }
}

/// Collects an object's fields as name-value pairs, so that the caller can combine them with further fields.
struct FieldList: ObjectFields {
    private(set) var members: [(String, JSON)] = []

    mutating func add(_ name: MemberName, _ value: (inout [UInt8]) -> Void) {
        var text: [UInt8] = []
        value(&text)
        members.append((name.name, .written(text)))
    }
}

/// The name of a JSON field, together with its serialised form `,"name":`.
struct MemberName {
    let name: String
    let text: [UInt8]

    init(_ name: String) {
        self.name = name
        text = Array(",\"\(name)\":".utf8)
    }

    static let region = Self("region")
    static let position = Self("position")
    static let enqueuedAtMs = Self("enqueuedAtMs")
    static let continues = Self("continues")
    static let origin = Self("origin")
    static let incarnation = Self("incarnation")
    static let sequence = Self("sequence")
    static let kind = Self("kind")
    static let timestampMs = Self("timestampMs")
    static let cause = Self("cause")
    static let attempts = Self("attempts")
    static let parkedAtMs = Self("parkedAtMs")
    static let reason = Self("reason")
    static let accepted = Self("accepted")
    static let first = Self("first")
    static let duplicates = Self("duplicates")
    static let dropped = Self("dropped")
}

/// The field names for the different encodings of one byte string.
struct BytesName {
    let text, count, hash, hex, base64: MemberName

    init(_ name: String) {
        text = MemberName(name)
        count = MemberName(name + "Bytes")
        hash = MemberName(name + "Hash")
        hex = MemberName(name + "Hex")
        base64 = MemberName(name + "Base64")
    }

    static let key = Self("key")
    static let value = Self("value")
    static let clock = Self("clock")
}
