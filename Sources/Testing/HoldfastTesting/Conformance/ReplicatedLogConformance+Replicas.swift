internal import Holdfast
internal import RaftApply
internal import ReplayStore

extension ReplicatedLogConformance {
    // MARK: Replicas that run on the log

    var replicas: [ConformanceCase] {
        [
            memberCase(.restarts, "a restarted replica keeps its state, and accepts calls") { member in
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
            },
            memberCase(.snapshots, "an empty replica installs the newest snapshot, and one with a newer state does not")
            {
                member in
                try await ConformanceWrites.append(1...5, to: member.controller)
                try await member.publishSnapshot()
                try await ConformanceWrites.append(6...10, to: member.controller)
                try await member.restart()
                try await ConformanceWrites.check(member.controller, has: 1...10, "the replica")
                let log = member.log
                try await log.trim(through: try await log.newestSnapshot()?.index ?? 0)
                try await member.restart(empty: true)
                try await ConformanceWrites.check(member.controller, has: 1...10, "the empty replica")
            },
            memberCase(.outages, "calls complete across a leader change, and each is executed once") { member in
                let controller = member.controller
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await ConformanceWrites.append(1...60, to: controller) }
                    for _ in 0..<3 { try await member.cluster.changeLeader() }
                    try await group.waitForAll()
                }
                try await ConformanceWrites.check(controller, has: 1...60, "the replica")
            },
        ]
    }

    /// Creates a test case whose `body` gets one running replica, on which the regions are already configured.
    private func memberCase(
        _ rule: ConformanceRule,
        _ name: String,
        _ body: @escaping @Sendable (inout LogMember) async throws -> Void
    ) -> ConformanceCase {
        clusterCase(rule, name) { cluster in
            var member = try await LogMember(cluster, try TemporaryDirectory(), secondsMax)
            do {
                try await ConformanceWrites.configure(member.controller)
                try await body(&member)
            } catch {
                await member.stop()
                throw error
            }
            await member.stop()
        }
    }
}

/// A running replica for a test case, with its own connection to the replicated log.
private struct LogMember {
    let cluster: ReplicatedLogConformance.Cluster
    let log: any ReplicatedLog
    let controller: ReplicatedController
    private let directory: TemporaryDirectory
    private let secondsMax: Int
    /// The name of the replica's own directory in `directory`.
    private let number: Int
    private let transport: DirectoryTransport
    private let running: Task<Void, Never>

    init(
        _ cluster: ReplicatedLogConformance.Cluster,
        _ directory: TemporaryDirectory,
        _ secondsMax: Int,
        number: Int = 0
    ) async throws {
        (self.cluster, self.directory, self.secondsMax, self.number) = (cluster, directory, secondsMax, number)
        transport = DirectoryTransport(path: directory.appending("snapshots"))
        log = try await cluster.connect()
        let identity = try await log.identity()
        let machine = try await ConformanceWrites.open(directory.appending("\(number)"), cluster: identity.cluster)
        let options = ConformanceWrites.options("r", secondsMax: secondsMax)
        let replica = Replica(machine, log, transport: transport, options: options)
        controller = ReplicatedController(replica)
        // The error of `run()` can be ignored here: it is also in `machine.failure`, and every controller call throws
        // it.
        running = Task { try? await replica.run() }
    }

    /// Stops the replica, and starts it again over a new connection, in a new, empty directory if `empty` is true.
    mutating func restart(empty: Bool = false) async throws {
        await stop()
        self = try await Self(cluster, directory, secondsMax, number: empty ? number + 1 : number)
    }

    func stop() async {
        running.cancel()
        await running.value
        await controller.replica.stateMachine.close()
        await log.close()
    }

    func publishSnapshot() async throws { try await controller.replica.publishSnapshot(through: transport) }
}
