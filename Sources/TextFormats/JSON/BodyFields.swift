package import RegionFailover

/// The fields of a request that patches settings: an absent field keeps its value, and null clears it.
package struct BodyFields {
    private let members: [String: JSON]

    /// Throws if the value is not an object, or has a field that is not in `known`.
    package init(_ json: JSON, known: [String]) throws(JSONError) {
        guard let members = json.members else { throw JSONError("The body is not a JSON object.") }
        if let name = members.keys.sorted().first(where: { !known.contains($0) }) {
            throw JSONError("'\(name)' is unknown; known are \(known.joined(separator: ", ")).")
        }
        var parsed = members
        for case (let name, .written(let text)) in members { parsed[name] = try JSON(InputObject(text)) }
        self.members = parsed
    }

    /// Whether the body has this field, even if its value is null.
    package func contains(_ name: String) -> Bool { members[name] != nil }

    /// The value of a field; nil if it is missing or null.
    package func read<Value>(_ name: String, _ value: (JSON) -> Value?, _ what: String) throws(JSONError) -> Value? {
        guard let member = members[name], !member.isNull else { return nil }
        guard let value = value(member) else { throw JSONError("\"\(name)\" is not \(what).") }
        return value
    }

    /// A whole number in a range; nil if it is missing or null.
    package func number(_ name: String, _ range: ClosedRange<UInt64> = 0 ... .max) throws(JSONError) -> UInt64? {
        guard let number = try read(name, \.unsignedValue, "a whole number") else { return nil }
        guard range.contains(number) else {
            throw JSONError("\"\(name)\" is \(number); give \(range.lowerBound) to \(range.upperBound).")
        }
        return number
    }

    /// A list of regions; nil if it is missing or null.
    package func regions(_ name: String) throws(JSONError) -> [RegionID]? {
        try read(name, \.elements, "a list of names")?.map(Self.region)
    }

    package static func region(_ json: JSON) throws(JSONError) -> RegionID {
        guard let region = RegionID(json: json) else {
            let name = json.stringValue ?? ""
            throw JSONError("'\(name)' is not a valid name of a region: 1 to 63 of A-Z a-z 0-9 . _ -")
        }
        return region
    }
}

extension JSON {
    /// The elements of a JSON array; nil for any other kind of value.
    package var elements: [JSON]? {
        guard case .array(let elements) = self else { return nil }
        return elements
    }
}
