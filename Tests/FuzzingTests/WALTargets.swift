import Holdfast
import RaftApply
import ReplayFormat
import TestSupport

@testable import HoldfastCore

/// The decoders of write-ahead replication, and of the store's record of outboxes.
enum WALTargets {
    static let all: [FuzzTarget] = [state, outbox, comparison, command, delivery]

    private static let cursor = DatabaseCursor(deployment: 1, log: 2, position: WALPosition(index: 3, tag: 4))
    private static let entry = WALEntry(.put("key", "value"), request: "request", origin: "us", after: cursor, at: 0)

    private static let state = FuzzTarget(
        name: "wal",
        allowance: 1 << 20,
        seeds: {
            var wal = WALState(store: StoreID(high: 1, low: 2))
            let empty = wal.encoded()
            (wal.head, wal.cursors, wal.skipped) = (cursor.position, ["eu": cursor, "us": cursor], ["ap"])
            return [empty, wal.encoded()]
        },
        decode: { input in
            guard let wal = try? WALState(decoding: input.span) else { return false }
            _ = wal.awaited(among: ["ap", "eu", "us"]).map(wal.diagnosis)
            guard try WALState(decoding: wal.encoded().span) == wal else {
                throw Broken("it encodes to something else")
            }
            return true
        }
    )

    private static let outbox = FuzzTarget(
        name: "outbox",
        allowance: 1 << 20,
        seeds: {
            var record = OutboxRecord()
            record.add(entry.write)
            record.recordLateWrites(2, from: "eu", now: Timestamp(milliseconds: 3))
            return [record.encoded()]
        },
        decode: { input in
            guard let record = try? OutboxRecord(decoding: input.span) else { return false }
            guard try OutboxRecord(decoding: record.encoded().span) == record else {
                throw Broken("it encodes to something else")
            }
            return true
        }
    )

    private static let comparison = FuzzTarget(
        name: "comparison",
        allowance: 1 << 20,
        seeds: { [ComparisonReport.example.encoded()] },
        decode: { input in
            guard let report = try? ComparisonReport(decoding: input.span) else { return false }
            guard try ComparisonReport(decoding: report.encoded().span) == report else {
                throw Broken("it encodes to something else")
            }
            return true
        }
    )

    private static let command = LogTargets.commandTarget("wal-command") {
        let frames = LogFrame.build([entry.write], enqueuedAt: Timestamp(milliseconds: 1), level: 1)
        let append = WALCommand.Append(
            region: "us",
            log: 2,
            base: entry.parent,
            head: entry.position,
            fence: 0,
            raisesFence: true
        )
        let report = WALCommand.Report(log: 2, cursor: cursor, matchesLog: true, through: .init(queue: 1, position: 2))
        let steps: [WALCommand] = [
            .reset(ifLog: 1, nonce: 2), .append(append, frames), .claimed("eu", log: 2, cursor), .report("eu", report),
            .verify, .compared(.example),
        ]
        let appends: [FailoverCommand] = [
            .appendFromOutbox(["eu"], frames),
            .appendRequeued(
                ["eu"],
                frames,
                Requeue(sources: [.init(Provenance(queue: 2, position: 3, isFirst: true), count: 1)])
            ),
            .markResync("eu"),
        ]
        return (steps.map(FailoverCommand.wal) + appends).map { [$0.kind] + $0.encoded() }
    }

    private static let delivery = FuzzTarget(
        name: "replicate",
        allowance: 1 << 20,
        seeds: {
            let contents: [WALDelivery.Content] = [
                .read, .claim(replacing: 1, deployment: 2), .probe(cursor.position), .entries([entry, entry]),
            ]
            var (sampled, response) = (WALDelivery(to: "eu", log: 2, .read), WALResponse(cursor, matchesLog: true))
            var range = RowSample.Range(table: "t", after: ["n1"])
            range.checksum = "1"
            response.sample = RowSample(position: cursor.position, firstTable: "t", excluded: ["u"])
            response.sample?.ranges = [range]
            sampled.scan = RowScan(cursor: ComparisonReport.example.cursor, milliseconds: 1)
            sampled.primarySample = response.sample
            return contents.map { WALDelivery(to: "eu", log: 2, $0).encoded } + [sampled.encoded, response.encoded]
        },
        decode: { input in
            guard let delivery = try? WALDelivery(decoding: input) else {
                return (try? WALResponse(decoding: input)) != nil
            }
            guard try WALDelivery(decoding: delivery.encoded).encoded == delivery.encoded else {
                throw Broken("it encodes to something else")
            }
            return true
        }
    )
}
