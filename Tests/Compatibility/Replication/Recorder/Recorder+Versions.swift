import Holdfast

@testable import HoldfastCore
@testable import RaftApply
@testable import ReplayFormat
@testable import ReplayStore

extension Recorder {
    /// Raises the command version step by step, and repeats the commands whose effect depends on it.
    func recordVersions() async throws {
        try await run(.heartbeat("us"), refusedWith: .notConfigured)
        try await configure(Self.regions)
        for version in 1...FailoverCommand.versionMax {
            if version > 1 { try await run(.raiseVersion(version)) }
            // Version 6 cannot stop the write-ahead log, so each version stops that of the previous one.
            if version > 6 { try await run(.wal(.stop)) }
            try await reuseIdentity(version)
            try await failOverWithOldBacklog()
            try await addAndRemoveRegion(version)
            if version >= 12 { try await recordParkingRules(version) }
            if version >= 6 { try await failDeliveryToPrimary(log: startWALWithMarkedRegion(version), version) }
        }
        try await run(.wal(.stop))
    }

    private func reuseIdentity(_ version: UInt32) async throws {
        var writes = newWrites(1)
        try await append(writes, to: "eu")
        writes[0].value = [0]
        try await append(writes, to: "eu", refusedWith: version >= 2 ? .identityConflict : nil)
    }

    /// Fails over while the queue of `eu`, which would otherwise be promoted, has an old entry.
    private func failOverWithOldBacklog() async throws {
        now = now.advanced(by: 20_000)
        try await run(.demoteAndPromote("us", ifEpoch: epoch))
        try await emptyQueues()
        try await failBack()
    }

    /// Shows at which position a region continues, and whether a move marks it.
    private func addAndRemoveRegion(_ version: UInt32) async throws {
        try await configure(Self.regions + ["sa"])
        try await append(newWrites(3), to: "sa")
        if version >= 6 { try await remove(.move, from: "sa", offsets: 0...1) }
        try await configure(Self.regions)
    }

    private func startWALWithMarkedRegion(_ version: UInt32) async throws -> UInt64 {
        try await run(.setLimits("eu", QueueLimits(entriesMax: 1, overflow: .dropOldest)))
        for _ in 0..<2 { try await append(newWrites(1), to: "eu") }
        try await run(.setLimits("eu", .unlimited))
        try await run(.drain("eu", max: 1))
        if version >= 8 {
            try await run(.wal(.start(nonce: 1)), refusedWith: .replayPending)
            try await run(.clearResync("eu"))
        }
        return try await startWAL()
    }

    /// Shows whether a delivery records an event, and whether a stuck primary is replaced.
    private func failDeliveryToPrimary(log: UInt64, _ version: UInt32) async throws {
        try await appendToWAL(log)
        for region in Self.regions.dropFirst() { try await reportDelivery(to: region, log: log) }
        now = now.advanced(by: 20_000)
        try await run(.setAttempts("us", at: head(of: "us"), 2))
        try await reportDelivery(to: "us", log: log)
        if version >= 8 { try await failBack() }
    }
}
