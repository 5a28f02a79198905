internal import HoldfastCore
internal import HoldfastTextFormats

/// The OpenAPI 3.1 document of all routes.
enum OpenAPI {
    private static let errors = [
        400: "The request is invalid.", 401: "The token is missing or unknown.",
        403: "The token's role is insufficient.",
        404: "The region or the dead letter does not exist.", 408: "The request timed out.",
        409: "The current state does not allow the request.", 413: "The request or its result is too large.",
        415: "The content coding is not supported.", 431: "The headers are too large.",
        500: "The store is damaged, or its disk has failed.", 503: "Nothing was changed. Retry the request later.",
        504: "The outcome is unknown.", 507: "A limit is reached, or the disk is full.",
    ]

    static func document(version: String) -> JSON {
        let paths = Dictionary(grouping: Route.all, by: \.path).sorted { $0.key < $1.key }.map { path, routes in
            (path, JSON.object(routes.map { ($0.method.lowercased(), operation($0).json) }))
        }
        let token: JSONFields = ["token": ["type": "http", "scheme": "bearer"] as JSONFields]
        let responses = errors.sorted { $0.key < $1.key }.map { ("\($0.key)", response($0.value, .json(.error))) }
        let document: JSONFields = [
            "openapi": "3.1.0", "info": ["title": "holdfast-node", "version": version] as JSONFields,
            "paths": JSONFields(paths),
            "components": ["securitySchemes": token, "schemas": Schema.components, "responses": JSONFields(responses)]
                as JSONFields,
        ]
        return document.json
    }

    private static func operation(_ route: Route) -> JSONFields {
        var parameters = (route.parameters ?? []).map { parameter -> JSONFields in
            [
                "name": parameter.name, "in": "query", "description": parameter.help, "required": parameter.isRequired,
                "schema": (parameter.isRepeatable ? .list(parameter.schema) : parameter.schema).json,
            ]
        }
        if route.path.hasSuffix("{name}") {
            parameters.append(["name": "name", "in": "path", "required": true, "schema": Schema.text.json])
        }
        let body = content(route.body).map { ["required": true, "content": $0] as JSONFields }
        // In OpenAPI, an empty security requirement (`[:]`) makes the token optional. A node without a token file needs
        // no token.
        let security = route.role.map { [["token": [$0.rawValue]], [:]] as [JSONFields] }
        return [
            "operationId": name(of: route), "summary": route.summary, "parameters": parameters, "requestBody": body,
            "responses": responses(route),
            "security": security,
        ]
    }

    /// The name of an operation in generated clients, such as `postDlqRetry`.
    private static func name(of route: Route) -> String {
        let words = route.path == "/" ? ["page"] : route.path.split { !$0.isLetter }
        return route.method.lowercased() + words.map { $0.prefix(1).uppercased() + $0.dropFirst() }.joined()
    }

    private static func responses(_ route: Route) -> JSONFields {
        var all = errors.keys.reduce(into: [:]) {
            $0[$1] = JSON.object([("$ref", "#/components/responses/\($1)".json)])
        }
        all[content(route.response) == nil ? 204 : 200] = response("The request has succeeded.", route.response)
        if Route.probes.contains(where: { $0.path == route.path }) {
            all[503] = response("The check has failed.", route.response)
        }
        return JSONFields(all.sorted { $0.key < $1.key }.map { ("\($0.key)", $0.value) })
    }

    private static func response(_ description: String, _ body: Route.Content) -> JSON {
        (["description": description, "content": content(body)] as JSONFields).json
    }

    private static func content(_ body: Route.Content) -> JSONFields? {
        switch body {
        case .empty: nil
        case .json(let schema): ["application/json": ["schema": schema.json] as JSONFields]
        case .list(let schema):
            // OpenAPI 3.1 cannot describe a sequence of objects. Version 3.2 has `itemSchema` for that.
            JSONFields([
                (APIResponse.arrayType.description, JSON.object([("schema", Schema.list(schema).json)])),
                (APIResponse.linesType.description, JSON.object([("x-itemSchema", schema.json)])),
            ])
        case .other(let type):
            // A generated client discards a body that has no schema.
            JSONFields([(type, JSON.object([("schema", (type.hasPrefix("text/") ? Schema.text : .binary).json)]))])
        }
    }
}
