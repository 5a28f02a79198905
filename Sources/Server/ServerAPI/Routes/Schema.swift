internal import HoldfastCore
internal import HoldfastTextFormats

/// A JSON Schema.
///
/// A dictionary literal describes an object. A field whose name ends with `?` can be absent or null.
struct Schema: Sendable, ExpressibleByDictionaryLiteral {
    private var keywords: JSONFields
    private var properties: [(name: String, schema: Schema)] = []

    private init(keywords: JSONFields) { self.keywords = keywords }

    init(dictionaryLiteral properties: (String, Schema)...) {
        self.init(keywords: ["type": "object"])
        self.properties = properties
    }

    /// An object with the fields of both schemas.
    static func + (first: Self, second: Self) -> Self {
        var both = first
        both.properties += second.properties
        return both
    }

    static let text = Self(keywords: ["type": "string"])
    static let flag = Self(keywords: ["type": "boolean"])
    static let binary = Self(keywords: ["type": "string", "format": "binary"])
    // Without a format, a generator may choose 32 bits, which hold neither a time nor a sequence number.
    static let integer = Self(keywords: ["type": "integer", "format": "int64"])
    static let number = Self(keywords: ["type": "number"])
    static let count = Self(keywords: ["type": "integer", "format": "int64", "minimum": 0])
    static let region = pattern("^[A-Za-z0-9._-]{1,63}$")

    static func pattern(_ pattern: String) -> Self { Self(keywords: ["type": "string", "pattern": pattern]) }
    static func choice(_ words: [String]) -> Self { Self(keywords: ["type": "string", "enum": words]) }
    static func constant(_ word: String) -> Self {
        Self(keywords: ["type": "string", "enum": [word], "default": word])
    }
    static func list(_ element: Self) -> Self { Self(keywords: ["type": "array", "items": element.json]) }

    /// The names of an object's fields.
    var names: [String] { properties.map { String($0.name.prefix { $0 != "?" }) } }

    /// An object with those of `fields` that the schema describes.
    func select(_ fields: JSONFields) -> JSON {
        .object(names.compactMap { name in fields.all.first { $0.0 == name } })
    }

    var json: JSON {
        guard !properties.isEmpty else { return keywords.json }
        let members = properties.map { name, schema -> (String, JSON) in
            guard name.hasSuffix("?") else { return (name, schema.json) }
            let nullable: JSONFields = ["anyOf": [schema.json, .object([("type", "null".json)])]]
            return (String(name.dropLast()), nullable.json)
        }
        let required = properties.map(\.name).filter { !$0.hasSuffix("?") }
        return .object(keywords.all + [("properties", .object(members)), ("required", required.json)])
    }
}

// The schemas of the JSON objects that several routes share.
extension Schema {
    static let error: Self = ["error": ["code": .text, "message": .text, "region?": .region]]
    static let lead: Self = ["epoch": .count, "actingPrimary": .region]
    static let event: Self = [
        "event": .text, "atMs": .integer, "region?": .region, "replaced?": .region, "epoch?": .count,
        "pending?": ["entries": .count, "bytes": .count, "oldestMs": .integer],
    ]
    static let events = lead + ["events": .list(event)]
    static let configuration: Self = [
        "local": .region, "regions": .list(.region), "tiers": .list(.list(.region)), "suspectAfterMs": .integer,
        "historyCapacity": .integer, "detectorPauseAfterMs?": .integer, "automaticFailover": .flag,
        "leaseMs?": .integer,
    ]
    static let queue: Self = [
        "region": .region, "role": .text, "state": .text, "head": .count, "next": .count, "entries": .count,
        "accepted": .count, "acknowledged": .count, "drained": .count, "dropped": .count, "dead": .count,
        "lost": .count,
        "isPaused": .flag,
    ]
    static let write: Self = [
        "origin?": .region, "incarnation?": .count, "sequence?": .count, "kind?": .choice(["put", "delete"]),
        "key?": .text,
        "keyBase64?": .text, "value?": .text, "valueBase64?": .text, "clockBase64?": .text, "timestampMs?": .integer,
        "keyHex?": .text, "valueHex?": .text, "clock?": .text, "clockHex?": .text, "continues?": .flag,
    ]
    /// One write or an array of writes; both refer to one component, so that a generated client has one type for them.
    static let writes = Self(keywords: ["oneOf": JSON.array([namedWrite.json, list(namedWrite).json])])
    static let components: JSONFields = ["Write": write.json]
    private static let namedWrite = Self(keywords: ["$ref": "#/components/schemas/Write"])
    static let entry = ["region": .region, "position": .count, "enqueuedAtMs": .integer] + write
    static let replaySettings: Self = [
        "region?": .region, "batchEntries?": .count, "batchBytes?": .count, "rate?": .count, "bytesRate?": .count,
        "timeoutMs?": .count, "attemptsMax?": .count,
        "exhausted?": .choice(ReplaySettings.Exhaustion.allCases.map(\.name)),
        "backoffBaseMs?": .count, "backoffMaxMs?": .count,
        "receipts?": .choice(ReplaySettings.Receipts.allCases.map(\.rawValue)),
    ]
}
