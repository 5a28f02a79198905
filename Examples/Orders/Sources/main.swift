// orders REGION DIRECTORY REGION=URL...: one region of a service. The first region leads first; the last has the store.
import Foundation
import GRDB
import HTTPTypes
import Holdfast
import HoldfastHTTP
import Hummingbird

let arguments = CommandLine.arguments
let pairs = try arguments.dropFirst(3).map { (try RegionID(String($0.prefix { $0 != "=" })), $0.drop { $0 != "=" }) }
let regions = pairs.map(\.0)
let urls = Dictionary(pairs) { $1 }.compactMapValues { URL(string: String($0.dropFirst())) }
guard let home = regions.last, let region = try? RegionID(arguments[1]), let homeURL = urls[home],
    let host = urls[region]?.host(), let port = urls[region]?.port,
    let token = ProcessInfo.processInfo.environment["REGION_TOKEN"]
else {
    print("usage: orders REGION DIRECTORY REGION=URL...   with the URL of every region, such as us=http://10.0.0.1:80")
    print("The variable REGION_TOKEN must have a secret that all regions share.")
    exit(64)
}
let credentials = ["Authorization": "Bearer \(token)"]

// A DatabaseQueue syncs each commit. A DatabasePool does not, unless you set PRAGMA synchronous = FULL.
var options = Configuration()
options.busyMode = .timeout(10)  // Another process, such as a backup, may read the file.
let database = try DatabaseQueue(path: arguments[2] + "/orders.sqlite", configuration: options)
try await database.write { db in
    for statement in OutboxTable.schema + AppliedTable.schema + [Order.schema] { try db.execute(sql: statement) }
}
let outbox: RegionService.Query = { [database] sql in try await database.write { try String.fetchAll($0, sql: sql) } }

// Orders are only inserted, each with its own ID, so those of a former primary may arrive late.
let service: RegionService
if region == home {
    var configuration = FailoverConfiguration(local: home, firstPrimary: regions[0], regions: regions)
    (configuration.leaseMilliseconds, configuration.suspectAfterMilliseconds) = (2000, 3000)
    configuration.automaticFailover = true
    let controller = try await RegionFailoverController.openOrCreate(
        at: arguments[2] + "/store",
        applying: configuration
    )
    let sinks = urls.mapValues { HTTPSink(url: $0.appending(path: "writes"), headers: credentials) }
    service = RegionService(controller, sinks: sinks, outbox: outbox, writesCommute: true)
} else {
    let link = HTTPLink(urls: [homeURL.appending(path: "link")], headers: credentials)
    service = RegionService(region, regions: regions, controller: link, outbox: outbox, writesCommute: true)
}

let router = Router()

// Takes an order. The client chooses its ID, and repeats the request, in any region, until it gets 200 or 201.
router.put("orders/:id") { [service, database, urls, region] request, context -> Response in
    let (id, order) = (try context.parameters.require("id"), try await request.decode(as: Order.self, context: context))
    let json = try JSONEncoder().encode(order)
    do {
        let isNew = try await service.write { _ in
            try await database.write { db in
                try OutboxTable.save(request: id, key: id, value: json, query: { try String.fetchAll(db, sql: $0) }) {
                    try order.insert(db)
                }
            }
        }
        return Response(status: isNew ? .created : .ok)
    } catch let error as HoldfastError {
        guard error.code == .notLeader else { throw HTTPError(.badRequest, message: error.message) }
        guard let leader = error.region, leader != region, let url = urls[leader] else {
            throw HTTPError(.serviceUnavailable, message: error.message)
        }
        return .redirect(to: url.absoluteString + request.uri.path, type: .temporary)
    }
}

router.get("orders") { [database] _, _ in try await database.read { try Order.fetchAll($0) } }

// The two routes between the regions.
router.post("writes") { [service, database, token] request, _ -> Response in
    let caller = Caller(authorization: request.headers[.authorization], expecting: token)
    let body = try await request.body.collect(upTo: 32 << 20).readableBytesView
    let headers = request.headers.map { ($0.name.rawName, $0.value) }
    let result = try await service.receiveOnce(headers: headers, body: body, from: caller) { batch in
        try await database.write { db in
            try batch.apply(query: { try String.fetchAll(db, sql: $0) }) { new in
                for write in new { try JSONDecoder().decode(Order.self, from: Data(write.value)).insert(db) }
            }
        }
    }
    var response = Response(
        status: .init(code: result.status),
        body: .init(byteBuffer: ByteBuffer(string: result.body))
    )
    for (name, value) in result.headers { if let name = HTTPField.Name(name) { response.headers[name] = value } }
    return response
}
router.post("link") { [service, token] request, _ -> Response in
    let caller = Caller(authorization: request.headers[.authorization], expecting: token)
    let result = await service.respond(
        to: try await request.body.collect(upTo: 32 << 20).readableBytesView,
        from: caller
    )
    return Response(status: .init(code: result.status), body: .init(byteBuffer: ByteBuffer(bytes: result.body)))
}

// After SIGTERM the server ends first, and then the service.
var application = Application(router: router, configuration: .init(address: .hostname(host, port: port)))
application.addServices(service)
try await application.runService()
