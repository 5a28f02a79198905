internal import Holdfast

/// A route of the HTTP API.
///
/// Dispatch, authorisation, parameter checks and the OpenAPI document are all derived from these descriptions.
struct Route: Sendable {
    typealias Handler = @Sendable (NodeAPI, APIRequest) async throws -> APIResponse

    /// The body of a request or a response.
    enum Content: Sendable {
        case empty
        case json(Schema)
        /// Any number of JSON objects, one per line.
        case lines(Schema)
        case other(type: String)
    }

    let method: String
    /// The URL path of the route, which ends with `{name}` if its last component is a parameter.
    let path: String
    /// The minimum role that a client needs; nil if the route needs no token.
    let role: Role?
    let summary: String
    /// The allowed parameters; nil to ignore all parameters, because probes and scrapers may add their own.
    let parameters: [Parameter]?
    let body: Content
    let response: Content
    let handler: Handler

    static func get(
        _ path: String,
        _ role: Role?,
        _ summary: String,
        _ parameters: [Parameter]?,
        returns response: Content,
        handler: @escaping Handler
    ) -> Self {
        Self(
            method: "GET",
            path: path,
            role: role,
            summary: summary,
            parameters: parameters,
            body: .empty,
            response: response,
            handler: handler
        )
    }

    static func post(
        _ path: String,
        _ role: Role,
        _ summary: String,
        _ parameters: [Parameter],
        body: Content = .empty,
        returns response: Content,
        handler: @escaping Handler
    ) -> Self {
        Self(
            method: "POST",
            path: path,
            role: role,
            summary: summary,
            parameters: parameters,
            body: body,
            response: response,
            handler: handler
        )
    }

    static let all: [Route] =
        queues + deadLetters + deployment + failover + status + replicas + tool + StatusPage.routes

    private static let byName = Dictionary(uniqueKeysWithValues: all.map { ("\($0.method) \($0.path)", $0) })

    static func matching(_ request: APIRequest) -> Route? {
        let method = request.method == "HEAD" ? "GET" : request.method
        return byName["\(method) \(request.path)"]
            ?? all.first { route in
                route.method == method && route.path.hasSuffix("{name}")
                    && request.path.hasPrefix(route.path.dropLast(6))
            }
    }

    /// Rejects unknown and repeated parameters, because a misspelled `epoch` would silently disable fencing.
    func checkParameters(of request: APIRequest) throws(BadRequest) {
        guard let parameters else { return }
        var seen: Set<String> = []
        for (name, _) in request.query.items {
            guard let parameter = parameters.first(where: { $0.name == name }) else {
                let known = parameters.isEmpty ? "" : "; it has " + parameters.map(\.name).joined(separator: ", ")
                throw BadRequest("\(path) has no parameter '\(name)'\(known). Nothing was changed.")
            }
            guard seen.insert(name).inserted || parameter.isRepeatable else {
                throw BadRequest("'\(name)' is given twice. Nothing was changed.")
            }
        }
        // Reject a body that the route does not use: `curl -d epoch=3` puts the parameter in the body, where it would
        // be ignored.
        guard method == "POST", case .empty = body else { return }
        let text = String(decoding: request.body.prefix(64), as: UTF8.self).filter { !$0.isWhitespace }
        guard !["", "{}", "null"].contains(text) else { return }
        throw BadRequest("\(path) takes no body: put its parameters in the query string. Nothing was changed.")
    }
}

/// A parameter in the query of a request.
struct Parameter: Sendable {
    let name: String
    let schema: Schema
    let help: String
    private(set) var isRequired = false
    private(set) var isRepeatable = false

    init(_ name: String, _ schema: Schema, _ help: String) {
        (self.name, self.schema, self.help) = (name, schema, help)
    }

    var required: Self { changing(\.isRequired) }
    var repeatable: Self { changing(\.isRepeatable) }

    private func changing(_ flag: WritableKeyPath<Self, Bool>) -> Self {
        var changed = self
        changed[keyPath: flag] = true
        return changed
    }

    static let region = Self("region", .region, "The region.").required
    static let epoch = Self("epoch", .count, "A fencing token: the request fails unless this is the current epoch.")
    static let consistency = Self(
        "consistency",
        .pattern("^(linearizable|local|[0-9]+)$"),
        """
        The read consistency on a replica: linearizable (the default), local, or a log index that must have been \
        applied.
        """
    )
    static let max = Self("max", .count, "The maximum number of entries; 256 by default.")
    static let from = Self("from", .count, "The position at which to start.")
    static let key = Self("key", .text, "Only writes with this key.")
}
