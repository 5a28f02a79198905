import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import HoldfastTextFormats

/// A service in three regions that are 100 ms apart; `rounds.py` runs it.
///
/// It relies on `LeadKeeper` alone to decide who may write. Its processes are `leases DIRECTORY controller` and
/// `leases DIRECTORY REGION WRITES_PER_SECOND`. `leases DIRECTORY cost` measures `LeadKeeper.write`.
///
/// A region's database is a file with a line for each write: origin, sequence, epoch, and when the write began and
/// ended.
enum LeaseTask {
    static let regions: [RegionID] = ["us", "eu", "ap"]

    static func run(_ arguments: [String]) async throws {
        guard arguments.count >= 2 else { return usage() }
        if arguments[1] == "cost" { return try await measure(arguments[0]) }
        guard arguments.count == 3, let rate = Int(arguments[2]) else { return try await control(arguments[0]) }
        try await Writer(arguments[0], try RegionID(arguments[1])).run(perSecond: rate)
    }

    private static func measure(_ directory: String) async throws {
        var configuration = FailoverConfiguration(local: "us", regions: regions)
        configuration.leaseMilliseconds = 60_000
        let controller = try await RegionFailoverController.create(
            at: directory + "/store",
            configuration: configuration
        )
        let (lead, count) = (LeadKeeper(controller, region: "us"), 1_000_000)
        async let _: Void = lead.run()
        try await lead.write(waitMilliseconds: 60_000) { _ in }
        let time = try await ContinuousClock().measure { for _ in 0..<count { try await lead.write { _ in } } }
        print("a write takes \(Int(time / .nanoseconds(count))) ns")
    }

    static func travel() async throws { try await Task.sleep(for: .milliseconds(100)) }

    /// The last lines of a database, as words.
    static func tail(_ path: String) -> [[Substring]] {
        guard let file = try? File(path, 0), let size = try? file.size() else { return [] }
        let start = max(0, size - (4 << 20))
        let text = String(decoding: (try? file.read(atMost: 4 << 20, at: start)) ?? [], as: UTF8.self)
        return text.utf8.split(separator: 10).dropFirst(start > 0 ? 1 : 0).map { Substring($0).split(separator: " ") }
            .filter { $0.count == 5 }
    }

    /// Runs the controller in a fourth place, and delivers each write once.
    private static func control(_ directory: String) async throws {
        var configuration = FailoverConfiguration(local: "witness", firstPrimary: "us", regions: regions + ["witness"])
        (configuration.tiers, configuration.suspectAfterMilliseconds) = ([regions], 2000)
        (configuration.leaseMilliseconds, configuration.automaticFailover) = (1000, true)
        let controller = try await RegionFailoverController.openOrCreate(
            at: directory + "/store",
            configuration: configuration
        )
        var sinks: [RegionID: ReplaySink] = [:]
        for region in regions {
            let path = "\(directory)/\(region).db"
            let (file, known) = (try File(appendingTo: path), Lock(Set(tail(path).map { "\($0[0]) \($0[1])" })))
            sinks[region] = { batch in
                try await travel()
                // A batch comes again only after a restart.
                let new = batch.entries.filter { entry in
                    !known.withLock { $0.contains("\(entry.write.origin) \(entry.write.sequence)") }
                }
                try file.write(new.flatMap(\.write.value))
                try await travel()
            }
            try await controller.setReplaySettings(ReplaySettings(batchEntriesMax: 4096), for: region)
        }
        let replay = ReplayService(controller, sinks: sinks)
        async let sending: Void = replay.run()
        try await controller.run()
        try await sending
    }
}

/// The service of one region: writes while it leads, and moves its writes to the queues.
private final class Writer: Sendable {
    private let directory: String
    private let region: RegionID
    private let database: File
    /// The writes that are committed, and not known to be in the queues.
    private let outbox: Lock<[OutstandingWrite]>

    init(_ directory: String, _ region: RegionID) throws {
        let path = "\(directory)/\(region).db"
        (self.directory, self.region, database) = (directory, region, try File(appendingTo: path))
        let own = LeaseTask.tail(path).filter { $0[0] == region.rawValue }.suffix(30_000)
        outbox = Lock(own.map { Self.write(region, UInt64($0[1]) ?? 0, $0.joined(separator: " ") + "\n") })
    }

    private static func write(_ region: RegionID, _ sequence: UInt64, _ line: String) -> OutstandingWrite {
        OutstandingWrite(origin: region, incarnation: 1, sequence: sequence, key: "k", value: line)
    }

    private func ask(_ request: ControlMessage, _ client: Lock<ControlClient?>) async throws -> ControlMessage {
        try await LeaseTask.travel()
        let store = directory + "/store"
        let answer = try await withCheckedThrowingContinuation { waiting in
            DispatchQueue.global().async {
                waiting.resume(with: Result { try Self.ask(request, client, store) })
            }
        }
        try await LeaseTask.travel()
        return answer
    }

    private static func ask(_ request: ControlMessage, _ client: Lock<ControlClient?>, _ store: String) throws
        -> ControlMessage
    {
        let known = client.withLock { $0.take() }
        let connected =
            try known
            ?? ControlClient(in: store, within: 1000) { () throws(HoldfastError) in
                try StoreReader.open(store).withSnapshot { (view) throws(HoldfastError) in view.superblock.store }
            }
        guard let connected else { throw RegionUnavailable("the controller does not run") }
        let answer = try connected.execute(request, within: 1000)
        client.withLock { $0 = connected }
        return answer
    }

    func run(perSecond: Int) async throws {
        let client = Lock<ControlClient?>(nil)
        let lead = LeadKeeper(region: region, logger: .silent) { request in
            try await self.ask(ControlMessage("lease", request.jsonFields), client).read(Lease.init)
        } isDrained: {
            self.outbox.withLock { $0.isEmpty }
        }
        async let _: Void = lead.run()
        async let _: Void = relay()
        var (sequence, due) = (UInt64(System.wallMilliseconds) * 1000, ContinuousClock.now)
        while !FileSystem.exists(directory + "/end") {
            try? await lead.write { epoch in
                let begun = System.elapsedMilliseconds
                // A commit takes some time, in which the process can be stopped.
                try await Task.sleep(for: .milliseconds(2))
                let writes = (0..<perSecond / 100).map { _ in
                    sequence += 1
                    return Self.write(
                        region,
                        sequence,
                        "\(region) \(sequence) \(epoch) \(begun) \(System.elapsedMilliseconds)\n"
                    )
                }
                try database.write(writes.flatMap(\.value))
                outbox.withLock { $0 += writes }
            }
            due = max(due + .milliseconds(10), .now)
            try await Task.sleep(until: due)
        }
        // After a restart, the relay repeats old writes first. The queues stay empty then, although writes are missing.
        while !outbox.withLock({ $0.isEmpty }) { try await Task.sleep(for: .milliseconds(10)) }
    }

    private func relay() async throws {
        let (client, others) = (Lock<ControlClient?>(nil), LeaseTask.regions.filter { $0 != region })
        while true {
            let writes = outbox.withLock { Array($0.prefix(4096)) }
            if !writes.isEmpty,
                (try? await ask(ControlMessage("append", ["regions": others], .writes(writes)), client)) != nil
            {
                outbox.withLock { $0.removeFirst(writes.count) }
            } else {
                try await Task.sleep(for: .milliseconds(10))
            }
        }
    }
}
