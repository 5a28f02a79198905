#if Etcd
import HTTPTypes
import Holdfast
import Hummingbird
import RaftApply
import TextFormats

/// A request that is refused before it reaches the controller.
struct BadRequest: Error {
    var message: String
    var status: HTTPResponse.Status
    var code: String

    init(_ message: String, _ status: HTTPResponse.Status = .badRequest, _ code: String = "badRequest") {
        (self.message, self.status, self.code) = (message, status, code)
    }
}

func regionName(_ name: String) throws -> RegionID {
    guard let region = RegionID(utf8: name.utf8) else {
        throw BadRequest("'\(name)' is not a valid name of a region: 1 to 63 of A-Z a-z 0-9 . _ -")
    }
    return region
}

struct Query {
    private let items: [(name: String, value: String)]

    init(_ request: APIRequest) { items = request.query }

    subscript(_ name: String) -> String? { items.first { $0.name == name }?.value }

    func number(_ name: String) throws -> UInt64? { try self[name].map { try Self.parse($0, of: name) } }

    /// Whether a parameter is `true`; false if it is missing.
    func flag(_ name: String) throws -> Bool {
        switch self[name] {
        case nil, "false": false
        case "true": true
        default: throw BadRequest("'\(name)' must be true or false.")
        }
    }

    /// All numbers of a parameter that may be repeated.
    func numbers(_ name: String) throws -> [UInt64] {
        try items.filter { $0.name == name }.map { try Self.parse($0.value, of: name) }
    }

    private static func parse(_ text: String, of name: String) throws -> UInt64 {
        guard let number = UInt64(text) else { throw BadRequest("'\(name)' is not a whole number.") }
        return number
    }

    /// The form in which to return values.
    func valueForm() throws -> ValueForm {
        guard let name = self["values"] else { return .lengthAndHash }
        guard let form = ValueForm(rawValue: name) else {
            throw BadRequest("'values' must be one of \(ValueForm.allCases.map(\.rawValue).joined(separator: ", ")).")
        }
        return form
    }

    func region() throws -> RegionID {
        guard let name = self["region"] else { throw BadRequest("Give 'region'.") }
        return try regionName(name)
    }

    func regions() throws -> [RegionID] {
        let names = items.filter { $0.name == "region" }.map(\.value)
        guard !names.isEmpty else { throw BadRequest("Give 'region', once for each region.") }
        return try names.map(regionName)
    }

    func consistency() throws -> ReadConsistency {
        guard let text = self["consistency"], text != "linearizable" else { return .linearizable }
        if text == "local" { return .local }
        guard let index = UInt64(text) else {
            throw BadRequest("'consistency' must be 'linearizable', 'local', or an index.")
        }
        return .index(index)
    }
}

/// The changes to the deployment that a request names; everything else stays as it is.
struct DeploymentRequest {
    /// The configuration after the change.
    private(set) var configuration: FailoverConfiguration
    private(set) var force: Bool
    /// The limits that the request names; nil removes a limit.
    private var limits: [(limit: WritableKeyPath<QueueLimits, UInt64?>, value: UInt64?)] = []

    private static let known = [
        "local", "regions", "tiers", "suspectAfterMs", "historyCapacity", "detectorPauseAfterMs", "automaticFailover",
        "leaseMs", "entriesMax", "bytesMax", "force",
    ]

    /// Parses the body; throws ``BadRequest`` if it is invalid.
    ///
    /// `present`: The current configuration; nil if there is no deployment yet.
    init(_ body: [UInt8], changing present: FailoverConfiguration?) throws {
        let members = try BodyMembers(body, known: Self.known)
        let local = try members.read("local", \.stringValue, "a string").map(regionName)
        let regions = try members.read("regions", \.elements, "a list of names")?.map {
            try regionName($0.stringValue ?? "")
        }
        if let present {
            configuration = present
            configuration.local = local ?? present.local
            configuration.regions = regions ?? present.regions
        } else {
            guard let local else { throw BadRequest("\"local\" is missing.") }
            guard let regions else { throw BadRequest("\"regions\" is not a list of names.") }
            configuration = FailoverConfiguration(local: local, regions: regions)
        }
        if let tiers = try members.read("tiers", \.elements, "a list of lists of names") {
            configuration.tiers = try tiers.map { tier in
                guard let names = tier.elements else { throw BadRequest("\"tiers\" is not a list of lists of names.") }
                return try names.map { try regionName($0.stringValue ?? "") }
            }
        }
        if let after = try members.read("suspectAfterMs", \.signedValue, "a whole number") {
            configuration.suspectAfterMilliseconds = after
        }
        if let capacity = try members.read("historyCapacity", \.signedValue, "a whole number") {
            configuration.historyCapacity = Int(clamping: capacity)
        }
        if members.names("detectorPauseAfterMs") {
            configuration.detectorPauseAfterMilliseconds =
                try members.read("detectorPauseAfterMs", \.signedValue, "a whole number")
        }
        if let automatic = try members.read("automaticFailover", \.boolValue, "true or false") {
            configuration.automaticFailover = automatic
        }
        if members.names("leaseMs") {
            configuration.leaseMilliseconds = try members.read("leaseMs", \.signedValue, "a whole number")
        }
        if members.names("entriesMax") {
            limits.append((\.entriesMax, try members.read("entriesMax", \.unsignedValue, "a whole number")))
        }
        if members.names("bytesMax") {
            limits.append((\.bytesMax, try members.read("bytesMax", \.unsignedValue, "a whole number")))
        }
        force = try members.read("force", \.boolValue, "true or false") ?? false
    }

    /// The limits of a queue after the change.
    func changing(_ present: QueueLimits) -> QueueLimits {
        var changed = present
        for (limit, value) in limits { changed[keyPath: limit] = value }
        return changed
    }
}

extension JSON {
    /// The values of a list; nil for anything else.
    var elements: [JSON]? {
        guard case .array(let elements) = self else { return nil }
        return elements
    }
}
#endif
