public import RaftApply
public import RegionFailover
internal import ReplayStore

/// A consensus engine with three members, which `RaftPlugConformance` starts and stops.
public protocol PluggedCluster: Sendable {
    /// Starts a member, forwards its callbacks to the plug, and connects the plug to the engine.
    ///
    /// A member that was stopped continues with the data on its disk.
    func start(_ member: Int, _ plug: RaftPlug) async throws
    /// Stops a member, which keeps its data.
    func stop(_ member: Int) async throws
    /// Deletes the data of a stopped member, so that it starts as an empty one.
    func wipe(_ member: Int) async throws
    /// Makes a running member write a snapshot and truncate its log up to that snapshot.
    func takeSnapshot(_ member: Int) async throws
    /// Makes another running member the engine's leader.
    func changeLeader() async throws
    /// Shuts the engine down at the end of a test case.
    func end() async
}

/// A cluster whose application has entries of its own, which queue writes with `RaftPlug.apply(appending:to:at:time:)`.
///
/// `RaftPlugConformance` makes every second write of each case with such an entry.
public protocol PluggedApplication: PluggedCluster {
    /// Proposes, through a running member, an entry of the application that queues one put for `region`.
    ///
    /// Return once the entry is committed. Retry while the engine changes its leader; the suite allows for an entry
    /// that is committed twice.
    func put(_ key: String, _ value: String, for region: RegionID, through member: Int) async throws
}

/// A conformance suite for the code that connects an engine to a `RaftPlug`.
///
/// ```swift
/// let conformance = RaftPlugConformance { try await makeCluster() }
/// for test in conformance.cases { try await test.run() }
/// ```
///
/// It covers only the rules that an adapter can break: `entries`, `repetition`, `snapshots`, `reads`, `restarts` and
/// `outages`. The plug itself guarantees the others.
///
/// With Swift Testing, pass ``cases`` as the arguments of a test, so that each case is reported separately.
///
/// A case that fails can take minutes: see ``ConformanceCase``.
public struct RaftPlugConformance: Sendable {
    private let start: @Sendable () async throws -> any PluggedCluster
    private let secondsMax: Int

    /// Creates the suite.
    ///
    /// - Parameter start: Creates an engine with an empty log and no running members; it is called once per test case.
    public init(start: @escaping @Sendable () async throws -> any PluggedCluster) {
        self.init(secondsMax: ConformanceWrites.secondsMax, start: start)
    }

    package init(secondsMax: Int, start: @escaping @Sendable () async throws -> any PluggedCluster) {
        (self.secondsMax, self.start) = (secondsMax, start)
    }

    /// All test cases of the suite.
    public var cases: [ConformanceCase] { running + restarting + snapshots }

    private func plugCase(
        _ rule: ConformanceRule,
        _ name: String,
        _ body: @escaping @Sendable (PluggedMembers) async throws -> Void
    ) -> ConformanceCase {
        ConformanceCase(rule, name) {
            let members = try PluggedMembers(try await start(), secondsMax: secondsMax)
            do {
                try await within(secondsMax) {
                    for member in 0..<3 { try await members.start(member) }
                    try await ConformanceWrites.configure(try members[0])
                    try await body(members)
                }
            } catch {
                await members.end()
                throw error
            }
            await members.end()
        }
    }

    // MARK: Running members

    private var running: [ConformanceCase] {
        [
            plugCase(.entries, "all members have the same state after calls to each of them") { members in
                for member in 0..<3 {
                    try await members.append((10 * member + 1)...(10 * member + 10), through: member)
                }
                try await members.check(has: 1...30)
            },
            plugCase(.reads, "a linearizable read of any member has every write that was acknowledged before") {
                members in
                for number in 1...15 {
                    try await members.append(number...number, through: number % 3)
                    try await members.check((number + 1) % 3, has: 1...number)
                }
            },
            plugCase(.outages, "calls complete across a leader change, and each is executed once") { members in
                try await withThrowingTaskGroup(of: Void.self) { group in
                    for member in 0..<3 {
                        let numbers = (40 * member + 1)...(40 * member + 40)
                        group.addTask { try await members.append(numbers, through: member) }
                    }
                    for _ in 0..<3 { try await members.cluster.changeLeader() }
                    try await group.waitForAll()
                }
                try await members.check(has: 1...120)
            },
            plugCase(.outages, "calls succeed while one member is stopped, and it catches up later") { members in
                for stopped in 0..<3 {
                    try await members.stop(stopped)
                    let numbers = (10 * stopped + 1)...(10 * stopped + 10)
                    try await members.append(numbers, through: (stopped + 1) % 3)
                    try await members.start(stopped)
                }
                try await members.check(has: 1...30)
            },
        ]
    }

    // MARK: Restarts

    private var restarting: [ConformanceCase] {
        [
            plugCase(.restarts, "restarted members keep their state, and accept calls") { members in
                for round in 0..<3 {
                    try await members.append((10 * round + 1)...(10 * round + 10), through: round)
                    for member in 0..<3 { try await members.stop(member) }
                    for member in 0..<3 { try await members.start(member) }
                }
                try await members.check(has: 1...30)
            },
            plugCase(.restarts, "entries that a member had not synced are redelivered after it crashes") { members in
                try await members.append(1...10, through: 0)
                try await members.check(has: 1...10)
                let old = try members.copyState(of: 2)
                try await members.append(11...20, through: 0)
                try await members.check(has: 1...20)
                try await members.stop(2)
                try members.restoreState(old, as: 2)
                try await members.start(2)
                try await members.check(has: 1...20)
            },
            plugCase(.repetition, "entries that are redelivered after a snapshot change nothing") { members in
                try await members.append(1...10, through: 0)
                try await members.cluster.takeSnapshot(1)
                try await members.append(11...20, through: 0)
                try await members.check(has: 1...20)
                for _ in 0..<2 {
                    try await members.stop(1)
                    try await members.start(1)
                }
                try await members.check(has: 1...20)
            },
        ]
    }

    // MARK: Snapshots

    private var snapshots: [ConformanceCase] {
        [
            plugCase(.snapshots, "a snapshot that is older than the state changes nothing") { members in
                try await members.append(1...10, through: 0)
                for member in 0..<3 { try await members.cluster.takeSnapshot(member) }
                try await members.append(11...20, through: 0)
                try await members.check(has: 1...20)
                // Many engines restore their last snapshot at each start, before they have a leader.
                for member in 0..<3 { try await members.stop(member) }
                for member in 0..<3 { try await members.start(member) }
                try await members.check(has: 1...20)
            },
            plugCase(.snapshots, "an empty member gets the state of the others, and the later entries") { members in
                try await members.append(1...10, through: 0)
                for member in 0..<3 { try await members.cluster.takeSnapshot(member) }
                try await members.append(11...20, through: 0)
                try await members.stop(2)
                try await members.cluster.wipe(2)
                try members.wipeState(of: 2)
                try await members.start(2)
                try await members.append(21...30, through: 2)
                try await members.check(has: 1...30)
            },
            plugCase(.snapshots, "a snapshot is written during calls, and a member starts from it") { members in
                try await withThrowingTaskGroup(of: Void.self) { group in
                    group.addTask { try await members.append(1...60, through: 0) }
                    for member in 0..<3 { try await members.cluster.takeSnapshot(member) }
                    try await group.waitForAll()
                }
                try await members.stop(1)
                try await members.cluster.wipe(1)
                try members.wipeState(of: 1)
                try await members.start(1)
                try await members.check(has: 1...60)
            },
        ]
    }
}
