import Foundation
import Holdfast
import HoldfastTesting
import RaftApply
import RegionFailover
import ReplayStore
import TestSupport

/// Members on an engine in memory, each with a directory of its own.
final class Plugs {
    let engine: MemoryEngine
    let directory: TemporaryDirectory
    private(set) var members: [Int: RaftPlug] = [:]

    init(
        count: Int = 3,
        configuration: FailoverConfiguration? = Replicas.configuration,
        _ change: (inout ReplicaOptions) -> Void = { _ in }
    ) async throws {
        engine = try MemoryEngine()
        directory = try TemporaryDirectory()
        for member in 0..<count { try await start(member, change) }
        if let configuration { try await ReplicatedController(self[0]).configure(configuration) }
    }

    subscript(_ member: Int) -> RaftPlug {
        guard let plug = members[member] else { preconditionFailure("member \(member) is stopped") }
        return plug
    }

    func path(_ member: Int) -> String { directory.appending("m\(member)") }

    /// A plug over a directory, which no engine calls yet.
    static func open(
        _ path: String,
        _ name: String = "m",
        storeOptions: StoreOptions = .small,
        time: any TimeSource = SystemTime(),
        whileLeading: (@Sendable (Replica) async throws -> Void)? = nil,
        change: (inout ReplicaOptions) -> Void = { _ in }
    ) async throws -> RaftPlug {
        let machine = try await FailoverStateMachine.open(at: path, cluster: [7], options: storeOptions)
        var options = ReplicaOptions(name: name)
        options.maintenanceMilliseconds = 20
        // Long computations of other suites can keep every thread of the process busy for half a minute.
        options.proposalMilliseconds = 600_000
        options.logger = .silent
        change(&options)
        return RaftPlug(machine, options: options, whileLeading: whileLeading, time: time)
    }

    func start(_ member: Int, _ change: (inout ReplicaOptions) -> Void = { _ in }) async throws {
        let plug = try await Self.open(path(member), "m\(member)", change: change)
        members[member] = plug
        try await engine.start(member, plug)
    }

    func stop(_ member: Int) async throws {
        try await engine.stop(member)
        await members.removeValue(forKey: member)?.close()
    }

    /// Removes everything that a stopped member has on its disk.
    func wipe(_ member: Int) async throws {
        try await engine.wipe(member)
        try FileManager.default.removeItem(atPath: path(member))
    }

    func end() async {
        await engine.end()
        for plug in members.values { await plug.close() }
    }

    func append(_ numbers: ClosedRange<UInt64>, to member: Int = 0) async throws {
        for number in numbers {
            try await ReplicatedController(self[member]).append([Replicas.write(number)], to: "eu")
        }
    }

    /// The number of writes in the queue, after everything that was acknowledged.
    static func count(_ plug: RaftPlug) async throws -> UInt64 {
        try await ReplicatedController(plug).statistics().first { $0.region == "eu" }?.entries ?? 0
    }
}
