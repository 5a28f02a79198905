import RegionFailover

/// A small system around real machines: three regions with leases, two drivers of closings, and one write.
///
/// A lease lasts four units of time, and the machine's milliseconds are these units. A closing can be withdrawn at any
/// moment, which covers every deadline.
final class LeaseSystem {
    /// A rule that the processes around the machine must follow.
    enum Rule: String, CaseIterable, Sendable {
        case waitsForLeases, waitsAQuarterMore, waitsForLongestLease, waitsAgainAfterTakeover
        case countsFromRequest, grantsFromNewestState, beginsInFirstHalf, asksAfterWait, confirmsEmptyOutbox
    }

    /// What can happen.
    enum Events: CaseIterable, Sendable {
        /// Late answers, a slow clock, and other lengths of the lease.
        case clocks
        /// A write, from its beginning to its delivery.
        case writes
        /// Regions are suspected, and come back.
        case health
    }

    private enum Write { case none, begun, committed, queued, parked }

    private struct World: Hashable {
        var machine = 0
        /// The units until the end of each region's lease.
        var left: [Int64] = [0, 0, 0]
        /// Whether a region's clock has lost a unit during its lease.
        var hasLost = false
        /// An answer on its way: the units that its lease has left, and its whole length.
        var answer: [Int64] = []
        /// For each driver, the number of its closing and the units that it still waits.
        var drivers: [[Int64]] = [[], []]
        var write = Write.none
        var writer = 0
        /// The units in which the write is committed.
        var timer = 0
    }

    private static let regions: [RegionID] = ["a", "b", "c"]
    private static let now = Timestamp(milliseconds: 0)
    private let events: Events
    private let missing: Rule?
    private var machines: [FailoverMachine] = []
    private var numbers: [FailoverMachine: Int] = [:]
    /// The results of commands; the search would be slow without.
    private var results: [[Int]: Int?] = [:]
    private var found: [World] = []
    private var violation: String?

    init(_ events: Events, without missing: Rule? = nil) { (self.events, self.missing) = (events, missing) }

    /// Visits every state, and returns their number and the first violation.
    func search() throws -> (states: Int, violation: String?) {
        var configuration = FailoverConfiguration(local: "a", regions: Self.regions)
        configuration.leaseMilliseconds = 4
        var open = [World(machine: number(try FailoverMachine(configuration: configuration, now: Self.now)))]
        var seen = Set(open)
        while violation == nil, let world = open.popLast() {
            found = []
            step(world)
            for var next in found {
                let machine = machines[next.machine]
                let lead = lead(machine)
                if next.left.indices.contains(where: { $0 != lead && next.left[$0] > 0 }) {
                    violation = "an old lease is valid"
                }
                next.drivers.sort { $0.lexicographicallyPrecedes($1) }
                if seen.insert(next).inserted { open.append(next) }
            }
        }
        return (seen.count, violation)
    }

    private func lead(_ machine: FailoverMachine) -> Int { Self.regions.firstIndex(of: machine.actingPrimary) ?? 0 }

    private func number(_ machine: FailoverMachine) -> Int {
        if let known = numbers[machine] { return known }
        if (try? machine.checkInvariants()) == nil { violation = "the machine contradicts itself" }
        machines.append(machine)
        numbers[machine] = machines.count - 1
        return machines.count - 1
    }

    /// The world after a command, which `key` identifies; nil if the machine refuses it, or is beyond the bounds.
    private func command(
        _ world: World,
        _ key: [Int],
        _ body: (inout FailoverMachine, [RegionID: QueueSummary]) throws -> Void
    ) -> World? {
        // Region b is the receiver of the write.
        let queue = QueueSummary(entries: world.write == .queued ? 1 : 0, dead: world.write == .parked ? 1 : 0)
        let key = [world.machine, Int(queue.entries), Int(queue.dead)] + key
        if results[key] == nil {
            var machine = machines[world.machine]
            let isDone =
                (try? body(&machine, ["b": queue])) != nil && machine.epoch <= 3 && machine.leases.closings <= 2
            results[key] = .some(isDone ? number(machine) : nil)
        }
        guard let result = results[key] ?? nil else { return nil }
        var next = world
        next.machine = result
        return next
    }

    private func add(_ world: World?, _ change: (inout World) -> Void = { _ in }) {
        guard var world else { return }
        change(&world)
        found.append(world)
    }

    private func step(_ world: World) {
        passTime(world)
        grant(world)
        for driver in 0..<2 { if world.drivers[driver].isEmpty { begin(world, driver) } else { drive(world, driver) } }
        // Older clients know no closings.
        add(command(world, [0]) { _ = try $0.demoteAndPromote($0.actingPrimary, pending: $1, now: Self.now) })
        add(command(world, [1]) { _ = try $0.switchover(to: "b", pending: $1, now: Self.now) })
        add(command(world, [2]) { _ = try $0.demoteAndPromote($0.actingPrimary, to: "c", pending: $1, now: Self.now) })
        switch events {
        case .clocks: configure(world)
        case .writes: write(world)
        case .health: suspect(world)
        }
    }

    // MARK: Leases

    private func passTime(_ world: World) {
        guard world.write != .begun || world.timer > 0 else { return }
        var next = world
        next.left = world.left.map { max(0, $0 - 1) }
        next.hasLost = world.hasLost && next.left.contains { $0 > 0 }
        next.timer = max(0, world.timer - 1)
        for driver in 0..<2 where !next.drivers[driver].isEmpty {
            next.drivers[driver][1] = max(0, next.drivers[driver][1] - 1)
        }
        if !next.answer.isEmpty {
            next.answer[1] -= 1
            if next.answer[1] == 0 { next.answer = [] }
        }
        add(next)
        if events == .clocks, !world.hasLost, world.left.contains(1) {
            add(next) { ($0.left, $0.hasLost) = (world.left, true) }
        }
    }

    private func grant(_ world: World) {
        let machine = machines[missing == .grantsFromNewestState ? 0 : world.machine]
        for (index, region) in Self.regions.enumerated() {
            guard let length = machine.lease(for: region) else { continue }
            add(world) { ($0.left[index], $0.hasLost) = (max($0.left[index], length), false) }
            if events == .clocks, length == 4 { add(world) { $0.answer = [Int64(index), length] } }
        }
        guard let region = world.answer.first.map({ Int($0) }) else { return }
        let left = missing == .countsFromRequest ? 4 : world.answer[1]
        if left > world.left[region] { add(world) { ($0.left[region], $0.answer) = (left, []) } }
    }

    private func configure(_ world: World) {
        for length in [4, 8] as [Int64] where machines[world.machine].epoch == 1 {
            add(
                command(world, [3, Int(length)]) { machine, pending in
                    var new = machine.configuration
                    new.leaseMilliseconds = length
                    _ = try machine.configure(new, pending: pending, now: Self.now)
                }
            )
        }
    }

    // MARK: Drivers

    private func wait(_ machine: FailoverMachine) -> Int64 {
        switch missing {
        case .waitsForLeases: 0
        case .waitsAQuarterMore: machine.leases.longestMilliseconds
        case .waitsForLongestLease: (machine.configuration.leaseMilliseconds ?? 0) * 5 / 4
        default: machine.leases.waitMilliseconds
        }
    }

    private func begin(_ world: World, _ driver: Int) {
        func take(_ next: World?, waits: Bool = true) {
            guard let machine = next.map({ machines[$0.machine] }), let closing = machine.leases.closing else { return }
            add(next) { $0.drivers[driver] = [Int64(closing.number), waits ? wait(machine) : 0] }
        }
        take(world, waits: missing != .waitsAgainAfterTakeover)
        for target in 0..<2 {
            take(
                command(world, [4, target]) {
                    _ = try $0.closeForHandover(
                        to: Self.regions[target],
                        withinMilliseconds: 0,
                        pending: $1,
                        now: Self.now
                    )
                }
            )
        }
        guard events != .writes else { return }
        for (index, kind) in [Closing.Kind.failover(to: nil, force: false), .automaticFailover].enumerated() {
            take(
                command(world, [5, index]) { machine, _ in
                    _ = try machine.closeForFailover(of: machine.actingPrimary, kind, now: Self.now)
                }
            )
        }
    }

    private func drive(_ world: World, _ driver: Int) {
        let (number, isOver) = (UInt64(world.drivers[driver][0]), world.drivers[driver][1] == 0)
        let before = machines[world.machine]
        add(world) { $0.drivers[driver] = [] }
        if let next = command(world, [6, Int(number)], { machine, _ in try machine.withdrawClosing(number) }) {
            if before.leases.closing?.number != number { violation = "a driver has withdrawn another closing" }
            add(next) { $0.drivers[driver] = [] }
        }
        if isOver || missing == .asksAfterWait {
            add(command(world, [7, Int(number)]) { machine, _ in try machine.advanceClosing(number, to: .asking) })
        }
        // The region may answer at any time: the machine must refuse an answer that comes before the question.
        if world.write != .begun, world.write != .committed || missing == .confirmsEmptyOutbox {
            add(command(world, [8, Int(number)]) { machine, _ in try machine.advanceClosing(number, to: .confirmed) })
        }
        guard isOver else { return }
        guard
            let next = command(
                world,
                [9, Int(number)],
                { _ = try $0.finishClosing(number, pending: $1, now: Self.now) }
            )
        else {
            if before.leases.closing?.number == number, before.leases.closing?.isHandover == false, before.epoch < 3 {
                violation = "a failover cannot end"
            }
            return
        }
        let after = machines[next.machine]
        if after.leases.closing != nil { violation = "a closing outlives its end" }
        if before.leases.closing?.isHandover == true {
            if world.write == .begun || world.write == .committed { violation = "a write comes after its handover" }
            if after.actingPrimary == "b", world.write == .queued || world.write == .parked {
                violation = "the target lacks a write"
            }
        }
        add(next) { $0.drivers[driver] = [] }
    }

    // MARK: Writes and failures

    private func write(_ world: World) {
        switch world.write {
        case .none:
            let half: Int64 = missing == .beginsInFirstHalf ? 0 : 2
            for region in [0, 2] where world.left[region] > half {
                add(world) { ($0.write, $0.writer, $0.timer) = (.begun, region, 2) }
            }
        case .begun:
            if world.timer > world.left[world.writer] { violation = "a write can be committed without a lease" }
            add(world) { ($0.write, $0.timer) = (.committed, 0) }
        case .committed: add(world) { ($0.write, $0.writer) = (.queued, 0) }
        case .queued: for next in [Write.none, .parked] { add(world) { $0.write = next } }
        case .parked: add(world) { $0.write = .queued }
        }
    }

    private func suspect(_ world: World) {
        for (index, region) in Self.regions.enumerated() {
            add(
                command(world, [10, index]) { machine, _ in
                    var snapshot = machine.snapshot
                    snapshot.regions[index].state = snapshot.regions[index].role == .demotedPrimary ? .failed : .suspect
                    machine = try FailoverMachine(restoring: snapshot)
                }
            )
            let next = command(world, [11, index]) { machine, _ in
                for _ in 0..<2 { _ = try machine.heartbeat(region, now: Self.now) }
            }
            if let machine = next.map({ machines[$0.machine] }), region == machine.actingPrimary,
                machine.leases.closing?.kind == .automaticFailover
            {
                violation = "a failover goes on although the primary is back"
            }
            add(next)
        }
    }
}
