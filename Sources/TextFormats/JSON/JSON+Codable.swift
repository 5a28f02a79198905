private import FoundationEssentials

// The bridge to Foundation's coders, for documents whose speed does not matter.

extension JSON: Codable {
    package init(encoding value: some Encodable) throws {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        self = .written(Array(try encoder.encode(value)))
    }

    package func decoded<Value: Decodable>(as type: Value.Type = Value.self) throws -> Value {
        try JSONDecoder().decode(type, from: Data(text))
    }

    package init(from decoder: any Decoder) throws {
        let value = try decoder.singleValueContainer()
        func read<Value: Decodable & JSONValue>(_ type: Value.Type) -> JSON? { (try? value.decode(type))?.json }
        let scalar = read(Bool.self) ?? read(UInt64.self) ?? read(Int64.self) ?? read(Double.self) ?? read(String.self)
        self =
            try value.decodeNil()
            ? .null : scalar ?? read([JSON].self) ?? .object(value.decode([String: JSON].self).map { ($0, $1) })
    }

    package func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        switch self {
        case .null: try container.encodeNil()
        case .bool(let value): try container.encode(value)
        case .integer(let value): try container.encode(value)
        case .unsigned(let value): try container.encode(value)
        case .double(let value): try container.encode(value)
        case .string(let value): try container.encode(value)
        case .array(let values): try container.encode(values)
        case .object: try container.encode(members)
        case .written(let text): try container.encode(try JSON(InputObject(text)))
        }
    }
}

/// An optional field that is encoded as null, whereas `Codable` would omit it.
@propertyWrapper package struct Nullable<Value: Codable & Sendable>: Codable, Sendable {
    package var wrappedValue: Value?

    package init(wrappedValue: Value?) { self.wrappedValue = wrappedValue }
    package init(from decoder: any Decoder) throws { wrappedValue = try Value?(from: decoder) }
    package func encode(to encoder: any Encoder) throws { try wrappedValue.encode(to: encoder) }
}
