#if Etcd
import TextFormats

/// The members of a request's body, which is one JSON object.
struct BodyMembers {
    private let members: [String: JSON]

    /// Parses the object; throws ``BadRequest`` if it is invalid, or has a member that is not in `known`.
    init(_ body: [UInt8], known: [String]) throws {
        let json: JSON
        do throws(JSONError) { json = try JSON(parsing: body) } catch { throw BadRequest(error.description) }
        guard let members = json.members else { throw BadRequest("The body is not a JSON object.") }
        if let name = members.keys.sorted().first(where: { !known.contains($0) }) {
            throw BadRequest("'\(name)' is unknown; known are \(known.joined(separator: ", ")).")
        }
        self.members = members
    }

    /// Whether the body has this member, even if its value is null.
    func names(_ name: String) -> Bool { members[name] != nil }

    /// The value of a member; nil if it is missing or null.
    func read<Value>(_ name: String, _ value: (JSON) -> Value?, _ what: String) throws -> Value? {
        guard let member = members[name], !member.isNull else { return nil }
        guard let value = value(member) else { throw BadRequest("\"\(name)\" is not \(what).") }
        return value
    }

    /// A whole number in a range; nil if it is missing or null.
    func number(_ name: String, _ range: ClosedRange<UInt64>) throws -> UInt64? {
        guard let number = try read(name, \.unsignedValue, "a whole number") else { return nil }
        guard range.contains(number) else {
            throw BadRequest("\"\(name)\" is \(number); give \(range.lowerBound) to \(range.upperBound).")
        }
        return number
    }
}
#endif
