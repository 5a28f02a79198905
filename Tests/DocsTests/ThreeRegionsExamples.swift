#if GRDB
import Foundation
import GRDB
import Holdfast
import HoldfastGRDB
import HoldfastHTTP
import HoldfastTesting

/// The examples of "A service in three regions", which are only compiled, because they need the reader's own parts.
let threeRegionsExamples = (1...4).map { number in
    Example(name: "threeRegions\(number)", file: "Documentation/Databases.md", source: "ThreeRegionsExamples.swift") {
        _ in
    }
}

func threeRegions1(_ directory: String) async throws {
    let region = try RegionID(name)
    var backend = ReplicatedDatabase.Backend(
        connection: { sql in try await connection.run(sql) },
        apply: { write in try await MyEdit(json: write.value).apply(on: connection) }
    )
    backend.requestRetentionMilliseconds = 7 * 86_400_000
    let headers = ["Authorization": "Bearer \(token)"]
    let replicated: ReplicatedDatabase
    if region == "ap" {
        var configuration = FailoverConfiguration(local: "ap", firstPrimary: "us", regions: ["us", "eu", "ap"])
        (configuration.leaseMilliseconds, configuration.suspectAfterMilliseconds) = (2000, 3000)
        configuration.automaticFailover = true
        let store = directory + "/store"
        let controller = try await RegionFailoverController.openOrCreate(at: store, applying: configuration)
        let urls: [RegionID: URL] = ["us": usWrites, "eu": euWrites, "ap": apWrites]
        let sinks = urls.mapValues { HTTPSink(url: $0, headers: headers) }
        replicated = ReplicatedDatabase(controller, sinks: sinks, backend: backend)
    } else {
        let link = HTTPLink(urls: [apLink], headers: headers)
        replicated = ReplicatedDatabase(region, controller: link, backend: backend)
    }
    try await replicated.run()
}

func threeRegions2(_ directory: String) async throws {
    let path = directory + "/data.sqlite"
    backend = try .grdb(path: path) { db, write in try MyEdit(json: write.value).apply(db) }

    // Reads use connections of their own, which cannot write.
    var reading = Configuration()
    reading.readonly = true
    let readers = try DatabasePool(path: path, configuration: reading)
    print(try await readers.read { db in try String.fetchAll(db, sql: "SELECT name FROM users") })
}

func threeRegions3(_ directory: String) async throws {
    for test in ConnectionConformance({ try makeBackend(scratchDatabase) }).cases { try await test.run() }
}

func threeRegions4(_ directory: String) async throws {
    backend.isTransient = { error in (error as? MyDriverError)?.isTransient }
}

// MARK: - What the guide leaves to the reader

private struct MyConnection { func run(_ sql: String) async throws -> [String] { [] } }
private struct MyDriverError: Error { let isTransient: Bool }

private struct MyEdit {
    init(json: [UInt8]) throws {}

    func apply(on connection: MyConnection) async throws -> [UInt8]? { nil }
    func apply(_ db: Database) throws -> [UInt8]? { nil }
}

private let (name, scratchDatabase, connection) = ("us", "scratch", MyConnection())
private let token = "secret"
private let usWrites = URL(fileURLWithPath: "/")
private let (euWrites, apWrites, apLink) = (usWrites, usWrites, usWrites)

private var backend: ReplicatedDatabase.Backend {
    get { ReplicatedDatabase.Backend(connection: { _ in [] }, apply: { _ in nil }) }
    set {}
}

private func makeBackend(_ database: String) throws -> ReplicatedDatabase.Backend { backend }
#else
let threeRegionsExamples: [Example] = []
#endif
