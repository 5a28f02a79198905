import Holdfast

@testable import HoldfastCore
@testable import RaftApply
@testable import ReplayFormat

// An application's appends are not in the engine's log, but members of different releases must still derive the same
// state from them. The fixture therefore has the envelopes that each member builds for those calls.

extension Recorder {
    /// Records a call of `RaftPlug.apply(appending:to:at:time:)`.
    func commit(_ writes: [NewWrite] = [.put("k", "v")], to regions: [RegionID], time: Timestamp? = nil) async throws {
        try await apply(CommandEnvelope(decoding: CommittedAppend(writes, to: regions, time: time ?? now).encoded()))
    }

    func recordCommittedAppends() async throws {
        try await emptyQueues()
        try await commitWithJumps()
        try await commitToEmptyQueues()
        try await commitWithEachKindOfTime()
        try await commitBeyondLimits()
        try await commitUnqueuedWrites()
        try await probeUnqueuedList()
    }

    /// Shows when the sequence numbers of two origins jump, and to which time.
    private func commitWithJumps() async throws {
        let start = now
        let steps: [(sessionAt: Int64?, writeAt: Int64)] = [
            (nil, 1000), (nil, 60_999), (nil, 120_999), (200_000, 121_000), (200_000, -1), (0, 5000),
        ]
        for (sessionAt, writeAt) in steps {
            if let sessionAt { try await openSession(nonce: 9, wallTime: start.advanced(by: sessionAt)) }
            for regions: [RegionID] in [["eu"], ["eu", "ap"]] {
                try await commit(to: regions, time: start.advanced(by: writeAt))
            }
        }
    }

    /// Shows that the gaps in an origin's numbers are forgotten only once all of its queues are empty.
    private func commitToEmptyQueues() async throws {
        var time = now
        for drained: [RegionID] in Array(repeating: [], count: 256) + [["eu"], ["eu", "ap"]] {
            for region in drained { try await run(.drain(region, max: .max)) }
            time = time.advanced(by: 60_000)
            try await commit(to: ["eu", "ap"], time: time)
        }
    }

    private func commitWithEachKindOfTime() async throws {
        var deletion = NewWrite.delete("k")
        deletion.clock = [1, 2]
        deletion.timestamp = Timestamp(milliseconds: 9)
        // A member replaces a timestamp in the year 2200 or later with the log's time.
        let year2200 = Timestamp(milliseconds: 7_258_118_400_000)
        for time in [now.advanced(by: 500), now.advanced(by: -500), year2200.advanced(by: -1), year2200] {
            try await commit(to: ["eu"], time: time)
            try await commit([.put("k", "v"), deletion], to: Self.regions, time: time)
        }
        try await emptyQueues()
    }

    private func commitBeyondLimits() async throws {
        for var limits in [QueueLimits(entriesMax: 2), QueueLimits(bytesMax: 5), QueueLimits(ageMaxMilliseconds: 15)] {
            for dropsOldest in [false, true] {
                limits.overflow = dropsOldest ? .dropOldest : .reject
                try await run(.setLimits("eu", limits))
                try await fillAndEmptyQueues()
            }
        }
        try await run(.setLimits("eu", QueueLimits(overflow: .dropOldest)))
        try await run(.setTotalLimits(TotalLimits(entriesMax: 4)))
        try await fillAndEmptyQueues()
        try await run(.setTotalLimits(.unlimited))
    }

    private func fillAndEmptyQueues() async throws {
        for _ in 0..<4 {
            // Expiry uses the log's time. An application's append does not advance it, but a heartbeat does.
            try await run(.heartbeat("us"))
            try await commit(to: ["eu", "ap"], time: now.advanced(by: 10))
        }
        try await emptyQueues()
    }

    private func commitUnqueuedWrites() async throws {
        let oversized = NewWrite.put(Array(repeating: 1, count: OutstandingWrite.keySizeMax + 1), [])
        try await commit([.put("a", "v"), oversized, .put("b", "v")], to: ["eu", "af"])
        // The first addition marks the region as needing a resync. After the second, its writes get another origin.
        for _ in 0..<2 {
            try await configure(Self.regions + ["af"])
            try await commit(to: ["af"])
            try await emptyQueues()
            try await configure(Self.regions)
        }
    }

    /// Checks the list of unqueued writes through `clearResync`, because the digest does not cover that list.
    ///
    /// For a region that is not configured, the command succeeds only if the region is in the list.
    private func probeUnqueuedList() async throws {
        // This region has been listed since the first append in main.swift.
        try await run(.clearResync("before-configuration"))
        _ = try await startWAL()
        try await commit(to: ["eu", "during-wal"])
        try await run(.wal(.stop))
        try await run(.clearResync("during-wal"))

        // A full list evicts its least recently updated region. One append updates its regions in byte order.
        let regions = (0..<UnqueuedWrites.recordsMax).map { RegionID(stringLiteral: "unknown-\($0)") }.sorted()
        try await commit(to: regions)
        try await commit(to: [regions[0]])
        try await commit(to: ["one-too-many"])
        try await run(.clearResync(regions[0]))
        try await run(.clearResync(regions[1]), refusedWith: .unknownRegion)
        try await run(.clearResync(regions[2]))
    }
}
