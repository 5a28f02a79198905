import Foundation
import Holdfast
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayStore
import Synchronization
import TestSupport

/// Running replicas of one log in this process, each with a directory of its own.
final class Replicas {
    static let regions: [RegionID] = ["us", "eu", "ap"]
    /// The time until a suspicion is so long that no region is suspected on a slow machine.
    static let configuration = FailoverConfiguration(local: "us", regions: regions, suspectAfterMilliseconds: 3_600_000)

    let log: MemoryLog
    let directory: TemporaryDirectory
    var names: [String] = []
    var replicas: [Replica] = []
    private var runs: [Task<HoldfastError?, Never>] = []
    let transport: CountingTransport
    private let whileLeading: (@Sendable (Replica) async throws -> Void)?

    init(
        _ log: MemoryLog,
        count: Int = 3,
        whileLeading: (@Sendable (Replica) async throws -> Void)? = nil
    ) async throws {
        self.log = log
        self.whileLeading = whileLeading
        directory = try TemporaryDirectory()
        transport = CountingTransport(path: directory.appending("snapshots"))
        for number in 0..<count { try await start("r\(number)") }
    }

    /// Starts a replica, or starts a stopped one again.
    @discardableResult
    func start(
        _ name: String,
        time: any TimeSource = SystemTime(),
        _ change: (inout ReplicaOptions) -> Void = { _ in }
    ) async throws -> Replica {
        let machine = try await FailoverStateMachine.open(
            at: directory.appending(name),
            cluster: try await log.identity().cluster,
            options: .small
        )
        var options = ReplicaOptions(name: name)
        options.maintenanceMilliseconds = 20
        // Long computations of other suites can keep every thread of the process busy for half a minute.
        options.proposalMilliseconds = 600_000
        options.logger = .silent
        change(&options)
        let replica = Replica(
            machine,
            log,
            transport: transport,
            options: options,
            whileLeading: whileLeading,
            time: time
        )
        let run = Task { () -> HoldfastError? in
            do {
                try await replica.run()
                return nil
            } catch {
                return error as? HoldfastError
            }
        }
        names.append(name)
        replicas.append(replica)
        runs.append(run)
        return replica
    }

    /// Stops a replica, closes its store, and returns the error that had stopped it before.
    @discardableResult
    func stop(_ name: String) async -> HoldfastError? {
        guard let place = names.firstIndex(of: name) else { return nil }
        let (replica, run) = (replicas[place], runs[place])
        names.remove(at: place)
        replicas.remove(at: place)
        runs.remove(at: place)
        run.cancel()
        let error = await run.value
        await replica.stateMachine.close()
        return error
    }

    /// Waits until a replica has ended by itself, and returns its error.
    func failure(of name: String) async -> HoldfastError? {
        guard let place = names.firstIndex(of: name) else { return nil }
        return await runs[place].value
    }

    func stopAll() async { for name in names { await stop(name) } }

    /// Whether all replicas have stored the same digest at an entry that is proposed for this; the log continues
    /// meanwhile.
    var haveOneState: Bool {
        get async throws {
            let index = try await ReplicatedController(replicas[0]).checkDigest()
            var digests: Set<String?> = []
            for replica in replicas {
                try await replica.wait(for: .index(index))
                digests.insert(try await replica.stateMachine.storedDigests()[index])
            }
            return digests.count == 1 && !digests.contains(nil)
        }
    }

    static func write(_ sequence: UInt64, _ bytes: Int = 20) -> OutstandingWrite {
        OutstandingWrite(
            origin: "us",
            incarnation: 1,
            sequence: sequence,
            key: "key \(sequence % 7)",
            value: String(repeating: "v", count: bytes)
        )
    }
}

/// A directory for snapshots that counts how many were fetched.
final class CountingTransport: SnapshotTransport {
    private let directory: DirectoryTransport
    private let count = Atomic(0)

    init(path: String) { directory = DirectoryTransport(path: path) }

    /// The number of snapshots that were fetched.
    var fetched: Int { count.load(ordering: .relaxed) }

    func removeAll() throws { try FileManager.default.removeItem(atPath: directory.path) }

    func offer(_ path: String, _ manifest: SnapshotManifest) async throws(HoldfastError) -> SnapshotManifest {
        try await directory.offer(path, manifest)
    }

    func fetch(_ manifest: SnapshotManifest, to path: String) async throws(HoldfastError) {
        try await directory.fetch(manifest, to: path)
        count.add(1, ordering: .relaxed)
    }
}
