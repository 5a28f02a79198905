import Holdfast
import RaftApply

/// Watches the members from outside the network, for what their clients cannot see.
final class Monitor: @unchecked Sendable {
    private static let intervalMilliseconds: Int64 = 500

    private let cluster: Cluster
    /// The newest state of the deployment that any member has shown.
    private var newest: (machine: FailoverMachine, log: Int, index: UInt64)?
    /// The processes whose first view of the other members has been checked.
    private var asked: [Int: Member.Process] = [:]
    private var aloneSince: [Int: Int64] = [:]

    init(_ cluster: Cluster) { self.cluster = cluster }

    var epoch: UInt64 { newest?.machine.epoch ?? 0 }

    func run() async {
        while await pause(Self.intervalMilliseconds) {
            if cluster.engineHost != nil,
                2 * cluster.members.count(where: cluster.hearsAnother) <= cluster.members.count
            {
                cluster.excuses.noteOutage()
            }
            for member in cluster.members {
                if member.clock.racingSince != nil {
                    cluster.excuses.noteFastClock(leaseMilliseconds: cluster.plan.leaseMilliseconds)
                }
                excuseClock(of: member)
                guard let process = member.process, let controller = process.controller else { continue }
                if let machine = controller.target.machine {
                    note(machine, at: controller.replica?.stateMachine.applied.index ?? 0)
                }
                guard let replica = controller.replica else { continue }
                checkTime(of: replica)
                guard replica.isUpToDate, asked.updateValue(process, forKey: member.number) !== process else {
                    continue
                }
                Task { try await checkFirstView(of: replica, process) }
            }
        }
    }

    /// What still differs from a deployment in which nothing has happened; nil if nothing does.
    var unsettled: String? {
        guard let machine = newest?.machine, machine.leases.closing == nil else { return "the primary is changing" }
        for region in cluster.regions {
            guard let status = try? machine.status(of: region.id), status.state == .healthy,
                status.role != .demotedPrimary
            else { return "\(region.id) is not healthy, or was not readmitted" }
        }
        let leaders = cluster.members.count(where: \.isLeading)
        if leaders != 1 { return "there are \(leaders) leaders" }
        for member in cluster.members {
            guard let controller = member.controller, controller.replica?.isUpToDate != false else {
                return "\(member.host.name) has not caught up"
            }
            let lag =
                SystemTime().wallMilliseconds
                - (controller.replica?.stateMachine.time ?? controller.target.now).milliseconds
            if lag > Excuses.clockMargin {
                return "the time of \(member.host.name) lags by \(lag / 1000) s"
            }
        }
        return nil
    }

    private func note(_ machine: FailoverMachine, at index: UInt64) {
        guard cluster.logNumber != newest?.log || index >= newest?.index ?? 0 else { return }
        defer { newest = (machine, cluster.logNumber, index) }
        guard let before = newest?.machine else { return }
        if machine.epoch != before.epoch { report.note("\(machine.actingPrimary) is the primary.") }
        if let closing = before.leases.closing, machine.leases.closing?.number != closing.number {
            if machine.epoch == before.epoch {
                report.count(.abortedClosing)
            } else if closing.kind == .automaticFailover {
                report.count(.automaticFailover)
            }
        }
        for status in before.statuses where status.role == .demotedPrimary {
            if (try? machine.role(of: status.region)) != .demotedPrimary { report.count(.readmission) }
        }
    }

    /// A member that hears from no other has only its own clocks.
    ///
    /// The manual states this limit.
    private func excuseClock(of member: Member) {
        guard !cluster.hearsAnother(member) || now < cluster.electionEnd else {
            aloneSince[member.number] = nil
            return
        }
        if member.clock.racingSince != nil { cluster.excuses.gain += Self.intervalMilliseconds }
        let since = aloneSince[member.number] ?? now
        aloneSince[member.number] = since
        // It accepts a leap only after the others have been silent for ten seconds, and only if it reaches the log.
        guard case .log(let service) = cluster.engine, member.host.isConnected(to: service.endpoint.host),
            now - since >= 5000
        else { return }
        cluster.excuses.gain = max(cluster.excuses.gain, member.clock.uncorrectedLeap)
    }

    private func checkTime(of replica: Replica) {
        let lead = replica.stateMachine.time.milliseconds - SystemTime().wallMilliseconds
        if lead > cluster.excuses.leadMax { report.fail("The log's time is \(lead / 1000) s ahead.") }
    }

    /// A member that has just started must not present one that has long been dead as working.
    private func checkFirstView(of replica: Replica, _ process: Member.Process) async throws {
        let table = try await replica.readMembers()
        for member in cluster.members where !process.endpoint.isDead {
            guard let killedAt = member.killedAt, now - killedAt > 30_000,
                let seen = table.members.first(where: { $0.report.member == member.host.name }), table.isReporting(seen)
            else { continue }
            report.fail("False report: \(replica.options.name) takes the dead member \(member.host.name) for working.")
        }
    }
}
