import Foundation
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply

/// An application on the engine in memory, which tags the plug's entries and has entries of its own.
final class MemoryApplication: PluggedApplication {
    /// The mistakes that an application can make in its calls, each with the rule that it breaks.
    enum Defect: CaseIterable, Sendable {
        case onlyOneMemberAppends, readsItsOwnClock, skipsEntriesThatItsStateHas

        var rule: ConformanceRule { self == .skipsEntriesThatItsStateHas ? .restarts : .entries }
    }

    private struct Put: Codable {
        var key: String
        var value: String
        var region: String
        var milliseconds: Int64
    }

    private static let plugTag = UInt8(ascii: "H")
    private let engine: MemoryEngine
    private let defect: Defect?
    private let plugs = Lock<[Int: RaftPlug]>([:])
    /// The last index in each member's own durable state.
    private let stored = Lock<[Int: UInt64]>([:])

    init(_ defect: Defect? = nil) throws {
        engine = try MemoryEngine()
        self.defect = defect
    }

    func start(_ member: Int, _ plug: RaftPlug) async throws {
        plugs.withLock { $0[member] = plug }
        let callbacks = MemoryEngine.Callbacks(
            apply: { try? self.apply($0, at: $1, on: member, plug) },
            snapshot: { try plug.snapshot(to: $0) },
            restore: { try plug.restore(from: $0) }
        )
        try engine.start(member, callbacks)
        plug.connect { try await self.engine.propose([Self.plugTag] + $0) }
    }

    func put(_ key: String, _ value: String, for region: RegionID, through member: Int) async throws {
        guard let plug = plugs.withLock({ $0[member] }) else { throw ConformanceFailure("\(member) never started") }
        let time = try plug.checkAppend([.put(key, value)], to: [region])
        let put = Put(key: key, value: value, region: region.rawValue, milliseconds: time.milliseconds)
        try await engine.propose(Array(try JSONEncoder().encode(put)))
    }

    private func apply(_ entry: [UInt8], at index: UInt64, on member: Int, _ plug: RaftPlug) throws {
        guard entry.first != Self.plugTag else { return plug.apply(entry.dropFirst(), at: index) }
        var put = try JSONDecoder().decode(Put.self, from: Data(entry))
        let isNew = stored.withLock { index > $0[member, default: 0] }
        if isNew { stored.withLock { $0[member] = index } }
        switch defect {
        case .onlyOneMemberAppends where member > 0, .skipsEntriesThatItsStateHas where !isNew: return
        case .readsItsOwnClock: put.milliseconds += 1000 * Int64(member)
        default: break
        }
        let time = Timestamp(milliseconds: put.milliseconds)
        try plug.apply(appending: [.put(put.key, put.value)], to: [try RegionID(put.region)], at: index, time: time)
    }

    func stop(_ member: Int) async throws { try await engine.stop(member) }
    func wipe(_ member: Int) async throws { try await engine.wipe(member) }
    func takeSnapshot(_ member: Int) async throws { try await engine.takeSnapshot(member) }
    func changeLeader() async throws { try await engine.changeLeader() }
    func end() async { await engine.end() }
}
