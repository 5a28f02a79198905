// One region of a service whose databases stay equal through any failover. Settings.swift has the command line.
import FlyingFox
import FlyingSocks
import Foundation
import Holdfast
import HoldfastHTTP
import ProfileDatabase

func exit(_ code: Int32, saying message: String) -> Never {
    FileHandle.standardError.write(Data("\(message)\n".utf8))
    exit(code)
}

guard let settings = Settings(CommandLine.arguments, ProcessInfo.processInfo.environment) else {
    exit(64, saying: Settings.usage)
}

// Holdfast runs its transactions on the first connection, so reads need another one.
let (writer, reader) = (try Connection(settings.database), try Connection(settings.database))
for statement in Change.schema + ReplicatedDatabase.schema { try await writer.run(statement) }
var backend = ReplicatedDatabase.Backend(
    connection: { [writer] in try await writer.run($0) },
    apply: { [writer] in try await Change(json: $0.value).apply(on: writer).map { Array($0.utf8) } }
)
backend.isTransient = { ($0 as? DatabaseError)?.isTransient }
backend.hasDeferredViolations = writer.hasDeferredViolations
backend.executor = writer
backend.requestRetentionMilliseconds = 7 * 86_400_000
backend.comparesRows = settings.comparesRows

let replicated: ReplicatedDatabase
if settings.links.isEmpty {
    var configuration = FailoverConfiguration(
        local: settings.region,
        firstPrimary: settings.regions[0],
        regions: settings.regions
    )
    (configuration.leaseMilliseconds, configuration.suspectAfterMilliseconds) = (2000, 3000)
    configuration.automaticFailover = true
    let store = settings.directory + "/store"
    let controller: RegionFailoverController
    do {
        controller = try await .openOrCreate(at: store, applying: configuration)
    } catch {
        exit(1, saying: "\(error)")
    }
    let sinks = settings.urls.mapValues { HTTPSink(url: $0.appending(path: "writes"), headers: settings.credentials) }
    replicated = ReplicatedDatabase(controller, sinks: sinks, backend: backend)
} else {
    let link = HTTPLink(urls: settings.links, headers: settings.credentials)
    replicated = ReplicatedDatabase(settings.region, controller: link, backend: backend)
}

@Sendable func response(_ status: Int, _ body: some Sequence<UInt8> = []) -> HTTPResponse {
    HTTPResponse(
        statusCode: HTTPStatusCode(status, phrase: status < 400 ? "OK" : "Error"),
        headers: [.contentType: "text/plain; charset=utf-8"],
        body: Data(body)
    )
}

let routes = ClosureHTTPHandler { [replicated, reader, token = settings.token] request in
    let (path, body) = (request.path.split(separator: "/").map(String.init), try await request.bodyData)
    switch (request.method, path.first, path.count) {
    // POST /changes/REQUEST. The client chooses the ID, and repeats the request in any region after a 503.
    case (.POST, "changes", 2):
        do {
            let confirmed = try await replicated.execute(request: path[1], key: try Change(json: body).id, value: body)
            var success = response(confirmed.isRepeated ? 200 : 201, "\(confirmed.index)".utf8)
            success.headers[HTTPHeader("Balance")] = confirmed.result.map { String(decoding: $0, as: UTF8.self) }
            return success
        } catch {
            return response(error.submitStatus, "\(error)".utf8)
        }
    // GET /profiles/ID. To read its own write, a client adds ?after=INDEX, or /REQUEST if it has only the ID.
    case (.GET, "profiles", 2...3):
        do {
            if let index = request.query["after"].flatMap({ UInt64($0) }) { try await replicated.wait(for: index) }
            if path.count == 3, try await !reader.hasRequest(path[2], within: 2000) { return response(503) }
            return try await reader.name(ofProfile: path[1]).map { response(200, $0.utf8) } ?? response(404)
        } catch {
            return response(503, "\(error)".utf8)
        }
    // The two routes between the regions.
    case (.POST, "writes", 1), (.POST, "link", 1):
        let caller = Caller(authorization: request.headers[.authorization], expecting: token)
        let reply = await replicated.respond(to: body, from: caller)
        return response(reply.status, reply.body)
    default: return response(path.isEmpty ? 200 : 404)
    }
}
let server = HTTPServer(
    address: try sockaddr_in.inet(ip4: "127.0.0.1", port: settings.port),
    logger: .disabled,
    handler: routes
)

signal(SIGPIPE, SIG_IGN)
let running = Task { [replicated, server] in
    try await withThrowingTaskGroup { group in
        group.addTask { try await replicated.run() }
        group.addTask { try await server.run() }
        defer { group.cancelAll() }
        try await group.next()
    }
}
signal(SIGTERM, SIG_IGN)
let termination = DispatchSource.makeSignalSource(signal: SIGTERM)
termination.setEventHandler(handler: running.cancel)
termination.resume()
if case .failure(let error) = await running.result, !running.isCancelled { exit(1, saying: "\(error)") }
