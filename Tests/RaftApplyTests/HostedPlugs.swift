import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import TestSupport

/// The plugs of an application whose engine needs no quorum, and passes each entry to the running members at once.
///
/// Unlike a real engine, it can skip a member's calls, and continue from an earlier state.
final class HostedPlugs: Sendable {
    private struct State {
        var plugs: [Int: RaftPlug] = [:]
        var lastIndex: UInt64 = 0
        /// The plugs' own entries.
        var entries: [LogEntry] = []
    }

    let directory: TemporaryDirectory
    let leader = Lock(0)
    private let state = Lock(State())

    /// Starts the members, and configures a deployment unless there are none.
    init(count: Int) async throws {
        directory = try TemporaryDirectory()
        for member in 0..<count { try await open(member) }
        for member in 0..<count { connect(member) }
        if count > 0 { try await ReplicatedController(self[0]).configure(Replicas.configuration) }
        // Each member opens a session in the background, after which the sequence numbers jump, so wait for that.
        try await until { !(0..<count).contains { self[$0].replica.needsFirstSession } }
    }

    subscript(_ member: Int) -> RaftPlug {
        guard let plug = state.withLock({ $0.plugs[member] }) else { preconditionFailure("\(member) is stopped") }
        return plug
    }

    func path(_ member: Int) -> String { directory.appending("m\(member)") }
    func failure(of member: Int) -> HoldfastError? { self[member].replica.stateMachine.failure }

    /// Opens a member, and repeats the plugs' own entries after its durable index if it `repeats` them.
    func open(_ member: Int, repeats: Bool = true, _ change: (inout ReplicaOptions) -> Void = { _ in }) async throws {
        let plug = try await Plugs.open(path(member), "m\(member)", change: change)
        state.withLock { state in
            let durableIndex = plug.durableIndex
            for entry in state.entries where repeats && entry.index > durableIndex {
                plug.apply(entry.command, at: entry.index)
            }
            state.plugs[member] = plug
        }
    }

    /// Connects a member; `admit` sees each of its proposals, and can throw to refuse it.
    func connect(
        _ member: Int,
        hasReadIndex: Bool = false,
        admit: @escaping @Sendable ([UInt8]) throws -> Void = { _ in }
    ) {
        let isLeading: @Sendable () -> Bool = { [self] in leader.withLock { $0 } == member }
        let readIndex: @Sendable () async throws -> UInt64 = { [self] in state.withLock { $0.lastIndex } }
        self[member].connect(isLeading: isLeading, readIndex: hasReadIndex ? readIndex : nil) { [self] entry in
            try admit(entry)
            state.withLock { state in
                state.lastIndex += 1
                state.entries.append(LogEntry(index: state.lastIndex, command: entry))
                for plug in state.plugs.values { plug.apply(entry, at: state.lastIndex) }
            }
        }
    }

    func start(_ member: Int) async throws {
        try await open(member)
        connect(member)
    }

    func stop(_ member: Int) async { await state.withLock { $0.plugs.removeValue(forKey: member) }?.close() }

    func end() async { for member in state.withLock({ $0.plugs.keys }) { await stop(member) } }

    /// Commits an entry of the application, whose write for "eu" the members in `skipping` do not queue.
    func commit(_ key: String, time: Timestamp? = nil, skipping: [Int] = []) throws {
        let time = time ?? Timestamp(milliseconds: SystemTime().wallMilliseconds)
        try state.withLock { state in
            state.lastIndex += 1
            for (member, plug) in state.plugs where !skipping.contains(member) {
                try plug.apply(appending: [.put(key, "v")], to: ["eu"], at: state.lastIndex, time: time)
            }
        }
    }

    /// The writes in the queue of "eu" on the first member.
    var writes: [OutstandingWrite] {
        get async throws { try await ReplicatedController(self[0]).head(of: "eu", .linearizable).map(\.write) }
    }

    /// A stopped cluster whose volumes are copies of this one's, which must be stopped too.
    func clone() async throws -> HostedPlugs {
        let clone = try await HostedPlugs(count: 0)
        for name in try FileManager.default.contentsOfDirectory(atPath: directory.path) {
            try FileManager.default.copyItem(atPath: directory.appending(name), toPath: clone.directory.appending(name))
        }
        let state = state.withLock { $0 }
        clone.state.withLock { $0 = state }
        return clone
    }
}
