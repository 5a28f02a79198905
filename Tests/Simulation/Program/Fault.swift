import ArgumentParser

/// Something that goes wrong, or that an operator does, while the regions are writing.
enum Fault: String, CaseIterable, ExpressibleByArgument {
    case kill, wipe, restartAll
    /// One plug or all of them are killed, and whatever they have not synced is damaged, out of date or lost.
    case powerCut
    /// The link between a member and the engine is cut in one direction or in both.
    case cutFromEngine
    /// The engine responds to a member, and accepts its proposals, but delivers no entries to it.
    case withheldEntries
    case engineOutage, election
    case cutLink, cutRegion, unreliableNetwork
    case slowDisk, hungDisk, frozenDisk, fullDisk, allDisksSlow
    case wrongClock, leapingClock, racingClock
    case failingReceiver, stalledReceiver
    case switchover
    /// The primary is cut off, and an operator replaces it at once, while it still has its lease.
    case manualFailover
    /// An operator rolls the plugs back to a backup, while the regions keep writing.
    case rollback
    /// All plugs are lost with their log, and an operator starts a new cluster from a backup.
    case newCluster
    /// The log service is restored from an older state, and an operator recovers the cluster by the runbook.
    case logGoesBack
    /// All plugs but one are lost, and an operator forces the engine to continue from the survivor's shorter log.
    case lostQuorum
    /// The volumes of all plugs, with the engine's log, are restored from one earlier moment.
    case restoredVolumes

    func applies(to setup: Setup) -> Bool {
        switch self {
        case .rollback, .newCluster, .powerCut, .lostQuorum, .restoredVolumes: setup.hasPlugs
        case .logGoesBack: setup == .log
        case .wipe, .restartAll, .cutFromEngine, .withheldEntries, .engineOutage, .election, .allDisksSlow,
            .leapingClock, .racingClock:
            setup != .local
        default: true
        }
    }

    func applies(to workload: Plan.Workload) -> Bool {
        switch workload {
        case .queues: !losesTail
        case .database: !losesTail && !restores
        // These regions hold no leases. And the manual states that identities can repeat after a wrong clock.
        case .numbered: ![.cutRegion, .switchover, .manualFailover, .wrongClock].contains(self) && !breaksLeases
        }
    }

    /// Whether the log loses committed entries, and no member can notice it.
    var losesTail: Bool { self == .lostQuorum || self == .restoredVolumes }
    /// Whether acknowledged writes are undone on purpose.
    var undoesWrites: Bool { self == .rollback || self == .newCluster }
    /// Whether the engine and all members are replaced, which leaves nothing for another fault to act on.
    var replacesCluster: Bool { self == .newCluster || self == .logGoesBack || losesTail }
    /// Whether the fault ends in a restore, after which a database would have to be copied from another region.
    var restores: Bool { undoesWrites || replacesCluster }
    var breaksLeases: Bool { self == .leapingClock || self == .racingClock }
}
