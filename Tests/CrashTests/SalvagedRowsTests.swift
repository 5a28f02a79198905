import HoldfastPages
import HoldfastTesting
import RegionFailover
import ReplayFormat
import TestSupport
import Testing

@testable import HoldfastStoreTools

@Suite("Recovery from the pages of several commits", .throttled) struct SalvagedRowsTests {
    private static let now = Timestamp(milliseconds: 5000)

    /// The superblock of a replica after `writes` relayed writes, which has write-ahead replication from the third on.
    private func superblock(after writes: UInt64) -> Superblock {
        var superblock = Superblock(store: StoreID(high: 1, low: 2), created: Timestamp(milliseconds: 7))
        var (outbox, write) = (OutboxRecord(), OutstandingWrite.numbered("us", 1, writes))
        write.timestamp = Timestamp(milliseconds: Int64(writes / 2))
        outbox.add(write)
        (superblock.mode, superblock.outbox, superblock.hasWAL) = (.replicated(cluster: [9]), outbox, writes >= 3)
        return superblock
    }

    private func pair(_ fields: [UInt8], key: [UInt8], in table: Table) -> SalvagedPair {
        SalvagedPair(key: key, value: Row.seal(fields, key: key, in: table))
    }

    private func page(after writes: UInt64) -> [SalvagedPair] {
        var applied = RaftRows.Applied()
        applied.index = writes
        return superblock(after: writes).encoded().map { pair($1, key: Key.text($0.rawValue), in: .superblock) }
            + [pair(applied.encoded(), key: RaftRows.appliedKey, in: .raft)]
    }

    @Test(
        "the newest rows win, in any order of the pages",
        arguments: [[1, 2, 3], [3, 2, 1], [2, 3, 1]] as [[UInt64]]
    )
    func newest(order: [UInt64]) {
        var rows = SalvagedRows()
        for writes in order {
            for pair in page(after: writes) { rows.addPair(pair, page: writes) }
        }
        #expect(rows.newSuperblock(store: StoreID(high: 1, low: 2), now: Self.now) == superblock(after: 3))
        #expect(rows.raft[RaftRows.appliedKey] == page(after: 3).last?.value)
    }

    @Test("the journal says whether write-ahead replication was stopped", arguments: [false, true])
    func stoppedLog(isRestarted: Bool) {
        var rows = SalvagedRows()
        for pair in page(after: 3) { rows.addPair(pair, page: 2) }
        rows.apply(RowChange(.delete, .controller, key: WALState.key))
        let state = pair(WALState(store: .random()).encoded(), key: WALState.key, in: .controller)
        if isRestarted { rows.apply(RowChange(.put, .controller, key: state.key, value: state.value)) }
        #expect(rows.newSuperblock(store: .random(), now: Self.now).hasWAL == isRestarted)
    }

    @Test("the loss of one row of the superblock does not lose the others", arguments: ["format", "store", "queues"])
    func missing(name: String) {
        var rows = SalvagedRows()
        for pair in page(after: 1) where pair.key != Key.text(name) { rows.addPair(pair, page: 2) }
        let recovered = rows.newSuperblock(store: .random(), now: Self.now)
        #expect(recovered.mode == .replicated(cluster: [9]) && recovered.outbox == superblock(after: 1).outbox)
    }
}
