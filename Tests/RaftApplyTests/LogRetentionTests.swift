import TestSupport
import Testing

@testable import RaftApply

@Suite("The cost of a backlog in snapshots and in the log", .throttled) struct LogRetentionTests {
    /// A leader whose queue grows by one entry of 1 MiB in each round of maintenance.
    private struct Backlog {
        private static let command = [UInt8](repeating: 0, count: 1 << 20)

        private var growth = LogGrowth()
        private(set) var snapshot: SnapshotManifest?
        private(set) var snapshotMiB: UInt64 = 0
        private(set) var logMiBMax: UInt64 = 0
        var trimmedThrough: UInt64 { growth.trimmedThrough }

        /// `synced`: Maps the log's last index to the index that each member has synced to disk.
        init(mebibytes: UInt64, synced: (UInt64) -> [UInt64]) {
            for index in 1...mebibytes {
                growth.add([LogEntry(index: index, command: Self.command)])
                let members = synced(index).map { MemberReport(member: "r", syncedIndex: $0) }
                var retention = LogRetention(
                    options: ReplicaOptions(name: "r"),
                    members: members,
                    hasTransport: true,
                    snapshot: snapshot
                )
                if retention.isSnapshotDue(growth, liveBytes: index << 20) {
                    snapshot = SnapshotManifest(
                        cluster: "",
                        index: index,
                        term: 0,
                        digest: "",
                        bytes: index << 20,
                        checksum: ""
                    )
                    (retention.snapshot, snapshotMiB) = (snapshot, snapshotMiB + index)
                }
                if let through = retention.trimIndex(growth) { growth.recordTrim(through: through) }
                logMiBMax = max(logMiBMax, index - growth.trimmedThrough)
            }
        }
    }

    @Test("small entries make a snapshot due by their number") func smallEntries() {
        let retention = LogRetention(options: ReplicaOptions(name: "r"), members: [], hasTransport: true)
        var growth = LogGrowth()
        growth.add((1..<65_536).map { LogEntry(index: $0, command: [0]) })
        #expect(!retention.isSnapshotDue(growth, liveBytes: 0))
        growth.add([LogEntry(index: 65_536, command: [0])])
        #expect(retention.isSnapshotDue(growth, liveBytes: 0))
    }

    @Test("a follower forgets the entries that the leader trims, and would still trim as far") func follower() {
        var options = ReplicaOptions(name: "r")
        options.logRetainedEntries = 10
        var (complete, forgetful) = (LogGrowth(), LogGrowth())
        for index in 1...200 as ClosedRange<UInt64> {
            let entry = LogEntry(index: 3 * index, command: [0])
            complete.add([entry])
            forgetful.add([entry])
            let members = [MemberReport(member: "r", syncedIndex: entry.index / 50 * 50)]
            let retention = LogRetention(options: options, members: members, hasTransport: false)
            forgetful.forgetTrimmable(retention)
            #expect(retention.trimIndex(forgetful) == retention.trimIndex(complete))
            #expect(forgetful.totals.count < 20)
        }
    }

    @Test("restarts lose no entry from the count, and the summary stays short", arguments: [1, 7, 100] as [UInt64])
    func restarts(entriesPerProcess: UInt64) {
        var (summary, bytes): ([LogGrowth.Span], UInt64) = ([], 0)
        for first in stride(from: 1, through: 700, by: Int(entriesPerProcess)) as StrideThrough<UInt64> {
            var growth = LogGrowth()
            for index in first..<first + entriesPerProcess {
                growth.add([LogEntry(index: index, command: Array(repeating: 0, count: 1 + Int(index * index % 97)))])
                bytes += 1 + index * index % 97
            }
            growth.prepend(summary)
            summary = growth.summary
            #expect(growth.bytes(after: 0) == bytes && summary.count <= 12)
        }
        #expect(summary.map(\.entries).reduce(0, +) == 700 && summary.allSatisfy { $0.bytes <= bytes / 6 })
    }

    @Test("the log waits for a snapshot's transfer, but only for as much as the snapshot's size")
    func transfer() {
        var options = ReplicaOptions(name: "r")
        (options.snapshotEveryBytes, options.logRetainedBytes, options.logRetainedEntries) = (10, 10, 0)
        var growth = LogGrowth()
        for index in 1...200 as ClosedRange<UInt64> {
            growth.add([LogEntry(index: index, command: [0])])
            let retention = LogRetention(
                options: options,
                members: [index, index, 0].map { MemberReport(member: "r", syncedIndex: $0) },
                hasTransport: true,
                snapshot: SnapshotManifest(cluster: "", index: 5, term: 0, digest: "", bytes: 100, checksum: ""),
                heldIndices: [5]
            )
            if let through = retention.trimIndex(growth) { growth.recordTrim(through: through) }
            #expect((growth.trimmedThrough <= 5) == (index <= 5 + 20 + 100), "at \(index)")
        }
    }

    @Test(
        "snapshots cost at most twice the backlog, and the log stays bounded",
        arguments: [200, 600, 2048, 8192] as [UInt64]
    )
    func proportional(mebibytes: UInt64) {
        for third in [{ $0 }, { _ in 0 }] as [(UInt64) -> UInt64] {
            let backlog = Backlog(mebibytes: mebibytes) { [$0, $0, third($0)] }
            #expect((1...2 * mebibytes).contains(backlog.snapshotMiB))
            #expect(backlog.logMiBMax <= 64 + 256)
        }
    }

    @Test("the log keeps what only one disk has, until a snapshot has it", arguments: [[], [0, 0]] as [[UInt64]])
    func alone(others: [UInt64]) throws {
        let backlog = Backlog(mebibytes: 2048) { [$0] + others }
        #expect(backlog.trimmedThrough <= (try #require(backlog.snapshot)).index)
        #expect(backlog.logMiBMax <= 64 + 256)
    }
}
