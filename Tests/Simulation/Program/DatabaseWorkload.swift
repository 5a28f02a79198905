import Foundation
import Holdfast

/// Regions with write-ahead replication on SQLite, and clients that repeat each request until it is confirmed.
final class DatabaseWorkload: Workload, @unchecked Sendable {
    /// Each request inserts a row with the next number, so equal tables prove an equal order.
    fileprivate struct Confirmed {
        var request: String
        var number: Int
        var at: Int64
    }

    fileprivate private(set) var confirmed: [Confirmed] = []
    private var services: [Service] = []
    private var isWriting = true
    private var writers: [Task<Void, Never>] = []

    var regions: [any Region] { services }
    var lastWriteAt: Int64 { confirmed.last?.at ?? 0 }

    init(_ ids: [RegionID], _ cluster: Cluster) throws {
        services = try ids.map { try Service($0, Client("\($0)", of: cluster), self) }
    }

    func start() {
        for service in services {
            Task {
                do { try await service.database.run() } catch { report.fail("\(service.id) has stopped: \(error)") }
            }
        }
        writers = (0..<2).map { number in Task { await write(as: number) } }
    }

    private func write(as client: Int) async {
        var (count, place) = (0, 0)
        while await pause(200...3000), isWriting {
            count += 1
            let request = "\(client)-\(count)"
            while true {
                let database = services[place].database
                if let confirmation = try? await database.execute(request: request, key: "k", value: request.utf8) {
                    let number = Int(String(decoding: confirmation.result ?? [], as: UTF8.self)) ?? 0
                    confirmed.append(Confirmed(request: request, number: number, at: now))
                    break
                }
                place = (place + 1) % services.count
                await pause(50...200)
            }
        }
    }

    func stop() async {
        isWriting = false
        for writer in writers { await writer.value }
    }

    func checkEnd(stores paths: [String]) throws {
        let expected = confirmed.sorted { $0.number < $1.number }.map { "\($0.number) \($0.request)" }
        for service in services {
            let rows = try service.connection.run("SELECT number || ' ' || request FROM writes ORDER BY number")
            guard rows != expected else { continue }
            let difference = zip(rows + ["nothing"], expected + ["nothing"]).first { $0 != $1 }
            report.fail("Wrong rows: \(service.id) has \(difference?.0 ?? "") in place of \(difference?.1 ?? "").")
        }
    }
}

private final class Service: Region, @unchecked Sendable {
    private struct Link: ControllerLink {
        let client: Client

        func send(_ message: [UInt8]) async throws -> [UInt8] {
            let response = try await client.call { await $0.target.respond(toLinkMessage: message) }
            // A load balancer would learn from `/ready` that a member refuses requests.
            if (try? ControlMessage(decoding: response[...]))?.kind == "error" { client.moveOn() }
            return response
        }
    }

    let id: RegionID
    let client: Client
    var receiverFault: ReceiverFault?
    let connection: SQLite
    let database: ReplicatedDatabase
    private unowned let workload: DatabaseWorkload

    init(_ id: RegionID, _ client: Client, _ workload: DatabaseWorkload) throws {
        let connection = try SQLite()
        _ = try connection.run("CREATE TABLE writes (number INTEGER PRIMARY KEY, request TEXT)")
        let query: RegionService.Query = { try connection.run($0) }
        let backend = ReplicatedDatabase.Backend(connection: query) { write in
            let statement = "INSERT INTO writes (request) VALUES ('\(write.valueText)') RETURNING number"
            return Array(try connection.run(statement).joined().utf8)
        }
        self.id = id
        self.client = client
        self.connection = connection
        self.workload = workload
        database = ReplicatedDatabase(
            id,
            controller: Link(client: client),
            backend: backend,
            logger: report.logger(for: client.endpoint)
        )
    }

    var waitingSince: Int64? {
        let last = (try? connection.run("SELECT coalesce(max(number), 0) FROM writes").first).flatMap(Int.init) ?? 0
        return workload.confirmed.lazy.filter { $0.number > last }.first?.at
    }

    func receive(_ batch: ReplayBatch) { report.fail("\(id) has received writes outside the write-ahead log.") }
    func receive(logMessage: [UInt8]) async throws -> [UInt8] { try await database.receive(logMessage, from: .anybody) }
}
