internal import RegionFailover
internal import ReplayFormat
package import ReplayStore

extension HoldfastError {
    /// The error as one JSON object, with only the fields that are set.
    package var json: JSON { .object([("error", .object(members))]) }

    package var members: [(String, JSON)] {
        JSON.members([
            "code": code.description.json, "region": region?.json, "message": message.json,
            "role": role?.rawValue.json, "state": state?.rawValue.json, "attempted": attempted?.json,
            (code == .staleEpoch ? "current" : "count"): count?.json,
            (code == .full || code == .tooLarge ? "limit" : "field"): field?.json, "index": index?.json,
            "origin": identity?.origin.json, "incarnation": identity?.incarnation.json,
            "sequence": identity?.sequence.json,
            "floor": floor.map { .object([("incarnation", $0.incarnation.json), ("sequence", $0.sequence.json)]) },
            "path": path?.json, "systemCall": systemCall?.json,
        ])
    }
}

// MARK: - Between processes

extension HoldfastError {
    /// The fields from which another process rebuilds the error; the path is omitted, because it can differ there.
    package var allMembers: JSONFields {
        let marks = text.parts.contains { $0.meaning != nil }
        let more: JSONFields = [
            "neverFits": neverFits ? true : nil, "cause": cause?.description, "reason": reason?.rawValue,
            "parts": marks ? text.parts.map { Self.members(of: $0.words, $0.meaning) } : nil,
        ]
        return JSONFields(members.filter { $0.0 != "path" } + more.all)
    }

    /// Decodes ``allMembers``; an unknown error code from a newer version becomes `unknownCommand`.
    package init(_ members: JSONFields) throws(JSONError) {
        var parts: [(words: String, meaning: ErrorText.Meaning?)] = []
        let whole: JSONFields = ["words": try members.required("message", String.self)]
        for part in try members.optional("parts", [JSONFields].self) ?? [whole] {
            parts.append((try part.required("words"), try Self.meaning(part)))
        }
        let code = Code(name: try members.required("code")) ?? .unknownCommand
        self.init(code: code, text: ErrorText(parts: parts), region: try members.optional("region"))
        role = try members.choice("role", by: \.rawValue)
        state = try members.choice("state", by: \.rawValue)
        attempted = try members.optional("attempted")
        count = try members.optional(code == .staleEpoch ? "current" : "count")
        field = try members.optional(code == .full || code == .tooLarge ? "limit" : "field")
        index = try members.optional("index")
        systemCall = try members.optional("systemCall")
        neverFits = try members.optional("neverFits") ?? false
        cause = try members.optional("cause").flatMap(Code.init(name:))
        reason = try members.optional("reason").flatMap(Reason.init(rawValue:))
        guard let origin: RegionID = try members.optional("origin") else { return }
        func identity(_ members: JSONFields) throws(JSONError) -> WriteIdentity {
            WriteIdentity(
                origin: origin,
                incarnation: try members.required("incarnation"),
                sequence: try members.required("sequence")
            )
        }
        self.identity = try identity(members)
        if let floor: JSONFields = try members.optional("floor") { self.floor = try identity(floor) }
    }

    private static func members(of words: String, _ meaning: ErrorText.Meaning?) -> JSONFields {
        switch meaning {
        case nil: ["words": words]
        case .difference(let index)?: ["words": words, "meaning": "difference", "index": index]
        case let plain?: ["words": words, "meaning": "\(plain)"]
        }
    }

    private static func meaning(_ part: JSONFields) throws(JSONError) -> ErrorText.Meaning? {
        switch try part.optional("meaning", String.self) {
        case "difference": .difference(from: try part.required("index"))
        case "owner": .owner
        case "nothingQueued": .nothingQueued
        case "place": .place
        case "advice": .advice
        default: nil
        }
    }
}
