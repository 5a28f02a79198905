private import FoundationEssentials
internal import Platform
internal import RaftApply
internal import ReplayStore

/// The three cluster members of one test case, each with its `RaftPlug` and the directory of its state machine.
final class PluggedMembers: Sendable {
    let cluster: any PluggedCluster
    private let directory: TemporaryDirectory
    private let secondsMax: Int
    private let plugs = Lock<[Int: RaftPlug]>([:])

    init(_ cluster: any PluggedCluster, secondsMax: Int) throws {
        (self.cluster, self.secondsMax) = (cluster, secondsMax)
        directory = try TemporaryDirectory()
    }

    /// The controller of a running member.
    subscript(_ member: Int) -> ReplicatedController {
        get throws {
            guard let plug = plugs.withLock({ $0[member] }) else {
                throw ConformanceFailure("member \(member) is stopped")
            }
            return ReplicatedController(plug)
        }
    }

    func start(_ member: Int) async throws {
        let machine = try await ConformanceWrites.open(path(member))
        let plug = RaftPlug(machine, options: ConformanceWrites.options("m\(member)", secondsMax: secondsMax))
        plugs.withLock { $0[member] = plug }
        try await cluster.start(member, plug)
    }

    func stop(_ member: Int) async throws {
        try await cluster.stop(member)
        await plugs.withLock { $0.removeValue(forKey: member) }?.close()
    }

    func end() async {
        await cluster.end()
        let plugs = plugs.withLock { plugs in
            defer { plugs = [:] }
            return plugs
        }
        for plug in plugs.values { await plug.close() }
    }

    /// Throws unless all three members are running, have equal digests, and have queued one write for each of
    /// `numbers`.
    func check(has numbers: ClosedRange<Int>) async throws {
        let controllers = try (0..<3).map { try self[$0] }
        for (member, controller) in controllers.enumerated() {
            try await ConformanceWrites.check(controller, has: numbers, "member \(member)")
        }
        try await ConformanceWrites.compare(controllers)
    }

    // MARK: The directories of the state machines

    private func path(_ member: Int) -> String { directory.appending("m\(member)") }

    /// Copies a running member's directory to capture the files as a crash would leave them, and returns the copy's
    /// path.
    func copyState(of member: Int) throws -> String {
        let copy = directory.appending("copy-of-\(member)")
        try FileManager.default.copyItem(atPath: path(member), toPath: copy)
        return copy
    }

    func putBack(_ copy: String, as member: Int) throws {
        try wipeState(of: member)
        try FileManager.default.moveItem(atPath: copy, toPath: path(member))
    }

    func wipeState(of member: Int) throws { try FileManager.default.removeItem(atPath: path(member)) }
}
