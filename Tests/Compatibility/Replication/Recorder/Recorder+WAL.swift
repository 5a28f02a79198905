import Holdfast

@testable import HoldfastCore
@testable import RaftApply
@testable import ReplayFormat
@testable import ReplayStore

extension Recorder {
    private static let base = WALPosition(index: 40, tag: 1001)
    private static let next = WALPosition(index: 41, tag: 1002)

    /// Records the steps of write-ahead replication that `recordVersions` does not need.
    func recordWAL() async throws {
        let log = try await startWAL()
        try await run(.wal(.verify))
        var report = ComparisonReport()
        report.differences = [
            .init(region: "ap", others: ["us", "eu"], table: "orders", range: "1 to 9", isOutvoted: true)
        ]
        report.uncompared = ["eu": "unreachable"]
        report.skipped = ["logs": "no primary key"]
        report.verified = 1
        report.rows = 20
        report.cursor = .init(table: "users", after: ["7"])
        report.lastPass = .init(finished: now, rows: 30, missed: ["eu"])
        try await run(.wal(.compared(report)))
        let behind = DatabaseCursor(deployment: 9, log: log, position: WALPosition(index: 2, tag: 3))
        try await run(.wal(.report("ap", .init(log: log, cursor: behind, matchesLog: false, through: nil))))
        try await run(.wal(.reset(ifLog: log, nonce: 12)))
        try await run(.wal(.skip("ap")))
        try await run(.wal(.stop))
    }

    /// Starts the write-ahead log, lets every database follow it, and returns its ID.
    func startWAL() async throws -> UInt64 {
        try await run(.wal(.start(nonce: 11)))
        let log = try await machine.store.read { (view) throws(HoldfastError) in try view.wal()?.id ?? 0 }
        for region in Self.regions {
            try await run(
                .wal(.claimed(region, log: log, DatabaseCursor(deployment: 9, log: log, position: Self.base)))
            )
        }
        return log
    }

    func appendToWAL(_ log: UInt64) async throws {
        let write = OutstandingWrite(origin: "us", incarnation: log, sequence: Self.next.index, key: "k", value: "v")
        let append = WALCommand.Append(
            region: "us",
            log: log,
            base: Self.base,
            head: Self.next,
            fence: 0,
            raisesFence: true
        )
        try await run(.wal(.append(append, frames([write]))))
    }

    func reportDelivery(to region: RegionID, log: UInt64) async throws {
        let cursor = DatabaseCursor(deployment: 9, log: log, position: Self.next)
        try await run(
            .wal(.report(region, .init(log: log, cursor: cursor, matchesLog: true, through: head(of: region))))
        )
    }
}
