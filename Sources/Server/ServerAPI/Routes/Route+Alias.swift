internal import HoldfastCore
internal import HoldfastServerCore
internal import HoldfastTextFormats
private import Logging

extension Route {
    /// A route that converts its query and its body into the arguments of a ``ControlOperation``.
    ///
    /// - Parameters:
    ///   - name: The name of the operation.
    ///   - path: The path, if it is not the operation's name.
    ///   - body: The schema of the arguments that are in the body.
    ///   - result: The schema of the response, which selects its fields from the operation's result.
    ///   - handler: Runs the operation with the closure that it gets, if the route has more to do.
    /// - Returns: A route for POST with the role, the summary and the parameters of the operation.
    static func alias(
        of name: String,
        at path: String? = nil,
        body: Schema? = nil,
        returns result: Schema = .events,
        handler: @escaping @Sendable (NodeAPI, APIRequest, () async throws -> JSONFields) async throws -> JSONFields = {
            try await $2()
        }
    ) -> Route {
        guard let operation = ControlOperation.all[name], let role = operation.role, let summary = operation.summary
        else { preconditionFailure("the operation '\(name)' has no route") }
        return .post(
            path ?? "/\(name)",
            role: role,
            summary: summary,
            parameters: operation.arguments.compactMap(Parameter.init),
            body: body.map(Content.json) ?? .empty,
            returns: .json(result),
            operation: name
        ) { api, request in
            var arguments = try request.query.fields(for: operation.arguments)
            if let body { arguments = arguments + (try JSONFields(try JSON(parsing: request.body), known: body.names)) }
            if operation.arguments.contains(where: { $0.name == "progress" }) {
                arguments = arguments + ["progress": true]
            }
            let fields = try await handler(api, request) { try await api.execute(name, arguments, for: request) }
            let machine = api.backend.target?.machine
            return .json(result.select(fields + ["epoch": machine?.epoch, "actingPrimary": machine?.actingPrimary]))
        }
    }

    /// Adds `POST /NAME`, which responds with events, for each operation that has a summary but none of these routes.
    static func addingAliases(to routes: [Route]) -> [Route] {
        let names = ControlOperation.all.filter { $0.value.summary != nil }.keys.sorted()
        return routes + names.filter { name in !routes.contains { $0.operation == name } }.map { alias(of: $0) }
    }
}

extension NodeAPI {
    fileprivate func execute(_ name: String, _ arguments: JSONFields, for request: APIRequest) async throws
        -> JSONFields
    {
        let (target, logger) = (try backend.requireTarget(), backend.logger)
        return try await ControlSession(by: request.caller) { target }.execute(ControlMessage(name, arguments)) {
            logger.notice("Waiting to change the primary: \((try? $0.members.required("text", String.self)) ?? "")")
        }.members
    }
}

extension Query {
    fileprivate func fields(for arguments: [ControlOperation.Argument]) throws -> JSONFields {
        var fields: [(String, JSON)] = []
        for argument in arguments {
            guard let (kind, help, isRequired) = argument.parameter else { continue }
            let name = argument.name
            guard let text = self[name] else {
                guard isRequired else { continue }
                throw BadRequest(kind == .region ? "Give '\(name)'." : "Give '\(name)', \(help.lowercased())")
            }
            switch kind {
            case .region: fields.append((name, try region(name).json))
            case .count: fields.append((name, try number(name).json))
            case .flag: fields.append((name, try flag(name).json))
            case .text: fields.append((name, text.json))
            }
        }
        return JSONFields(fields)
    }
}

extension Parameter {
    /// The parameter for an operation's argument; nil if only a message has that argument.
    init?(_ argument: ControlOperation.Argument) {
        guard let (kind, help, isRequired) = argument.parameter else { return nil }
        let schema: Schema =
            switch kind {
            case .region: .region
            case .count: .count
            case .flag: .flag
            case .text: .text
            }
        self = isRequired ? Self(argument.name, schema, help).required : Self(argument.name, schema, help)
    }
}
