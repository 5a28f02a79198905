import Holdfast
import RaftApply

/// The members, their consensus engine, and the program that each member runs.
final class Cluster: @unchecked Sendable {
    enum Engine {
        case none
        case log(LogService)
        case raft(RaftEngine)
    }

    /// The `cluster` of all plugs.
    static let plugName = Array("plugs".utf8)

    let members: [Member]
    private(set) var engine: Engine
    /// How often the engine and its log have been replaced.
    private(set) var logNumber = 0
    /// For each rollback, the time from the start of its backup until the engine restored that.
    var rollbacks: [ClosedRange<Int64>] = []
    /// How often the cluster was restored into a new log, which undoes no write.
    var newLogs = 0
    /// How often the queues have got new positions.
    var history: Int { rollbacks.count + newLogs }
    let configuration: FailoverConfiguration
    /// The regions to which the leader delivers.
    var regions: [any Region] = []
    /// The targets of further regions, which are not part of a workload.
    var otherTargets: [RegionID: any ReplayTarget] = [:]
    var application: KeyValueStore?
    let excuses = Excuses()
    /// When the engine's last election ends; no reports are exchanged before that.
    private(set) var electionEnd: Int64 = 0
    let plan: Plan

    init(_ plan: Plan, _ configuration: FailoverConfiguration) throws {
        self.plan = plan
        self.configuration = configuration
        members = try (0..<plan.members).map(Member.init)
        engine =
            switch plan.setup {
            case .local: .none
            case .log: .log(LogService())
            default: .raft(RaftEngine(voters: plan.members, plan.setup, snapshotEveryEntries: plan.logEntries))
            }
    }

    var engineHost: Host? {
        switch engine {
        case .none: nil
        case .log(let service): service.endpoint.host
        case .raft(let raft): raft.endpoint.host
        }
    }

    /// The number of entries that the engine stores.
    var logEntries: Int {
        switch engine {
        case .none: 0
        case .log(let service): service.log.entries.count
        case .raft(let raft): raft.entries.count
        }
    }

    /// Whether a member receives the current reports of another one.
    func hearsAnother(_ member: Member) -> Bool {
        guard let engineHost else { return false }
        // A plug receives the reports as entries of the log, which it does not apply while it waits for space.
        if case .raft = engine, member.diskFaults.is_full { return false }
        let connected = members.filter { $0.controller != nil && $0.host.isConnected(to: engineHost) }
        let needed = if case .raft = engine { members.count / 2 + 1 } else { 2 }
        return connected.count >= needed && connected.contains { $0 === member } && !member.host.getsNoEntries
    }

    /// How far the log's time is ahead of the true time on any member.
    var lead: Int64 {
        let time = members.compactMap { $0.controller?.replica?.stateMachine.time.milliseconds }.max() ?? 0
        return max(0, time - SystemTime().wallMilliseconds)
    }

    func holdElection(milliseconds: Int64) {
        electionEnd = now + milliseconds
        switch engine {
        case .none: break
        case .log(let service): service.holdElection(milliseconds: milliseconds)
        case .raft(let raft): raft.holdElection(milliseconds: milliseconds)
        }
    }

    func wipe(_ member: Member) throws {
        try member.kill(losingDisk: true)
        if case .raft(let raft) = engine { raft.wipe(member.number) }
    }

    /// Kills all members, and gives them another engine for their next start.
    ///
    /// `volumes` has the copies of directories with which they continue, by their numbers; the others are wiped.
    func replaceEngine(with new: Engine, volumes: [Int: String] = [:]) throws {
        for member in members { try wipe(member) }
        for (number, path) in volumes { try members[number].restoreVolume(from: path) }
        engine = new
        logNumber += 1
    }

    /// Whether a rollback may have undone a call that ran during `period`.
    func mayHaveUndone(_ period: ClosedRange<Int64>) -> Bool { rollbacks.contains { $0.overlaps(period) } }

    // MARK: The members' program

    func start(_ member: Member) {
        member.start { [self] member, process in
            var options = StoreOptions(logger: report.logger(for: process.endpoint))
            options.listens = false
            // Like a node, the controller serves no region itself, so the primary must send its own heartbeats.
            options.isPartOfService = false
            // A kill copies every file, so a large reserve would only make it slow.
            options.acknowledgeReserveBytes = 1 << 20
            if case .none = engine { return try await runLocalController(member, process, options) }
            let identity = if case .log(let service) = engine { service.identity } else { Self.plugName }
            let machine = try await FailoverStateMachine.open(
                at: process.directory + "/state",
                cluster: identity,
                options: options
            )
            do { try await runReplica(machine, member, process) } catch {
                await machine.close()
                throw error
            }
            await machine.close()
        }
    }

    private func runLocalController(_ member: Member, _ process: Member.Process, _ options: StoreOptions) async throws {
        let controller = try await RegionFailoverController.openOrCreate(
            at: process.directory + "/state",
            configuration: configuration,
            options: options,
            time: member.clock
        )
        process.controller = .local(controller)
        let delivery = Task { try await deliver(.local(controller), from: process.endpoint) }
        let failure = await controller.tickUntilCancelled()
        delivery.cancel()
        _ = await delivery.result
        await controller.close()
        if let failure { throw failure }
    }

    private func runReplica(_ machine: FailoverStateMachine, _ member: Member, _ process: Member.Process) async throws {
        var options = ReplicaOptions(name: member.host.name)
        options.logger = report.logger(for: process.endpoint)
        options.logRetainedEntries = plan.logEntries / 4
        options.snapshotEveryBytes = 128 * plan.logEntries
        options.logRetainedBytes = 128 * plan.logEntries
        let work: @Sendable (Replica) async throws -> Void = { [self] replica in
            try await deliver(.replicated(ReplicatedController(replica)), from: process.endpoint)
        }
        switch engine {
        case .none: preconditionFailure("a replica needs an engine")
        case .log(let service):
            let replica = Replica(
                machine,
                service.connect(from: process.endpoint),
                transport: PeerSnapshots(process: process, members: members),
                options: options,
                whileLeading: work,
                time: member.clock
            )
            process.controller = .replicated(ReplicatedController(replica))
            try await replica.run()
        case .raft(let raft):
            let plug = RaftPlug(machine, options: options, whileLeading: work, time: member.clock)
            let started = Result { try raft.start(member.number, plug, at: process.endpoint, in: process.directory) }
            if case .success = started {
                process.controller = .replicated(ReplicatedController(plug))
                while machine.failure == nil, await pause(1000) {}
            }
            let failure = machine.failure
            await plug.close()
            if let failure { throw failure }
            try started.get()
        }
    }

    /// The leader's work: it delivers the queues, and readmits the regions that have returned.
    private func deliver(_ controller: Controller, from endpoint: Endpoint) async throws {
        let target = controller.target
        while target.machine == nil { try await Task.sleep(for: .milliseconds(100)) }
        // A service has a fixed set of targets, so an added region needs a new one.
        while !Task.isCancelled {
            let known = knownRegions(of: target)
            let receivers = known.map { ($0.id, Receiver(region: $0, sender: endpoint) as any ReplayTarget) }
            let service = ReplayService(
                target,
                targets: otherTargets.merging(receivers) { $1 },
                graceMilliseconds: 5000
            )
            try await withThrowingTaskGroup { group in
                group.addTask { try await service.run() }
                group.addTask { [self] in
                    while await pause(1000), knownRegions(of: target).count == known.count {
                        await target.readmitRecoveredRegions()
                    }
                }
                try await group.next()
                group.cancelAll()
            }
        }
    }

    private func knownRegions(of target: any ControlTarget) -> [any Region] {
        regions.filter { target.machine?.configuration.regions.contains($0.id) == true }
    }
}

/// Each member keeps its snapshots on its own disk, and the others fetch them over the network.
private struct PeerSnapshots: SnapshotTransport {
    let process: Member.Process
    let members: [Member]

    private static func files(of process: Member.Process) -> DirectoryTransport {
        DirectoryTransport(path: process.directory + "/snapshots")
    }

    func offer(_ path: String, _ manifest: SnapshotManifest) async throws(HoldfastError) -> SnapshotManifest {
        try await Self.files(of: process).offer(path, manifest)
    }

    func fetch(_ manifest: SnapshotManifest, to path: String) async throws(HoldfastError) {
        await pause(10...2000)
        guard let owner = members.first(where: { $0.host.name == manifest.member })?.process,
            owner.endpoint.host.isConnected(to: process.endpoint.host)
        else { throw HoldfastError(code: .logUnavailable, message: "\(manifest.member) cannot be reached.") }
        try await Self.files(of: owner).fetch(manifest, to: path)
        report.count(.installedSnapshot)
    }

    func discardSnapshots(of member: String, before index: UInt64) {
        Self.files(of: process).discardSnapshots(of: member, before: index)
    }
}

/// A client of the members, behind a load balancer that moves on to the next member after a failure.
final class Client: @unchecked Sendable {
    let endpoint: Endpoint
    private let members: [Member]
    private var current: Int

    init(_ name: String, of cluster: Cluster) {
        endpoint = Endpoint(Host(name))
        members = cluster.members
        current = .random(in: members.indices)
    }

    func call<Value: Sendable>(
        timeoutMilliseconds: Int64 = 2000,
        _ body: @escaping @Sendable (Controller) async throws -> Value
    ) async throws -> Value {
        let chosen = current
        do {
            guard let process = members[chosen].process, let controller = process.controller else {
                await pause(1...10)
                throw RegionUnavailable("connection refused", isUnreachable: true)
            }
            return try await network.call(
                from: endpoint,
                to: process.endpoint,
                timeoutMilliseconds: timeoutMilliseconds
            ) {
                try await body(controller)
            }
        } catch {
            if current == chosen { moveOn() }
            throw error
        }
    }

    func moveOn() { current = (current + 1) % members.count }

    /// Repeats a call until it succeeds.
    func retrying<Value: Sendable>(_ body: @escaping @Sendable (Controller) async throws -> Value) async -> Value {
        while true {
            do { return try await call(body) } catch { await pause(50...200) }
        }
    }
}
