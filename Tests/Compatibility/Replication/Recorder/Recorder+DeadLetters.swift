import Holdfast

@testable import HoldfastCore
@testable import RaftApply
@testable import ReplayFormat
@testable import ReplayStore

extension Recorder {
    /// Records how writes are held back, and how a transaction completes a check of their order.
    func recordOrderChecks() async throws {
        try await emptyQueues()
        var writes = newWrites(7)
        for index in [2, 3, 5] { writes[index].key = writes[0].key }
        try await append(Array(writes[..<5]), to: "eu")
        let first = try await head(of: "eu")
        try await park(1, of: "eu", cause: .attempts)
        var batch = SentBatch(queue: first.queue, entries: 2, goneBefore: 0)
        batch.report = DeliveryReport(confirmed: nil, resyncs: 0, address: nil, heldBackAt: nil)
        batch.heldBack = [(first.position + 2)...(first.position + 3)]
        try await run(.acknowledge("eu", through: first.position + 4, batch: batch, ifEpoch: nil))
        try await append([writes[5]], to: "eu")
        try await run(.recordOvertaking("eu", through: first.position + 5, ifHead: head(of: "eu")))
        // The key is that of the newest entry, which only the second check has seen.
        writes[6].key = writes[0].key
        for (seen, code) in [(4, .orderUnknown), (5, nil)] as [(UInt64, HoldfastError.Code?)] {
            var requeue = Requeue()
            requeue.checks = [OrderCheck("eu", queue: first.queue, through: first.position + seen)]
            try await run(.appendRequeued(["eu"], frames([writes[6]]), requeue), refusedWith: code)
        }
        for (seen, code) in [(5, .orderUnknown), (6, nil)] as [(UInt64, HoldfastError.Code?)] {
            let check = OrderCheck("eu", queue: first.queue, through: first.position + seen)
            try await run(.retryChecked(.all, check), refusedWith: code)
        }
    }

    /// Shows whether a discard can hide a dead letter, whether a retry under `parkKey` may exceed a limit, and whether a
    /// response without a receipt makes the store forget an earlier one.
    func recordParkingRules(_ version: UInt32) async throws {
        try await run(.setReplaySettings("eu", ReplaySettings(exhaustion: .parkKey)))
        let writes = newWrites(5)
        try await append(writes, to: "eu")
        try await park(1, of: "eu", cause: .attempts)
        try await run(.dropDead("eu", .all, below: .max))
        try await park(2, of: "eu", cause: .attempts)
        for confirmed in [writes[3].identity, nil] {
            let head = try await head(of: "eu")
            let row = try await machine.store.read { (view) throws(HoldfastError) in try view.regionRow("eu") }
            var batch = SentBatch(queue: head.queue, entries: 1, goneBefore: 0)
            batch.report = DeliveryReport(confirmed: confirmed, resyncs: 0, address: 7, heldBackAt: row?.parkedTotal)
            try await run(.acknowledge("eu", through: head.position, batch: batch, ifEpoch: nil))
        }
        try await run(.setLimits("eu", QueueLimits(entriesMax: 1)))
        try await run(.retryDead("eu", .all, below: .max), refusedWith: version >= 13 ? nil : .full)
        try await run(.setLimits("eu", .unlimited))
        try await run(.dropDead("eu", .all, below: .max))
        try await run(.setReplaySettings("eu", ReplaySettings()))
        for receipts in [.required, .auto] as [ReplaySettings.Receipts] {
            var settings = ReplaySettings()
            settings.receipts = receipts
            try await run(.setReplaySettings("eu", settings))
        }
        try await emptyQueues()
    }
}
