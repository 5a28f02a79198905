import Foundation
import Holdfast
import HoldfastTesting
import RaftApply

/// An operator who restores the cluster from an earlier state, and follows the manual until it is back to normal.
final class Restorer: @unchecked Sendable {
    private struct Backup {
        let path: String
        /// The backup has every write that was acknowledged before this time.
        let began: Int64
        /// The backup has this epoch or a later one.
        let epoch: UInt64
        let dataset: KeyValueStore.Dataset
    }

    private let cluster: Cluster
    private let client: Client
    private var backup: Backup?
    private var procedure: Task<Void, Never>?
    private var files = 0
    /// The regions that a restore should have marked, but did not.
    private var unmarked: [RegionID] = []

    init(_ cluster: Cluster) {
        self.cluster = cluster
        client = Client("restorer", of: cluster)
    }

    /// Starts the fault and its repair, after any earlier one has ended.
    func begin(_ fault: Fault) -> Injection {
        let task = Task { [previous = procedure] in
            await previous?.value
            do {
                switch cluster.engine {
                case .raft(let raft) where fault.losesTail: try await loseTail(of: raft, fault)
                case .raft(let raft): try await rollBack(raft, inNewCluster: fault == .newCluster)
                case .log(let service): try await takeBack(service)
                case .none: preconditionFailure("\(fault) needs replicas")
                }
            } catch {
                report.fail("The restore has failed: \(error)")
            }
        }
        procedure = task
        let heal: @Sendable () async -> Void = {
            let timeout = Task { if await pause(240_000) { report.fail("No service: the restore does not end.") } }
            await task.value
            timeout.cancel()
        }
        return Injection(heal: heal, stopsService: true, mayChangePrimary: true)
    }

    /// Reports a missing mark only at the end, so that it cannot hide a lost write.
    func checkEnd() {
        if let region = unmarked.first { report.fail("Hidden loss: a restore has not marked \(region).") }
    }

    // MARK: Plugs

    private func rollBack(_ old: RaftEngine, inNewCluster: Bool) async throws {
        let backup = if let backup, Bool.random() { backup } else { await takeBackup(of: old) }
        await pause(1000...20_000)
        var raft = old
        let (copy, last) = try await copyForRollback(backup)
        if inNewCluster {
            let plan = cluster.plan
            raft = RaftEngine(voters: plan.members, plan.setup, snapshotEveryEntries: plan.logEntries)
            try cluster.replaceEngine(with: .raft(raft))
            for member in cluster.members { cluster.start(member) }
            await pause(0...10_000)
        }
        report.note("The plugs are rolled back by \((now - backup.began) / 1000) s.")
        cluster.rollbacks.append(backup.began...now)
        raft.restore(from: copy)
        cluster.application?.dataset = backup.dataset
        await clearMarks(primary: last.actingPrimary)
    }

    private func takeBackup(of raft: RaftEngine) async -> Backup {
        if let backup { unlink(backup.path) }
        while true {
            let (path, began) = (newPath(), now)
            let dataset = cluster.application?.dataset ?? [:]
            if let plug = raft.leadingPlug, let epoch = try? await ReplicatedController(plug).machine().epoch,
                (try? plug.snapshot(to: path)) != nil
            {
                let new = Backup(path: path, began: began, epoch: epoch, dataset: dataset)
                backup = new
                return new
            }
            await pause(1000)
        }
    }

    /// Makes the copy at a moment when the primary is not changing, and returns it with the state that it replaces.
    private func copyForRollback(_ backup: Backup) async throws -> (path: String, last: FailoverMachine) {
        while true {
            let (path, epoch) = (newPath(), await newestState().epoch)
            try RaftPlug.copyForRollback(backup.path, to: path, epochSeen: epoch)
            let (copiedAt, last) = (now, await newestState())
            if last.epoch == epoch, last.leases.closing == nil, now - copiedAt < 1000 { return (path, last) }
            unlink(path)
            await pause(1000)
        }
    }

    /// Continues from an earlier moment without a rollback, and then resynchronises the application's regions.
    private func loseTail(of raft: RaftEngine, _ fault: Fault) async throws {
        await pause(0...10_000)
        var survivors = cluster.members
        if fault == .lostQuorum { survivors = [choose(survivors.filter { raft.hasWholeHistory(on: $0.number) })] }
        let (earlier, began) = (raft.copy(keeping: survivors.map(\.number)), now)
        let dataset = cluster.application?.dataset ?? [:]
        var volumes: [Int: String] = [:]
        for member in survivors {
            let path = newPath()
            try FileManager.default.copyItem(atPath: member.directory, toPath: path)
            volumes[member.number] = path
        }
        await pause(1000...20_000)

        report.note("The log loses the entries of the last \((now - began) / 1000) s.")
        try cluster.replaceEngine(with: .raft(earlier), volumes: volumes)
        cluster.rollbacks.append(began...now)
        cluster.application?.goBack(to: dataset)
        // Within a minute of the last write that the log still has, only a new session makes the numbers jump.
        await pause(Bool.random() ? 1000...10_000 : 61_000...70_000)
        for member in cluster.members { cluster.start(member) }
        while !cluster.members.contains(where: \.isLeading) { await pause(100) }
        await cluster.application?.resynchronise()
    }

    // MARK: A log service

    /// Makes the log lose commands, expects all members to stop, and starts a new log from the most advanced one.
    private func takeBack(_ service: LogService) async throws {
        // A member that was down has applied none of the lost commands, so only the others can tell it.
        let absent = Bool.random() ? choose(cluster.members) : nil
        try absent?.kill()
        let witnesses = cluster.members.compactMap { member in
            member.controller?.replica.map { (member: member, state: $0.stateMachine) }
        }
        var index = try await service.log.barrier()
        repeat {
            await pause(100...10_000)
            // The simulated log cannot bring back the entries that it has trimmed.
            index = max(index, service.log.trimmedThrough, try await service.log.newestSnapshot()?.index ?? 0)
        } while witnesses.contains { $0.state.applied.index <= index }

        report.note("The log goes back to index \(index).")
        for member in cluster.members { member.mustStop = true }
        service.log.isReachable = false
        service.log.goBack(to: index)
        await pause(100...10_000)
        service.log.isReachable = true
        await expectStop(of: witnesses.map(\.member))
        if let absent { cluster.start(absent) }
        await expectStop(of: cluster.members)

        guard let best = witnesses.max(by: { $0.state.applied.index < $1.state.applied.index }),
            let last = best.state.machine
        else { report.fail("No member has a state to restore.") }
        let (new, path) = (LogService(), newPath())
        _ = try await ClusterRestore(of: best.state.path, to: path, epochSeen: last.epoch, new).run()
        cluster.newLogs += 1
        try cluster.replaceEngine(with: .log(new))
        try FileManager.default.moveItem(atPath: path, toPath: best.member.directory + "/state")
        for member in cluster.members { cluster.start(member) }
        await clearMarks(primary: last.actingPrimary)
    }

    private func expectStop(of members: [Member]) async {
        let deadline = now + 30_000
        while let member = members.first(where: \.mustStop), await pause(500) {
            if now > deadline { report.fail("Hidden loss: \(member.host.name) follows a log that has gone back.") }
        }
    }

    // MARK: After a restore

    /// Clears the mark of the last primary first, which names it if necessary, and then those of the other regions.
    private func clearMarks(primary: RegionID) async {
        let state = await newestState()
        let regions = await client.retrying { controller in
            _ = try await controller.target.linearizableMachine()
            return try await controller.target.health().regions
        }
        unmarked += regions.filter { !$0.needsResync && $0.region != primary }.map(\.region)
        if state.leases.awaitsPrimary { report.count(.namedPrimary) }
        // The application resynchronises its regions itself.
        for region in [primary] + cluster.configuration.regions where !KeyValueStore.regions.contains(region) {
            _ = await client.retrying { controller in
                do {
                    return try await controller.deployment.clearResync(region)
                } catch let error as HoldfastError where error.code == .replayPending && region == Nemesis.bulkRegion {
                    // A mark stays while older entries are queued, and no replay delivers those of this queue.
                    try await Nemesis.consumeBulkQueue(controller)
                    throw error
                }
            }
        }
    }

    private func newestState() async -> FailoverMachine {
        await client.retrying { try await $0.target.linearizableMachine() }
    }

    private func newPath() -> String {
        files += 1
        return "\(report.directory)/backup-\(files)"
    }
}
