private import FoundationEssentials
internal import HoldfastPlatform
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
        for member in 0..<3 { try await check(member, has: numbers) }
        try await ConformanceWrites.compare(try (0..<3).map { try self[$0] })
    }

    func check(_ member: Int, has numbers: ClosedRange<Int>) async throws {
        try await ConformanceWrites.check(try self[member], has: numbers, "member \(member)") {
            application(for: $0) != nil
        }
    }

    /// Appends one write for each of `numbers`, one after the other.
    func append(_ numbers: ClosedRange<Int>, through member: Int) async throws {
        let controller = try self[member]
        // An application's check before it proposes is a local read, which needs the configuration and a session.
        if cluster is any PluggedApplication { try await controller.replica.wait(for: .linearizable) }
        for number in numbers {
            if let application = application(for: number) {
                try await application.put(
                    "\(number)",
                    "value \(number)",
                    for: ConformanceWrites.region,
                    through: member
                )
            } else {
                try await ConformanceWrites.append(number...number, to: controller)
            }
        }
    }

    /// The application whose own entry makes this write; nil if a controller makes it.
    private func application(for number: Int) -> (any PluggedApplication)? {
        number.isMultiple(of: 2) ? cluster as? any PluggedApplication : nil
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

    func restoreState(_ copy: String, as member: Int) throws {
        try wipeState(of: member)
        try FileManager.default.moveItem(atPath: copy, toPath: path(member))
    }

    func wipeState(of member: Int) throws { try FileManager.default.removeItem(atPath: path(member)) }
}
