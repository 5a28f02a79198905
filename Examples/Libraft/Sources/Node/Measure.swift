import CRaft
import Foundation
import Holdfast
import Libraft
import RaftApply
import Synchronization

/// Measures in turns, on the leaders of two clusters: bare proposals to libraft, and appends through a plug.
///
/// A bare proposal has as many bytes as the entry of an append of one write.
enum Measure {
    private static let callers = 64
    private static let seconds = 5.0
    private static let rounds = 5

    static func run(_ directory: String, port: UInt32) async throws {
        var members: [Member] = []
        for id in 1...3 as ClosedRange<UInt32> {
            let place = "\(directory)/\(id)"
            members.append(Member(place, id, try await Member.open(place, id), port: port, snapshotEvery: 1 << 30))
        }
        try await members[0].controller.configure(Member.configuration)
        let bare = try (1...3).map { try BareMember("\(directory)/bare-\($0)", $0, port: port + 30) }
        var (engine, appends, sizes): ([Double], [Double], Set<Int>) = ([], [], [])
        for round in 0..<rounds {
            let leader = try await waitForFirst(members, \.raft.leads)
            let other = try await waitForFirst(bare, \.leads)
            let entry = [UInt8](repeating: 7, count: try await entrySize(leader))
            sizes.insert(entry.count)
            engine.append(try await rate { _, _ in try await other.propose(entry) })
            let first = (round + 1) * 100_000_000
            appends.append(
                try await rate { caller, number in
                    let write = write(UInt64(first + number * callers + caller))
                    try await leader.controller.append([write], to: "eu")
                }
            )
            say("round \(round + 1): \(Int(engine[round])) proposals/s, \(Int(appends[round])) appends/s")
        }
        let ratio = appends.sorted()[rounds / 2] / engine.sorted()[rounds / 2]
        say("\(callers) callers, entries of \(sizes.sorted()) bytes")
        say("appends are \(String(format: "%.2f", ratio)) times as many as proposals, by the medians")
        for member in members { await member.stop() }
        for member in bare { member.stop() }
    }

    private static func waitForFirst<Value>(_ values: [Value], _ leads: (Value) -> Bool) async throws -> Value {
        while true {
            if let leader = values.first(where: leads) { return leader }
            try await Task.sleep(for: .milliseconds(20))
        }
    }

    /// The bytes of an entry with one write.
    private static func entrySize(_ member: Member) async throws -> Int {
        let raft = member.raft
        let size = Mutex(0)
        member.plug.connect { entry in
            size.withLock { $0 = max($0, entry.count) }
            try await raft.propose(entry)
        }
        try await member.controller.append(key: "size", value: String(repeating: "v", count: 100), to: "eu")
        member.plug.connect { try await raft.propose($0) }
        return size.withLock { $0 }
    }

    /// Letters that compress little, as in real writes.
    ///
    /// They are made in advance, like the bare entry, because each random letter takes a system call.
    private static let values = (0..<1024).map { _ in (0..<100).map { _ in UInt8.random(in: 33...126) } }

    private static func write(_ number: UInt64) -> OutstandingWrite {
        let value = values[Int(number % 1024)]
        let key = Array("\(number)".utf8)
        return OutstandingWrite(origin: "us", incarnation: 1, sequence: number, key: key, value: value)
    }

    /// How many calls a second end, with 64 callers.
    private static func rate(_ call: @escaping @Sendable (Int, Int) async throws -> Void) async throws -> Double {
        let start = ContinuousClock.now
        let count = try await withThrowingTaskGroup(of: Int.self) { group in
            for caller in 0..<callers {
                group.addTask {
                    var count = 0
                    while ContinuousClock.now - start < .seconds(seconds) {
                        try await call(caller, count)
                        count += 1
                    }
                    return count
                }
            }
            return try await group.reduce(0, +)
        }
        return Double(count) / ((ContinuousClock.now - start) / .seconds(1))
    }
}

/// A member of libraft whose state is nothing.
private struct BareMember: @unchecked Sendable {  // The pointer never changes, and its functions take any thread.
    private let member: OpaquePointer

    init(_ directory: String, _ id: UInt32, port: UInt32) throws {
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
        let callbacks = member_callbacks(
            context: .allocate(byteCount: 1, alignment: 1),
            apply: { _, _, _, _ in },
            snapshot: { _, _ in 1 },
            restore: { _, _ in 1 }
        )
        member = directory.withCString { path in
            member_start(
                member_options(directory: path, id: id, count: 3, port: port, relay: 0, snapshot_every: 1 << 30),
                callbacks
            )
        }
    }

    var leads: Bool { member_leads(member) }
    func propose(_ entry: [UInt8]) async throws { try await RaftMember.propose(entry, to: member) }
    func stop() { member_stop(member) }
}
