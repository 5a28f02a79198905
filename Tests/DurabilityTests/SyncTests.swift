import Foundation
import HoldfastTesting
import TestSupport
import Testing

@Suite("Syncs of commits", .throttled) struct SyncTests {
    /// Runs tasks that append one write at a time, and records their file calls.
    ///
    /// The result has the events between the first append and the end of the last one, and the inodes of the journal's
    /// files.
    private func record(
        appenders: Int,
        appends: Int
    ) throws -> (events: ArraySlice<Trace.Event>, journal: Set<UInt64>) {
        let recorder = try Recorder()
        let trace = try recorder.record(
            ["appenders", recorder.root + "/store", recorder.marks, "\(appenders)", "\(appends)"],
            program: Tool.worker
        )
        func index(of text: String) -> Int? {
            trace.events.firstIndex { if case .mark(text) = $0 { true } else { false } }
        }
        var journal: Set<UInt64> = []
        for case .create(let inode, let name) in trace.events where name.contains("/journal.") { journal.insert(inode) }
        return (trace.events[try #require(index(of: "B"))..<(try #require(index(of: "E")))], journal)
    }

    @Test("64 appenders share syncs, and no append returns before the sync of its transaction")
    func groupCommit() throws {
        var syncs = 0
        var flushedSinceMeta = false
        var meta: UInt64 = 0
        var durable: UInt64 = 0
        var recorded: UInt64 = 0
        var returned = 0
        let (events, journal) = try record(appenders: 64, appends: 100)
        for event in events {
            switch event {
            case .write(let inode, let offset, let bytes) where journal.contains(inode):
                // The first sector of a record has a header, which is followed by the transaction's number.
                guard offset > 0, bytes.count > 40 else { continue }
                recorded = bytes.dropFirst(32).prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
            case .sync(let inode, _) where journal.contains(inode):
                syncs += 1
                durable = max(durable, recorded)
            case .durable(let inode, _) where journal.contains(inode):
                syncs += 1
                durable = max(durable, recorded)
            case .sync:
                syncs += 1
                flushedSinceMeta = true
            case .write(_, _, let bytes):
                // The last 8 bytes of a meta page are the transaction's number.
                meta = bytes.suffix(8).reversed().reduce(0) { $0 << 8 | UInt64($1) }
            case .durable:
                syncs += 1
                // LMDB writes and syncs the data first, and only then writes the meta page that makes the transaction
                // valid.
                #expect(flushedSinceMeta)
                flushedSinceMeta = false
                durable = max(durable, meta)
            case .mark(let line) where line.hasPrefix("A "):
                returned += 1
                let transaction = try #require(UInt64(line.dropFirst(2)))
                #expect(transaction <= durable, "an append returned before transaction \(transaction) was on the disk")
            default: break
            }
        }
        print("64 appenders, 6,400 appends: \(syncs) syncs, last durable transaction \(durable)")
        #expect(returned == 6_400)
        #expect(syncs <= 800)
        #expect(syncs > 0)
    }
}
