internal import Holdfast

/// A route of the HTTP API; the dispatch, the checks of roles and parameters, and the OpenAPI document all use it.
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
    /// Ends with `{name}` if the last component is a parameter.
    let path: String
    /// The least role of a client; nil if everyone may use the route.
    let role: Role?
    let summary: String
    /// Nil if any parameter is ignored, because probes and scrapers may add their own.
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

    /// Refuses an unknown or repeated parameter, since a misspelled condition would guard nothing.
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
        // `curl -d epoch=3` sends the condition in the body.
        guard method == "POST", case .empty = body else { return }
        let text = String(decoding: request.body.prefix(64), as: UTF8.self).filter { !$0.isWhitespace }
        guard !["", "{}", "null"].contains(text) else { return }
        throw BadRequest("\(path) takes no body: write its parameters behind the path. Nothing was changed.")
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
    static let epoch = Self("epoch", .count, "Refuse the request unless this is the current epoch.")
    static let consistency = Self(
        "consistency",
        .pattern("^(linearizable|local|[0-9]+)$"),
        "How fresh the read of a replica is: linearizable (the default), local, or at least this index."
    )
    static let max = Self("max", .count, "The most entries; 256 by default.")
    static let from = Self("from", .count, "The first position.")
    static let key = Self("key", .text, "Only writes with this key.")
}
