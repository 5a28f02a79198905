import Foundation
import Holdfast
import HoldfastTesting
import TestSupport
import Testing

@Suite("holdfast clock", .throttled) struct ClockChangesTests {
    private let directory: TemporaryDirectory
    private var path: String { directory.appending("store") }
    private let now = Int64(Date().timeIntervalSince1970 * 1000)
    private static let day: Int64 = 86_400_000

    init() throws { directory = try TemporaryDirectory() }

    /// Creates a store with writes on a machine whose clock is wrong, and which has restarted since.
    private func make(off milliseconds: Int64, limits: QueueLimits = .unlimited) async throws {
        let controller = try await RegionFailoverController.create(
            at: path,
            configuration: FailoverConfiguration(local: "us", regions: ["us", "eu"]),
            limits: limits,
            options: .testing(),
            time: ManualTime(wallMilliseconds: now + milliseconds)
        )
        let writes = (1...3).map { OutstandingWrite(origin: "us", incarnation: 0, sequence: $0, key: "k", value: "v") }
        try await controller.append(writes, to: "eu")
        await controller.close()
    }

    private func clock() throws -> (verdict: String?, action: String) {
        let rows = try Tool.run(["doctor", path, "--format", "jsonl"]).lines.compactMap { try object($0) }
        let row = try #require(rows.first { $0["check"] as? String == "clock" })
        return (row["verdict"] as? String, row["action"] as? String ?? "")
    }

    @Test("clock accept sets back a store's time that is ahead, as doctor advises") func ahead() async throws {
        try await make(off: 365 * Self.day)
        #expect(try clock().verdict == "warn")
        #expect(try clock().action.contains("holdfast clock accept \(path)"))
        let accepted = try Tool.run(["clock", "accept", path, "--format", "json"])
        #expect(accepted.status == 0, "\(accepted.errorOutput)")
        let moved = try #require(try object(accepted.output)?["movedMs"] as? Int)
        // The store's clock has continued since the store was created.
        let elapsed = Int64(Date().timeIntervalSince1970 * 1000) - now
        #expect((-1000...elapsed + 1000).contains(Int64(moved) + 365 * Self.day))
        #expect(try clock().verdict == "ok")
        #expect(try Tool.run(["check", path, "--level", "deep"]).status == 0)
        #expect(try Tool.run(["records", path]).lines.count == 3)
    }

    @Test("clock accept first lists the entries that will expire if the machine was off for longer than their limit")
    func off() async throws {
        let limits = QueueLimits(ageMaxMilliseconds: 7 * 86_400_000, overflow: .dropOldest)
        try await make(off: -10 * Self.day, limits: limits)
        let line = #"{"origin":"us","incarnation":0,"sequence":4,"key":"k","value":"v"}"# + "\n"
        #expect(try Tool.run(["append", path, "--region", "eu"], input: line).status == 0)
        #expect(try Tool.run(["records", path]).lines.count == 4)
        #expect(try clock().verdict == "warn")
        let plan = try object(try Tool.run(["clock", "accept", path]).output)?["plan"] as? [String: Any]
        #expect((plan?["drops"] as? [[String: Any]])?.first?["entries"] as? Int == 3)
        #expect(try clock().verdict == "warn")
        #expect(try Tool.run(["clock", "accept", path, "--yes"]).status == 0)
        #expect(try clock().verdict == "ok")
        #expect(try Tool.run(["append", path, "--region", "eu"], input: line.replacing("4", with: "5")).status == 0)
        #expect(try Tool.run(["records", path]).lines.count == 2)
    }
}
