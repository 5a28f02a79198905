internal import Holdfast
internal import RaftApply
internal import ReplayStore

extension ReplicatedLogConformance {
    // MARK: Replicas that run on the log

    var replicas: [ConformanceCase] {
        [
            clusterCase(.restarts, "a replica that starts again has its state, and takes calls") { cluster in
                try await withMember(of: cluster) { member in
                    try await ConformanceWrites.configure(member.controller)
                    try await ConformanceWrites.append(1...5, to: member.controller)
                    for round in 1...3 {
                        try await member.restart()
                        try await ConformanceWrites.append((5 * round + 1)...(5 * round + 5), to: member.controller)
                        try await ConformanceWrites.check(
                            member.controller,
                            has: 1...(5 * round + 5),
                            "the replica, after \(round) restarts,"
                        )
                    }
                }
            },
            clusterCase(.snapshots, "an empty replica takes the newest snapshot, and one with a newer state takes none")
            {
                cluster in
                try await withMember(of: cluster) { member in
                    try await ConformanceWrites.configure(member.controller)
                    try await ConformanceWrites.append(1...5, to: member.controller)
                    try await member.publishSnapshot()
                    try await ConformanceWrites.append(6...10, to: member.controller)
                    try await member.restart()
                    try await ConformanceWrites.check(member.controller, has: 1...10, "the replica")
                    let log = member.log
                    try await log.trim(through: try await log.newestSnapshot()?.index ?? 0)
                    try await member.restart(empty: true)
                    try await ConformanceWrites.check(member.controller, has: 1...10, "the empty replica")
                }
            },
            clusterCase(.outages, "calls end while the engine's leader changes, and each is executed once") { cluster in
                try await withMember(of: cluster) { member in
                    let controller = member.controller
                    try await ConformanceWrites.configure(controller)
                    try await withThrowingTaskGroup(of: Void.self) { group in
                        group.addTask { try await ConformanceWrites.append(1...60, to: controller) }
                        for _ in 0..<3 { try await cluster.changeLeader() }
                        try await group.waitForAll()
                    }
                    try await ConformanceWrites.check(controller, has: 1...60, "the replica")
                }
            },
        ]
    }

    private func withMember(of cluster: Cluster, _ body: (inout LogMember) async throws -> Void) async throws {
        let directory = try TemporaryDirectory()
        var member = try await LogMember(cluster, directory, secondsMax)
        do {
            try await body(&member)
        } catch {
            await member.stop()
            throw error
        }
        await member.stop()
    }
}

/// One replica on a connection of its own.
private struct LogMember {
    private let cluster: ReplicatedLogConformance.Cluster
    private let directory: TemporaryDirectory
    private let secondsMax: Int
    private var number = 0
    private(set) var log: any ReplicatedLog
    private(set) var controller: ReplicatedController
    private var running: Task<Void, Never>

    init(
        _ cluster: ReplicatedLogConformance.Cluster,
        _ directory: TemporaryDirectory,
        _ secondsMax: Int
    ) async throws {
        (self.cluster, self.directory, self.secondsMax) = (cluster, directory, secondsMax)
        (log, controller, running) = try await Self.start(cluster, directory, number, secondsMax)
    }

    private static func start(
        _ cluster: ReplicatedLogConformance.Cluster,
        _ directory: TemporaryDirectory,
        _ number: Int,
        _ secondsMax: Int
    ) async throws -> (any ReplicatedLog, ReplicatedController, Task<Void, Never>) {
        let log = try await cluster.connect()
        let identity = try await log.identity()
        let machine = try await ConformanceWrites.open(directory.appending("\(number)"), cluster: identity.cluster)
        let replica = Replica(
            machine,
            log,
            transport: DirectoryTransport(path: directory.appending("snapshots")),
            options: ConformanceWrites.options("r", secondsMax: secondsMax)
        )
        // The error is also in `machine.failure`, and every call throws it.
        return (log, ReplicatedController(replica), Task { try? await replica.run() })
    }

    /// Stops the replica, and starts it again over a new connection; `empty`: with a new directory.
    mutating func restart(empty: Bool = false) async throws {
        await stop()
        if empty { number += 1 }
        (log, controller, running) = try await Self.start(cluster, directory, number, secondsMax)
    }

    func stop() async {
        running.cancel()
        await running.value
        await controller.replica.stateMachine.close()
        await log.close()
    }

    func publishSnapshot() async throws {
        try await controller.replica.publishSnapshot(
            through: DirectoryTransport(path: directory.appending("snapshots"))
        )
    }
}
