import ArgumentParser

/// Something that goes wrong, or that an operator does, while the regions are writing.
enum Fault: String, CaseIterable, ExpressibleByArgument {
    case kill, wipe, restartAll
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

    var appliesToLocalController: Bool {
        ![.wipe, .restartAll, .cutFromEngine, .withheldEntries, .engineOutage, .election, .allDisksSlow].contains(self)
            && !breaksLeases
    }

    var breaksLeases: Bool { self == .leapingClock || self == .racingClock }
}
