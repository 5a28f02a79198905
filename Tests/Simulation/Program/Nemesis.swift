import CScheduler
import Holdfast
import HoldfastTesting

/// A fault in progress: how to end it, and which promises it suspends even if it is the only one.
struct Injection {
    var heal: @Sendable () async -> Void = {}
    /// Whether the deployment has lost something that it has no substitute for.
    var stopsService = false
    var refusesWrites = false
    var mayChangePrimary = false
    /// The region to which nothing may be delivered.
    var unreachableRegion: RegionID?
}

/// Causes faults.
final class Nemesis: @unchecked Sendable {
    /// The queue that gets a large append whenever a disk becomes full.
    static let bulkRegion: RegionID = "bulk"

    let restorer: Restorer
    private let cluster: Cluster
    private let victim: Plan.Victim?
    /// The members whose disk was wiped, and whose clock is wrong, in this round.
    ///
    /// There is at most one of each, because a majority's data and a majority's time are what the others rely on.
    private var wiped: Member?
    private var mistimed: Member?

    init(_ cluster: Cluster, victim: Plan.Victim?) {
        self.cluster = cluster
        self.victim = victim
        restorer = Restorer(cluster)
    }

    func beginRound() {
        wiped = nil
        mistimed = nil
    }

    func inject(_ fault: Fault) throws -> Injection {
        let wantsLeader = victim.map { $0 == .leader } ?? .random()
        let candidates = cluster.members.filter { $0.isLeading == wantsLeader }
        var member = choose(candidates.isEmpty ? cluster.members : candidates)
        if fault == .wipe { member = remember(&wiped, or: member) }
        if fault == .wrongClock || fault.breaksLeases { member = remember(&mistimed, or: member) }
        let primary = cluster.members.compactMap { $0.controller?.target.machine?.actingPrimary }.first
        let primaries = cluster.regions.filter { $0.id == primary }
        let wantsPrimary = wantsLeader || fault == .manualFailover
        let region = choose(wantsPrimary && !primaries.isEmpty ? primaries : cluster.regions)
        report.note("\(fault), with \(member.host.name)\(member.isLeading ? " (the leader)" : "") or \(region.id)")
        report.count(fault)
        return switch fault {
        case .kill, .wipe, .restartAll, .powerCut: try kill(member, fault)
        case .slowDisk, .hungDisk, .frozenDisk, .allDisksSlow: harmDisk(of: member, fault)
        case .fullDisk: fillDisk(of: member)
        case .wrongClock, .leapingClock, .racingClock: harmClock(of: member, fault)
        case .failingReceiver, .stalledReceiver: harmReceiver(of: region, fault)
        case .switchover: switchOver(to: choose(cluster.regions).id)
        case .manualFailover: failOver(member, region)
        case .rollback, .newCluster, .logGoesBack, .lostQuorum, .restoredVolumes: restorer.begin(fault)
        default: harmNetwork(member, region, fault)
        }
    }

    private func remember(_ chosen: inout Member?, or member: Member) -> Member {
        chosen = chosen ?? member
        return chosen ?? member
    }

    private func kill(_ member: Member, _ fault: Fault) throws -> Injection {
        let hitsAll = fault == .restartAll || fault == .powerCut && .random()
        let victims = hitsAll ? cluster.members.shuffled() : [member]
        for victim in victims {
            if fault == .wipe { try cluster.wipe(victim) } else { try victim.kill(losingPower: fault == .powerCut) }
        }
        let heal: @Sendable () async -> Void = { [cluster] in
            for victim in victims {
                cluster.start(victim)
                await pause(0...(victims.count > 1 ? 5000 : 0))
            }
        }
        return Injection(heal: heal, stopsService: victims.count == cluster.members.count)
    }

    private func harmDisk(of member: Member, _ fault: Fault) -> Injection {
        let victims = fault == .allDisksSlow ? cluster.members : [member]
        let syncMilliseconds: Int64 = fault == .hungDisk ? -1 : choose([600, 2000])
        @Sendable func set(_ isOn: Bool) {
            for victim in victims {
                switch fault {
                case .frozenDisk: victim.diskFaults.is_frozen = isOn
                default: victim.diskFaults.sync_nanoseconds = isOn ? syncMilliseconds * 1_000_000 : 0
                }
            }
        }
        set(true)
        return Injection(heal: { set(false) }, stopsService: victims.count == cluster.members.count)
    }

    /// The members refuse appends once they have learned of a full disk.
    ///
    /// A large one gets in before that.
    private func fillDisk(of member: Member) -> Injection {
        member.diskFaults.is_full = true
        let (client, region) = (Client("importer", of: cluster), Self.bulkRegion)
        let isImporting = cluster.configuration.regions.contains(region) && Bool.random()
        if isImporting {
            var random = SplitMix64(seed: .random(in: 0...(.max)))
            let value = (0..<1 << 17).map { _ in random.next() }.withUnsafeBytes { Array($0) }
            let writes = (0..<4).map {
                OutstandingWrite(
                    origin: "importer",
                    incarnation: 1,
                    sequence: 4 * UInt64(now) + $0,
                    key: [],
                    value: value
                )
            }
            Task { try await client.call { try await $0.append(writes, to: [region]) } }
        }
        let heal: @Sendable () async -> Void = {
            member.diskFaults.is_full = false
            guard isImporting else { return }
            Task { await client.retrying { try await Self.consumeBulkQueue($0) } }
        }
        return Injection(heal: heal, refusesWrites: true)
    }

    static func consumeBulkQueue(_ controller: Controller) async throws {
        while let last = try await controller.head(of: bulkRegion, entriesMax: 4).last {
            _ = try await controller.deployment.acknowledge(bulkRegion, through: last.position, ifEpoch: nil)
        }
    }

    private func harmClock(of member: Member, _ fault: Fault) -> Injection {
        let clock = member.clock
        // If the log's time is far ahead already, the wall clocks do not take back what another wrong clock adds.
        if cluster.lead > Excuses.clockMargin { cluster.excuses.gain += Excuses.clockMargin }
        if fault.breaksLeases { cluster.excuses.noteFastClock(leaseMilliseconds: cluster.plan.leaseMilliseconds) }
        // Up to 2 s of a leap count as elapsed time, and only the other members' reports take them back.
        if fault == .leapingClock, !cluster.hearsAnother(member) { cluster.excuses.gain += 2000 }
        let error: Int64 = choose([20_000, 7_200_000, 31_536_000_000])
        switch fault {
        case .leapingClock: clock.leap(error)
        case .racingClock: clock.race()
        default: clock.wallError = Bool.random() ? error : -error
        }
        return Injection(heal: { clock.repair() })
    }

    private func harmReceiver(of region: any Region, _ fault: Fault) -> Injection {
        region.receiverFault = fault == .failingReceiver ? .failing : .stalled
        return Injection(heal: { region.receiverFault = nil }, unreachableRegion: region.id)
    }

    private func switchOver(to region: RegionID) -> Injection {
        let client = Client("operator", of: cluster)
        Task {
            _ = try await client.call(timeoutMilliseconds: 60_000) {
                try await $0.deployment.switchover(to: region, ifEpoch: nil)
            }
            report.count(.completedSwitchover)
        }
        return Injection(mayChangePrimary: true)
    }

    private func failOver(_ member: Member, _ primary: any Region) -> Injection {
        let client = Client("operator", of: cluster)
        Task {
            try await client.call(timeoutMilliseconds: 60_000) {
                try await $0.deployment.demoteAndPromote(primary.id, ifEpoch: nil)
            }
        }
        return harmNetwork(member, primary, .cutRegion)
    }

    private func harmNetwork(_ member: Member, _ region: any Region, _ fault: Fault) -> Injection {
        let (members, regionHost) = (cluster.members.map(\.host), region.client.endpoint.host)
        var injection = Injection()
        var links: [(from: Host, to: Host)] = []
        func cut(_ one: Host, _ other: Host, bothWays: Bool) {
            links += [(one, other), (other, one)].shuffled().prefix(bothWays ? 2 : 1)
        }
        switch (fault, cluster.engineHost) {
        case (.cutFromEngine, let engine?): cut(member.host, engine, bothWays: .random())
        case (.engineOutage, let engine?):
            for host in members { cut(host, engine, bothWays: true) }
            injection.stopsService = true
        case (.cutLink, _):
            let other = choose(members.filter { $0 !== member.host } + [regionHost, regionHost])
            cut(member.host, other, bothWays: .random())
            // A leader that reaches the log but not a receiver keeps leading.
            if other === regionHost { injection.unreachableRegion = region.id }
            injection.mayChangePrimary = members.count == 1
        case (.cutRegion, _):
            for host in members { cut(host, regionHost, bothWays: true) }
            injection.unreachableRegion = region.id
            injection.mayChangePrimary = true
        case (.withheldEntries, _):
            member.host.getsNoEntries = true
            return Injection(heal: { member.host.getsNoEntries = false })
        case (.unreliableNetwork, _):
            network.isUnreliable = true
            // Every lost message costs its sender a timeout, so there is service, but with gaps.
            return Injection(heal: { network.isUnreliable = false }, stopsService: true)
        default: cluster.holdElection(milliseconds: .random(in: 500...4000))
        }
        let repairs = links.map { $0.from.cutLink(to: $0.to) }
        injection.heal = { for repair in repairs { repair() } }
        return injection
    }
}
