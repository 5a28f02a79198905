import Foundation
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import ReplayStore

/// The mistakes that the connection between an engine and a plug can have, each with the rule that it breaks.
enum PlugDefect: String, CaseIterable, Sendable {
    /// A member does not get some entries.
    case losesEntries
    /// A member gets two entries in the wrong order.
    case swapsEntries
    /// Only the member that leads has its proposals heard.
    case followersAreNotHeard
    /// The read index is that of the entries which this member knows.
    case readIndexOfThisMember
    /// A member gets no entries any more after a change of the engine's leader.
    case silentAfterElection
    /// After a restart, only entries come that the member has never got.
    case repeatsNothing
    /// After a restart, the entries have other indices.
    case countsAgain
    /// A snapshot is not restored.
    case ignoresSnapshots
    /// The engine gets an old file in place of a new snapshot.
    case givesOldSnapshots

    var rule: ConformanceRule {
        switch self {
        case .losesEntries, .swapsEntries, .followersAreNotHeard: .entries
        case .readIndexOfThisMember: .reads
        case .silentAfterElection: .outages
        case .repeatsNothing: .restarts
        case .countsAgain: .repetition
        case .ignoresSnapshots, .givesOldSnapshots: .snapshots
        }
    }
}

/// An engine in memory whose connection to the plugs has one mistake; member 1 or 2 shows it.
final class DefectiveCluster: PluggedCluster {
    private struct State {
        var handed: [Int: UInt64] = [:]
        var starts: [Int: Int] = [:]
        var commands: [Int: Int] = [:]
        var kept: [Int: ([UInt8], UInt64)] = [:]
        var snapshot: String?
        var hasElected = false
    }

    private let engine: MemoryEngine
    private let defect: PlugDefect
    private let state = Lock(State())

    init(_ defect: PlugDefect) throws {
        engine = try MemoryEngine()
        self.defect = defect
    }

    func start(_ member: Int, _ plug: RaftPlug) async throws {
        state.withLock { $0.starts[member, default: 0] += 1 }
        let callbacks = MemoryEngine.Callbacks(
            apply: { self.apply($0, at: $1, member: member, plug: plug) },
            snapshot: { path in
                let old = self.state.withLock { $0.snapshot }
                guard self.defect == .givesOldSnapshots, let old else {
                    try plug.snapshot(to: path)
                    return self.state.withLock { $0.snapshot = path }
                }
                try FileManager.default.copyItem(atPath: old, toPath: path)
            },
            restore: { path in if self.defect != .ignoresSnapshots { try plug.restore(from: path) } }
        )
        try engine.start(member, callbacks)
        let propose: @Sendable ([UInt8]) async throws -> Void = { entry in
            if self.defect == .followersAreNotHeard, member > 0 { return }
            try await self.engine.propose(entry)
        }
        if defect == .readIndexOfThisMember {
            plug.connect(readIndex: { self.state.withLock { $0.handed[member] ?? 0 } }, propose: propose)
        } else {
            plug.connect(propose: propose)
        }
    }

    private func apply(_ entry: [UInt8], at index: UInt64, member: Int, plug: RaftPlug) {
        let calls = state.withLock { state -> [([UInt8], UInt64)] in
            let isNew = index > state.handed[member] ?? 0
            defer { state.handed[member] = max(index, state.handed[member] ?? 0) }
            guard member > 0 else { return [(entry, index)] }
            switch defect {
            // Only commands are dropped. Entries that begin with 0 are notes, such as a member's report, whose loss
            // changes no state and so cannot be detected.
            case .losesEntries where entry.first != 0:
                state.commands[member, default: 0] += 1
                return state.commands[member, default: 0].isMultiple(of: 5) ? [] : [(entry, index)]
            case .silentAfterElection where state.hasElected: return []
            case .repeatsNothing where !isNew: return []
            case .countsAgain where state.starts[member] ?? 0 > 1: return [(entry, index + 1)]
            case .swapsEntries:
                guard let kept = state.kept.removeValue(forKey: member) else {
                    state.kept[member] = (entry, index)
                    return []
                }
                return [(entry, index), kept]
            default: return [(entry, index)]
            }
        }
        for (entry, index) in calls { plug.apply(entry, at: index) }
    }

    func stop(_ member: Int) async throws { try await engine.stop(member) }
    func wipe(_ member: Int) async throws { try await engine.wipe(member) }
    func takeSnapshot(_ member: Int) async throws { try await engine.takeSnapshot(member) }
    func end() async { await engine.end() }

    func changeLeader() async throws {
        state.withLock { $0.hasElected = true }
        try await engine.changeLeader()
    }
}
