import HoldfastCore
private import HoldfastPlatform

/// Runs a ``CrashWorkload`` in one process, until it finishes or is killed.
struct CrashWorker {
    /// The operations of the workload.
    enum Operation: Sendable, CaseIterable {
        case append, appendSingles, appendAtOnce, deliver, drain, dropOldest, expire, reject, park, retry, discard,
            transition, configure

        /// The operations to choose from at random; frequent ones are in the list more than once.
        static let share: [Operation] =
            allCases + [.append, .append, .append, .append, .deliver, .deliver, .deliver, .transition]
        /// The operations to choose from at random if the workload has `CrashWorkload.isControl` set.
        static let controlShare: [Operation] = [
            .transition, .transition, .transition, .transition, .configure, .configure, .reject,
        ]
    }

    let controller: RegionFailoverController
    let journal: CrashJournal
    var oracle: ConservationOracle
    var random: SplitMix64

    private mutating func record(_ events: [CrashEvent]) throws(HoldfastError) {
        try journal.append(events)
        for event in events { oracle.apply(event) }
    }

    private mutating func randomRegion() -> RegionID {
        CrashWorkload.regions.randomElement(using: &random) ?? CrashWorkload.regions[0]
    }

    private func entries(of region: RegionID) async throws -> UInt64 {
        try await controller.pendingCount(for: region)
    }

    // MARK: Running the workload

    /// Removes any queue limits that the previous process left set, and retries its unfinished appends.
    mutating func begin() async throws {
        for queue in try await controller.statistics() where queue.limits != .unlimited {
            try await control(.limit(queue.region, .unlimited))
        }
        // Retry the appends that got no response, as a real client would.
        for call in oracle.unansweredCalls { try await append(call, isFirst: false) }
    }

    mutating func perform(_ operation: Operation) async throws {
        switch operation {
        case .append: try await appendSome(to: randomRegion(), [1, 1, 1, 2, 5, 40, 300])
        case .appendSingles: try await appendSingles(to: randomRegion())
        case .appendAtOnce: try await appendConcurrently()
        case .deliver: try await deliver(randomRegion(), batches: Int.random(in: 1...4, using: &random))
        case .drain: try await drain(randomRegion())
        case .dropOldest: try await dropOldest(randomRegion())
        case .expire: try await expire(randomRegion())
        case .reject: try await reject(randomRegion())
        case .park: try await park(randomRegion())
        case .retry: try await retry(randomRegion())
        case .discard: try await discard(randomRegion())
        case .transition: try await transition()
        case .configure: try await configure()
        }
    }

    mutating func deliverAll() async throws {
        for region in CrashWorkload.regions { try await deliver(region, batches: .max, leavesNone: true) }
    }

    // MARK: Appends

    private mutating func appendSome(to region: RegionID, _ counts: [Int]) async throws {
        let isFanOut = Int.random(in: 0..<4, using: &random) == 0
        let regions = isFanOut ? CrashWorkload.regions : [region]
        try await append(try issue(counts.randomElement(using: &random) ?? 1, to: regions), isFirst: true)
    }

    private mutating func issue(_ count: Int, to regions: [RegionID]) throws -> ConservationOracle.Call {
        let (event, call) = oracle.nextIssue(count, to: regions)
        try record([event])
        return call
    }

    private mutating func append(_ call: ConservationOracle.Call, isFirst: Bool) async throws {
        do throws(HoldfastError) {
            let receipts = try await controller.append(call.writes, to: call.regions)
            try record(receipts.map { .appended(call.number, $0) })
        } catch {
            guard error.code == .full else { throw error }
            if isFirst { try record([.refused(call: call.number)]) }
        }
    }

    /// Appends 8 to 30 writes, each in a separate call, so that the store has small blocks to merge.
    private mutating func appendSingles(to region: RegionID) async throws {
        for _ in 0..<Int.random(in: 8...30, using: &random) {
            try await append(try issue(1, to: [region]), isFirst: true)
        }
    }

    /// Makes eight concurrent appends, to exercise group commit.
    private mutating func appendConcurrently() async throws {
        var calls: [ConservationOracle.Call] = []
        for _ in 0..<8 { calls.append(try issue(Int.random(in: 1...3, using: &random), to: [randomRegion()])) }
        let (controller, journal) = (controller, journal)
        let events = try await withThrowingTaskGroup(of: [CrashEvent].self) { group in
            for call in calls {
                group.addTask {
                    let receipts = try await controller.append(call.writes, to: call.regions)
                    let events = receipts.map { CrashEvent.appended(call.number, $0) }
                    try journal.append(events)
                    return events
                }
            }
            return try await group.reduce(into: []) { $0 += $1 }
        }
        for event in events { oracle.apply(event) }
    }

    // MARK: Removing entries

    private mutating func deliver(_ region: RegionID, batches: Int, leavesNone: Bool = false) async throws {
        let most =
            leavesNone ? CrashWorkload.windowEntries : Int.random(in: 1...CrashWorkload.windowEntries, using: &random)
        var left = batches
        for try await batch in controller.batches(for: region, entriesMax: most) {
            try record(CrashEvent.deliveries(batch.entries, from: region, oracle.source, isDrain: false))
            // One time in six, stop without acknowledging the batch, so that its entries stay queued although they were
            // received.
            if !leavesNone, Int.random(in: 0..<6, using: &random) == 0 { return }
            try await batch.acknowledge()
            try record([.acknowledged(region, through: batch.through)])
            left -= 1
            if left == 0 { return }
        }
    }

    private mutating func drain(_ region: RegionID) async throws {
        let most = Int.random(in: 1...40, using: &random)
        if try await entries(of: region) == 0 { try await appendSome(to: region, [5]) }
        try record([.draining(region, max: UInt64(most))])
        let receipt = try await controller.drain(region, max: most)
        try record(
            CrashEvent.deliveries(receipt.entries, from: region, oracle.source, isDrain: true) + [.drainEnded(region)]
        )
    }

    private mutating func dropOldest(_ region: RegionID) async throws {
        if try await entries(of: region) < 2 { try await appendSome(to: region, [40]) }
        let most = try await max(3, entries(of: region) / 2)
        try await control(.limit(region, QueueLimits(entriesMax: most, overflow: .dropOldest)))
        try await append(try issue(3, to: [region]), isFirst: true)
        try await control(.limit(region, .unlimited))
        try await control(.clearResync(region))
    }

    private mutating func expire(_ region: RegionID) async throws {
        if try await entries(of: region) == 0 { try await appendSome(to: region, [5]) }
        try await control(.limit(region, QueueLimits(ageMaxMilliseconds: 0, overflow: .dropOldest)))
        try await control(.tick)
        try await control(.limit(region, .unlimited))
    }

    private mutating func reject(_ region: RegionID) async throws {
        try await control(.limit(region, QueueLimits(entriesMax: 1)))
        try await append(try issue(5, to: [region]), isFirst: true)
        try await control(.limit(region, .unlimited))
    }

    // MARK: Dead letters

    /// Creates dead letters by running the replay service with a receiver that refuses every second entry.
    private mutating func park(_ region: RegionID) async throws {
        if try await entries(of: region) < 8 { try await append(try issue(8, to: [region]), isFirst: true) }
        var settings = ReplaySettings(batchEntriesMax: 1, backoffBaseMilliseconds: 1, backoffMaxMilliseconds: 1)
        settings.attemptsMax = 1
        settings.exhaustion = .park
        try await controller.setReplaySettings(settings, for: region)
        try await control(.resume(region))
        // A delivery counts as a heartbeat, so it would change the state of a failed region without a record in the
        // crash journal. To prevent that, first send a heartbeat that is recorded.
        try await control(.heartbeat(region))
        let receiver = CrashReceiver(region, journal, oracle.source, sends: 6)
        let service = ReplayService(controller, sinks: [region: { batch in try await receiver.receive(batch) }])
        receiver.service.withLock { $0 = service }
        try await service.run()
        receiver.service.withLock { $0 = nil }
        for event in receiver.events.withLock({ $0 }) { oracle.apply(event) }
    }

    private mutating func letters(of region: RegionID) async throws -> [DeadLetter] {
        let letters = try await controller.deadLetters(for: region)
        guard letters.isEmpty else { return letters }
        try await park(region)
        return try await controller.deadLetters(for: region)
    }

    private mutating func retry(_ region: RegionID) async throws {
        let letters = try await letters(of: region)
        try record([.retrying(region, positions: letters.map(\.position))])
        try await controller.retryDeadLetters(region, force: true)
    }

    private mutating func discard(_ region: RegionID) async throws {
        let some = try await letters(of: region).prefix(2)
        try await controller.dropDeadLetters(region, .positions(Set(some.map(\.position))))
    }

    // MARK: Failover

    /// Makes a controller call, and journals its predicted result beforehand and its actual result afterwards.
    private mutating func control(_ call: ControllerCall) async throws {
        let (before, after, words) = try await call.predict(on: controller)
        try record([.controlling(before: before, after: after, words: words)])
        var events: [FailoverEvent] = []
        do throws(HoldfastError) {
            events = try await call.perform(on: controller)
        } catch {
            guard ControllerCall.refusals.contains(error.code) else { throw error }
        }
        try record([
            .controlled(try await ExpectedController(controller), words: ExpectedController.tokens(for: events))
        ])
    }

    private mutating func transition() async throws {
        let region = randomRegion()
        switch Int.random(in: 0..<5, using: &random) {
        case 0:
            try await control(.heartbeat(region))
            try await control(.tick)
        case 1: try await control(.pause(region))
        case 2: try await control(.switchover(region))
        case 3: try await control(.readmit(region))
        default:
            let failed = controller.actingPrimary
            try await control(.demoteAndPromote(failed))
            try await control(.readmit(failed))
        }
        try await control(.resume(region))
    }

    /// Adds the spare region and queues one write for it, or removes that region and its queue if it exists.
    ///
    /// The oracle does not track the spare region.
    private mutating func configure() async throws {
        var wanted = controller.configuration
        if wanted.regions.contains(CrashWorkload.spare) {
            guard controller.actingPrimary != CrashWorkload.spare else { return }
            wanted.regions.removeAll { $0 == CrashWorkload.spare }
            try await control(.configure(wanted))
        } else {
            wanted.regions.append(CrashWorkload.spare)
            try await control(.configure(wanted))
            let write = OutstandingWrite(origin: "other", incarnation: 1, sequence: random.next(), key: "k", value: "v")
            try await controller.append([write], to: CrashWorkload.spare)
        }
    }
}
