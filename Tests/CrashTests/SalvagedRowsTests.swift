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

    /// The first page of the table `controller` at a time, and that commit's superblock.
    private func pages(at time: Int64, hasWAL: Bool, hasRow: Bool? = nil) -> [SalvagedPair] {
        let rows = [
            Key.controller("time"): ControllerRows.time(Timestamp(milliseconds: time), lastTick: nil),
            WALState.key: hasRow ?? hasWAL ? WALState(store: StoreID(high: 1, low: 2)).encoded() : nil,
            Key.controllerRegion("us"): [0],
        ]
        return page(after: hasWAL ? 3 : 1) + rows.compactMapValues(\.self).map { pair($1, key: $0, in: .controller) }
    }

    private func hasWAL(_ commits: [[SalvagedPair]], checkpointed: [RowChange] = []) -> Bool {
        var rows = SalvagedRows()
        for (number, pairs) in commits.enumerated() {
            for pair in pairs { rows.addPair(pair, page: UInt64(number + 2)) }
        }
        rows.selectControllerRows()
        rows.addCheckpointedPairs(checkpointed)
        let hasWAL = rows.newSuperblock(store: .random(), now: Self.now).hasWAL
        #expect(hasWAL || rows.controller[WALState.key] == nil)
        return hasWAL
    }

    @Test("the newest commit says whether write-ahead replication is on", arguments: [false, true])
    func stoppedLog(isOn: Bool) {
        let commits = [pages(at: 1, hasWAL: !isOn), pages(at: 2, hasWAL: isOn)]
        #expect(hasWAL(commits) == isOn && hasWAL(commits.reversed()) == isOn)
    }

    @Test("a checkpointed record of the journal ends write-ahead replication, but a lost row does not")
    func logWithoutRow() {
        let stop = RowChange(.delete, .controller, key: WALState.key, value: [])
        #expect(!hasWAL([pages(at: 1, hasWAL: true)], checkpointed: [stop]))
        #expect(hasWAL([pages(at: 1, hasWAL: true, hasRow: false)]))
    }

    @Test("the loss of one row of the superblock does not lose the others", arguments: ["format", "store", "queues"])
    func missing(name: String) {
        var rows = SalvagedRows()
        for pair in page(after: 1) where pair.key != Key.text(name) { rows.addPair(pair, page: 2) }
        let recovered = rows.newSuperblock(store: .random(), now: Self.now)
        #expect(recovered.mode == .replicated(cluster: [9]) && recovered.outbox == superblock(after: 1).outbox)
    }
}
