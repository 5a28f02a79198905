import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import TestSupport

/// Two plugs on an engine that commits each entry at once, from index 1 on, and that can restore a snapshot on both.
///
/// The first plug is the leader.
final class RollbackCluster: Sendable {
    let directory: TemporaryDirectory
    let plugs: [RaftPlug]
    /// The controller of the first plug, which keeps its session across calls.
    let controller: ReplicatedController
    let logged = LogLines()
    private let lastIndex = Lock<UInt64>(0)

    /// Starts the members from `snapshot`; without one, it `configures` a new deployment.
    init(
        from snapshot: String? = nil,
        configures: Bool = true,
        time: any TimeSource = SystemTime(),
        whileLeading: (@Sendable (Replica) async throws -> Void)? = nil
    ) async throws {
        directory = try TemporaryDirectory()
        var plugs: [RaftPlug] = []
        var options = StoreOptions.small
        options.logger = logged.logger
        for name in ["m0", "m1"] {
            let path = directory.appending(name)
            let plug = try await Plugs.open(path, name, storeOptions: options, time: time, whileLeading: whileLeading) {
                $0.logger = options.logger
            }
            plugs.append(plug)
        }
        self.plugs = plugs
        controller = ReplicatedController(plugs[0])
        if let snapshot { try restore(snapshot) }
        for (member, plug) in plugs.enumerated() { plug.connect(isLeading: { member == 0 }, propose: deliver) }
        guard snapshot == nil, configures else { return }
        try await controller.configure(Replicas.configuration)
        // Each member opens a session in the background, after which the sequence numbers jump, so wait for that.
        try await until { !plugs.contains(where: \.replica.needsFirstSession) }
    }

    private func deliver(_ entry: [UInt8]) {
        lastIndex.withLock { index in
            index += 1
            for plug in plugs { plug.apply(entry, at: index) }
        }
    }

    /// Commits an entry of the application, which queues writes on both members.
    func commit(_ writes: [NewWrite], to regions: [RegionID] = ["eu"], time: Timestamp? = nil) throws {
        let time = time ?? Timestamp(milliseconds: SystemTime().wallMilliseconds)
        try withNextIndex { index in
            for plug in plugs { try plug.apply(appending: writes, to: regions, at: index, time: time) }
        }
    }

    /// Lets `deliver` pass the next entry of the log to the members.
    func withNextIndex(_ deliver: (UInt64) throws -> Void) throws {
        try lastIndex.withLock { index in
            index += 1
            try deliver(index)
        }
    }

    func newPath() -> String { directory.appending("snapshot-\(UInt64.random(in: 0...(.max)))") }

    func backUp() throws -> String {
        let path = newPath()
        try plugs[0].snapshot(to: path)
        return path
    }

    func copy(_ backup: String, epochSeen: UInt64 = 1) throws -> String {
        let path = newPath()
        try RaftPlug.copyForRollback(backup, to: path, epochSeen: epochSeen)
        return path
    }

    /// Runs `body` while the engine commits nothing.
    func betweenEntries(_ body: () throws -> Void) throws { try lastIndex.withLock { _ in try body() } }

    func restore(_ path: String) throws { try betweenEntries { for plug in plugs { try plug.restore(from: path) } } }

    func append(_ numbers: ClosedRange<UInt64>) async throws {
        try await controller.append(numbers.map { Replicas.write($0) }, to: "eu")
    }

    /// The queue of "eu" on the follower.
    var entries: [QueueEntry] {
        get async throws { Array(try await ReplicatedController(plugs[1]).head(of: "eu", .linearizable)) }
    }

    /// Stops the members, and returns whether their states were equal.
    func end() async throws -> Bool {
        let index = try await controller.checkDigest()
        var digests: Set<String?> = []
        for plug in plugs {
            try await plug.replica.wait(for: .index(index))
            digests.insert(try await plug.replica.stateMachine.storedDigests()[index])
        }
        for plug in plugs { await plug.close() }
        return digests.count == 1 && !digests.contains(nil)
    }
}
