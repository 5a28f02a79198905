import Holdfast

@testable import HoldfastCore
@testable import RaftApply
@testable import ReplayFormat
@testable import ReplayStore

extension Recorder {
    /// Records appends, acknowledgements and the settings of the replay.
    func recordQueues() async throws {
        var writes = newWrites(8)
        // This value makes the frame a compressed one.
        writes[0].value = Array(repeating: 7, count: 500)
        writes[6].timestamp = now
        writes[6].clock = [1, 2]
        writes[7].kind = .delete
        writes[7].value = []
        try await run(.append(["eu", "ap"], frames(writes), ifEpoch: epoch))
        try await append(newWrites(1) + writes[1...2], to: "eu")
        try await run(.appendFromOutbox(["eu", "ap"], frames(newWrites(2))))
        let head = try await head(of: "ap")
        let batch = SentBatch(queue: head.queue, entries: 2, goneBefore: 0)
        try await run(.acknowledge("ap", through: head.position + 1, batch: batch, ifEpoch: epoch))
        try await run(.acknowledge("ap", through: head.position + 2, batch: nil, ifEpoch: nil))
        try await run(.acknowledge("ap", through: 9999, batch: nil, ifEpoch: nil), refusedWith: .positionOutOfRange)
        try await run(.take("ap", through: self.head(of: "ap")))
        try await run(.take("ap", through: .init(queue: 99, position: 1)), refusedWith: .staleToken)
        for exhaustion in ReplaySettings.Exhaustion.allCases {
            let settings = ReplaySettings(
                entriesPerSecondMax: 50,
                bytesPerSecondMax: 6000,
                timeoutMilliseconds: 700,
                attemptsMax: 8,
                exhaustion: exhaustion
            )
            try await run(.setReplaySettings("eu", settings))
        }
        for until in [nil, now.advanced(by: 5000)] {
            try await run(.pause("eu", reason: "maintenance", until: until))
            try await run(.resume("eu", until: until))
        }
        try await emptyQueues()
    }

    /// Records the boundaries of appends, and what a region has responded.
    func recordDeliveries() async throws {
        var writes = newWrites(300)
        writes[290].endsAppend = true
        try await run(.append(["eu"], LogFrame.build(writes, enqueuedAt: now, level: 1), ifEpoch: nil))
        try await park(1, of: "eu", cause: .attempts)
        let head = try await head(of: "eu")
        try await run(
            .recordFailure("eu", DeliveryRecord.Failure(position: head.position, at: now, text: "status 422"))
        )
        var (batch, settings) = (SentBatch(queue: head.queue, entries: 2, goneBefore: 0), ReplaySettings())
        batch.report = DeliveryReport(confirmed: writes[2].identity, resyncs: 0, address: 7, heldBackAt: 0)
        try await run(.acknowledge("eu", through: head.position + 1, batch: batch, ifEpoch: nil))
        batch.isRoutine = true
        try await run(.acknowledge("eu", through: head.position + 3, batch: batch, ifEpoch: nil))
        for resyncs in 0...9 as ClosedRange<UInt32> { try await run(.recordMissingWrite("eu", resyncs: resyncs)) }
        try await run(.clearResync("eu"))
        for receipts in ReplaySettings.Receipts.allCases.reversed() {
            settings.receipts = receipts
            try await run(.setReplaySettings("eu", settings))
        }
        try await run(.dropDead("eu", .all, below: .max))
        try await emptyQueues()
    }

    /// Records what a store does when it learns that it, or an outbox, has gone back.
    func recordLostData() async throws {
        for nonce in [1, 1, 2] as [UInt64] { try await run(.identifyOutbox("eu", .init(cluster: 7, nonce: nonce))) }
        try await run(.clearResync("eu", force: true))
        var writes = newWrites(1)
        try await append(writes, to: "eu")
        for ahead in [0, 3] as [UInt64] { try await run(.recordEpochSeen((epoch ?? 0) + ahead)) }
        try await run(.clearResync("us"))
        try await run(.clearResync("eu"), refusedWith: .replayPending)
        try await emptyQueues()
        writes[0].value = [0]
        try await append(writes, to: "eu", refusedWith: .identityConflict)
    }

    /// Records the refusals of appends, whose outcomes contain the name of the limit.
    func recordLimits() async throws {
        try await append(newWrites(3), to: "eu")
        for limits in [QueueLimits(entriesMax: 3), QueueLimits(bytesMax: 2), QueueLimits(ageMaxMilliseconds: 1)] {
            try await run(.setLimits("eu", limits))
            try await append(newWrites(1), to: "eu", refusedWith: .full)
        }
        try await run(.setLimits("eu", QueueLimits(entriesMax: 2, overflow: .dropOldest, sharePercent: 30)))
        try await run(.dropExcess("eu"))
        try await run(.setLimits("eu", QueueLimits(overflow: .dropOldest)))
        try await park(1, of: "eu", cause: .attempts)
        for limits in [TotalLimits(entriesMax: 1), TotalLimits(bytesMax: 6)] {
            try await run(.setTotalLimits(limits))
            try await append(newWrites(2), to: "ap", refusedWith: .full)
            try await run(.retryDead("eu", .all, below: 9999), refusedWith: .full)
        }
        try await run(.setTotalLimits(.unlimited))
        let limited = FailoverCommand.setTotalLimits(TotalLimits(entriesMax: 9))
        try await run(limited.with(.init(ifSettings: .setTotalLimits(.unlimited))))
        try await run(limited.with(.init(ifSettings: .setTotalLimits(.unlimited))), refusedWith: .illegalTransition)
        try await run(.withContext(.setTotalLimits(.unlimited), .init(ifSettings: limited)))

        let incarnations = (1...18).map {
            OutstandingWrite(origin: "ap", incarnation: $0, sequence: 5, key: "k", value: "v")
        }
        try await append(incarnations, to: "eu")
        try await emptyQueues()
        try await append([incarnations[0]], to: "eu", refusedWith: .identityBelowFloor)
        let huge = LogFrame(isCompressed: true, contentLength: 16 << 20, bytes: [])
        try await run(.append(["eu"], Array(repeating: huge, count: 9), ifEpoch: nil), refusedWith: .tooLarge)
        try await run(.append([], frames(newWrites(1)), ifEpoch: nil), refusedWith: .invalidConfiguration)
        try await append(newWrites(1), to: "xx", refusedWith: .unknownRegion)
    }

    /// Records what an operator does with dead letters and queued entries.
    func recordOperations() async throws {
        let writes = newWrites(14)
        try await append(writes, to: "eu")
        let first = try await head(of: "eu").position
        for cause in DeadRow.Cause.allCases { try await park(2, of: "eu", cause: cause) }
        try await run(.retryDead("eu", .positions([first, first + 2]), below: 9999))
        try await run(.dropDead("eu", .key(writes[1].key), below: 9999))
        try await remove(.drop, from: "eu", offsets: 1...2)
        try await remove(.park, from: "eu", offsets: 4...5)
        try await remove(.move, from: "eu", offsets: 7...8, isSelective: true)
        try await run(.dropDead("eu", .all, below: 9999))

        let receipt = MoveReceipt(queue: try await head(of: "ap").queue, source: "store/2#3 4", through: 19)
        var sources = [Requeue.Source(Provenance(queue: 2, position: 18, isFirst: true), count: 2)]
        sources[0].start.time = now
        try await run(.appendRequeued(["ap"], frames(newWrites(2)), Requeue(receipt: receipt, sources: sources)))
        sources = [.init(Provenance(store: StoreID(high: 5, low: 6), queue: 4, position: 30, isFirst: false), count: 1)]
        try await run(.appendRequeued(["ap"], frames(newWrites(1)), Requeue(sources: sources)))
    }

    func park(_ count: UInt64, of region: RegionID, cause: DeadRow.Cause) async throws {
        let head = try await head(of: region)
        let positions = head.position...(head.position + count - 1)
        let attempts: UInt32 = cause == .attempts ? 8 : 0
        try await run(
            .park(
                region,
                .init(queue: head.queue, positions: positions, cause: cause, attempts: attempts, reason: "422")
            )
        )
    }

    /// Removes the entries at `offsets` from the head of a queue.
    func remove(
        _ action: Removal.Action,
        from region: RegionID,
        offsets: ClosedRange<UInt64>,
        isSelective: Bool = false
    ) async throws {
        let head = try await head(of: region)
        let positions = (head.position + offsets.lowerBound)...(head.position + offsets.upperBound)
        let intent = Removal.Intent(
            action,
            region,
            queue: head.queue,
            positions: positions,
            target: action == .move ? "ap" : "",
            cause: LeadCause(by: "operator", reason: "cleanup")
        )
        try await run(.remove(RemovalStep(intent, [positions], isSelective: isSelective)))
    }
}
