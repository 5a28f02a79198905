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
let query: RegionService.Query = { [writer] in try await writer.run($0) }
let apply: ReplicatedDatabase.Change = { [writer] in try await Change(json: $0.value).apply(on: writer) }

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
    let sinks = settings.urls.mapValues { HTTPSink(url: $0.appending(path: "writes")) }
    replicated = ReplicatedDatabase(controller, sinks: sinks, connection: query, change: apply)
} else {
    let link = HTTPLink(urls: settings.links)
    replicated = ReplicatedDatabase(settings.region, controller: link, connection: query, change: apply)
}

@Sendable func response(_ status: HTTPStatusCode, _ body: some Sequence<UInt8> = []) -> HTTPResponse {
    HTTPResponse(statusCode: status, headers: [.contentType: "text/plain; charset=utf-8"], body: Data(body))
}

let routes = ClosureHTTPHandler { [replicated, reader] request in
    let (path, body) = (request.path.split(separator: "/").map(String.init), try await request.bodyData)
    do {
        switch (request.method, path.first, path.count) {
        // POST /changes/REQUEST. The client chooses the ID, and repeats the request in any region after a 503.
        case (.POST, "changes", 2):
            let isRepeated = (try? await reader.hasRequest(path[1])) == true
            do {
                let index = try await replicated.submit(request: path[1], key: try Change(json: body).id, value: body)
                return response(isRepeated ? .ok : .created, "\(index)".utf8)
            } catch let refusal where !(refusal is HoldfastError) {
                return response(.conflict, "\(refusal)".utf8)
            }
        // GET /profiles/ID. To read its own write, a client adds ?after=INDEX, or /REQUEST if it has only the ID.
        case (.GET, "profiles", 2...3):
            if let index = request.query["after"].flatMap({ UInt64($0) }) { try await replicated.wait(for: index) }
            if path.count == 3, try await !reader.hasRequest(path[2], within: 2000) {
                return response(.serviceUnavailable)
            }
            return try await reader.name(ofProfile: path[1]).map { response(.ok, $0.utf8) } ?? response(.notFound)
        // The two routes between the regions. In production, let only your own regions reach them.
        case (.POST, "writes", 1): return response(.ok, try await replicated.receive(body))
        case (.POST, "link", 1): return response(.ok, await replicated.answer(body))
        default: return response(path.isEmpty ? .ok : .notFound)
        }
    } catch let error as HoldfastError where path.first != "writes" {
        let isInvalid = error.code == .tooLarge || error.code == .invalidConfiguration
        return response(isInvalid ? .badRequest : .serviceUnavailable, error.message.utf8)
    } catch {
        return response(.internalServerError, "\(error)".utf8)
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
