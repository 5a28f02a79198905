public import HoldfastCore
internal import HoldfastStoreTools
private import ReplayStore

/// Compares a store with the writes that a test issued, and reports each mistake of the store.
///
/// The oracle issues writes, records what became of them, and expects this:
///
/// - Each write whose append returned is in exactly one place: it was received, is queued, is a dead letter, or is
///   recorded among the lost entries.
/// - Received writes have the issued bytes, in the order of the appends. If a call was issued after another one had
///   returned, its writes come after those of the other call.
/// - The writes of one call are neighbours, in the order of the call. They are all in each region of the call, or none
///   is in any, even if the caller got no response.
/// - Only writes that were in flight are received twice.
/// - No write appears that was not issued.
/// - For each region, accepted = queued + acknowledged + drained + dropped + dead + lost, and each counter equals the
///   oracle's own count.
///
/// ```swift
/// var oracle = ConservationOracle(seed: 1, regions: ["eu"])
/// let call = oracle.issue(100, to: ["eu"])
/// oracle.appended(call, try await controller.append(call.writes, to: call.regions))
/// for try await batch in controller.batches(for: "eu", entriesMax: 10) {
///     oracle.received(batch)
///     oracle.acknowledged(try await batch.acknowledge(), batch)
/// }
/// await controller.close()
/// let violations = try oracle.violations(storeAt: path)
/// ```
///
/// Report each step to the oracle after it has happened. Only ``issue(_:to:)``, ``willDrain(_:max:)`` and
/// ``willRetry(_:of:)`` come before their step: if the process dies during the step, it may have happened or not, and
/// the next comparison with the store decides. The oracle follows one receiver for each region, whose batches have at
/// most ``windowEntries`` entries. It is a value: keep it outside of the process that is killed.
public struct ConservationOracle: Sendable {
    /// A call of `append`, with the writes that were issued for it.
    public struct Call: Sendable, Hashable {
        /// The call's number, from 1.
        public var number: UInt64
        /// The regions to whose queues the writes are appended.
        public var regions: [RegionID]
        /// The writes to append, in order.
        public var writes: [OutstandingWrite]
    }

    /// The maximum number of entries in a batch, which also limits how many may be redelivered after a crash.
    public let windowEntries: Int
    let source: WriteSource
    var accounts: [RegionID: RegionAccount] = [:]
    var violations = ConservationViolations()
    private struct OpenCall {
        var regions: [RegionID]
        var sequences: Range<UInt64>
        /// The regions of this append for which no receipt has been recorded yet.
        var unanswered: [RegionID]
    }

    /// The appends that were issued but have not returned, by call number.
    private var open: [UInt64: OpenCall] = [:]
    /// The appends whose receipts reported duplicates because an earlier attempt had queued their writes, by call
    /// number.
    ///
    /// The next comparison with the store verifies that the earlier attempt was atomic.
    private var repeated: [UInt64: OpenCall] = [:]
    private var nextCall: UInt64 = 1
    private var nextSequence: UInt64 = 1

    /// Creates an oracle that has issued nothing.
    ///
    /// - Parameters:
    ///   - seed: The seed of the writes: the same seed gives the same writes.
    ///   - regions: The regions that the oracle follows. The store may have others, which get none of its writes.
    ///   - origin: The origin of the writes.
    ///   - incarnation: The incarnation of the writes.
    ///   - windowEntries: The most entries in a batch.
    public init(
        seed: UInt64,
        regions: [RegionID],
        origin: RegionID = "oracle",
        incarnation: UInt64 = 1,
        windowEntries: Int = 256
    ) {
        source = WriteSource(seed: seed, origin: origin, incarnation: incarnation)
        self.windowEntries = windowEntries
        for region in regions { accounts[region] = RegionAccount(region, source, windowEntries) }
    }

    // MARK: Steps of the test

    /// Makes new writes for a call of `append`.
    ///
    /// From this moment the writes may appear in the queues of `regions`. The oracle must follow all of these regions.
    public mutating func issue(_ count: Int, to regions: [RegionID]) -> Call {
        let (event, call) = nextIssue(count, to: regions)
        apply(event)
        return call
    }

    /// Returns the append that `issue(_:to:)` would generate next, and its `issued` event, without recording it.
    package func nextIssue(_ count: Int, to regions: [RegionID]) -> (CrashEvent, Call) {
        let sequences = nextSequence..<(nextSequence + UInt64(max(0, count)))
        let call = Call(number: nextCall, regions: regions, writes: sequences.map(source.write))
        return (.issued(call: nextCall, regions: regions, sequences: sequences), call)
    }

    /// Records that an append has returned, which acknowledges all of its writes, duplicates too.
    public mutating func appended(_ call: Call, _ receipts: [AppendReceipt]) {
        for receipt in receipts { apply(.appended(call.number, receipt)) }
    }

    /// Records that an append was refused, so that the store has none of its writes.
    ///
    /// Do not use this for an append whose outcome is unknown, or for a retry of such an append, because the store may
    /// have its writes.
    public mutating func refused(_ call: Call) { apply(.refused(call: call.number)) }

    /// Records that a receiver got a batch; call it before the batch is acknowledged.
    public mutating func received(_ batch: ReplayBatch) { received(batch.entries, from: batch.region) }

    /// Records that a receiver got entries from the head of a region's queue, which are not acknowledged yet.
    public mutating func received(_ entries: some Collection<QueueEntry>, from region: RegionID) {
        for event in CrashEvent.deliveries(entries, from: region, source, isDrain: false) { apply(event) }
    }

    /// Records that the acknowledgement of a batch has returned.
    public mutating func acknowledged(_ receipt: AcknowledgeReceipt, _ batch: ReplayBatch) {
        apply(.acknowledged(receipt.region, through: batch.through))
    }

    /// Announces a drain of at most `max` entries from a region's queue.
    public mutating func willDrain(_ region: RegionID, max: Int) { apply(.draining(region, max: UInt64(max))) }

    /// Records that a drain has returned.
    public mutating func drained(_ receipt: DrainReceipt, from region: RegionID) {
        for event in CrashEvent.deliveries(receipt.entries, from: region, source, isDrain: true) { apply(event) }
        apply(.drainEnded(region))
    }

    /// Announces that dead letters will be queued again; nothing else may be appended to the region meanwhile.
    public mutating func willRetry(_ letters: [DeadLetter], of region: RegionID) {
        apply(.retrying(region, positions: letters.map(\.position)))
    }

    /// Announces that the test will corrupt the entries at `positions`, so that their loss is not a violation.
    public mutating func willDamage(_ positions: ClosedRange<UInt64>, of region: RegionID) {
        apply(.damaging(region, positions))
    }

    // MARK: Results

    /// Calls of `append` that got no response, and can be retried.
    public var unansweredCalls: [Call] {
        open.sorted { $0.key < $1.key }.map { number, call in
            Call(number: number, regions: call.unanswered, writes: call.sequences.map(source.write))
        }
    }

    /// Checks a closed store in full, and compares it with the recorded steps.
    ///
    /// The comparison also determines whether the operations that a crash interrupted took effect, so call this method
    /// after each crash, before the store is used again. You can call it at any time, and repeatedly. A violation that
    /// was found once is also returned by every later call.
    ///
    /// - Parameter path: The store's directory. This process must not have the store open.
    /// - Returns: Every violation so far, in the order in which they were found; none if the store is right.
    /// - Throws: `HoldfastError` if there is no store that can be read.
    public mutating func violations(storeAt path: String) throws(HoldfastError) -> [ConservationViolation] {
        let report = try StoreCheck.run(path, level: .full)
        for finding in report.findings where finding.severity == .error && !isExpected(finding) {
            violations.add(.damaged, in: finding.region, at: finding.first) { "\(finding.code): \(finding.message)" }
        }
        return violations(in: try QueueContents.read(storeAt: path))
    }

    /// Whether a finding of the store check concerns only positions that the test has damaged on purpose.
    private func isExpected(_ finding: StoreCheck.Finding) -> Bool {
        guard let region = finding.region, let first = finding.first else { return false }
        return accounts[region]?.isDamaged(first...max(first, finding.last ?? first)) == true
    }

    /// Compares the contents of a store's regions with the recorded steps.
    ///
    /// - Returns: Every violation so far.
    public mutating func violations(in contents: [RegionID: QueueContents]) -> [ConservationViolation] {
        for region in accounts.keys.sorted() {
            guard let held = contents[region] else {
                violations.add(.missing, in: region, at: nil) { "the region is not in the store" }
                continue
            }
            accounts[region]?.compare(held, &violations)
        }
        let calls = open.merging(repeated) { $1 }
        for number in calls.keys.sorted() { if let call = calls[number] { checkAtomicity(of: call, in: contents) } }
        repeated = [:]
        return violations.all
    }

    /// Checks that an interrupted append was atomic: either all its writes are in all its regions, or none is in any.
    private mutating func checkAtomicity(of call: OpenCall, in contents: [RegionID: QueueContents]) {
        var somewhere = call.regions.first { !call.unanswered.contains($0) }
        var nowhere: [RegionID] = []
        for region in call.regions where contents[region] != nil {
            switch accounts[region]?.trace(of: call.sequences, &violations) {
            case .found: somewhere = region
            case .nothing where call.unanswered.contains(region): nowhere.append(region)
            default: break
            }
        }
        guard let somewhere, let first = call.sequences.first else { return }
        for region in nowhere {
            violations.add(.missing, in: region, at: nil) {
                "write \(first) and the rest of its call are in region \(somewhere), but not in this region"
            }
        }
    }

    /// The counts of what happened to the issued writes, summed over all regions.
    public var tally: ConservationTally {
        accounts.values.reduce(into: ConservationTally(issued: nextSequence - 1)) { $0.add($1.tally) }
    }

    /// Updates the oracle's expectations with an event of the test, which may have been read from a crash journal.
    package mutating func apply(_ event: CrashEvent) {
        switch event {
        case .issued(let call, let regions, let sequences):
            nextCall = max(nextCall, call + 1)
            nextSequence = max(nextSequence, sequences.upperBound)
            open[call] = OpenCall(regions: regions, sequences: sequences, unanswered: regions)
            for region in regions { accounts[region]?.recordIssued(sequences) }
        case .answered(let call, let region, let first, let duplicates):
            guard var answered = open[call] else { return }
            accounts[region]?.recordAppended(
                answered.sequences,
                firstPosition: first,
                duplicates: duplicates,
                violations: &violations
            )
            answered.unanswered.removeAll { $0 == region }
            open[call] = answered.unanswered.isEmpty ? nil : answered
            if !duplicates.isEmpty { repeated[call] = answered }
        case .refused(let call):
            guard let refused = open.removeValue(forKey: call) else { return }
            for region in refused.unanswered { accounts[region]?.recordRefused(refused.sequences) }
        case .received(let region, let run): accounts[region]?.receive(run, isDrain: false, &violations)
        case .drained(let region, let run): accounts[region]?.receive(run, isDrain: true, &violations)
        case .foreign(let region, let position, let identity, let isDrain):
            accounts[region]?.receive(foreign: identity, at: position, isDrain: isDrain, &violations)
        case .acknowledged(let region, let through): accounts[region]?.recordAcknowledged(through)
        case .draining(let region, let max): accounts[region]?.drainMax = max
        case .drainEnded(let region): accounts[region]?.drainMax = nil
        case .retrying(let region, let positions): accounts[region]?.mayBeRetried.formUnion(positions)
        case .damaging(let region, let positions): accounts[region]?.damaged.append(positions)
        case .opened, .closed, .controlling, .controlled: break
        }
    }
}

/// Counts of what happened to the writes of a ``ConservationOracle``.
public struct ConservationTally: Sendable, Hashable {
    /// The number of writes that the oracle generated.
    public var issued: UInt64
    /// The number of writes whose append returned, counted once for each region.
    public var acknowledged: UInt64 = 0
    /// The number of distinct entries that a receiver got in batches.
    public var received: UInt64 = 0
    /// The number of times that an entry was delivered to a receiver again.
    public var redelivered: UInt64 = 0
    /// The number of entries that were drained.
    public var drained: UInt64 = 0
    /// The number of entries that the store records as lost for a reason other than damage, such as being dropped.
    public var dropped: UInt64 = 0
    /// The number of dead letters at the last comparison with the store.
    public var dead: UInt64 = 0
    /// The number of dead letters that were queued again.
    public var retried: UInt64 = 0

    /// Creates a tally in which every count except `issued` is 0.
    public init(issued: UInt64) { self.issued = issued }

    /// Adds each count of another tally to the corresponding count of this one.
    public mutating func add(_ other: Self) {
        issued += other.issued
        acknowledged += other.acknowledged
        received += other.received
        redelivered += other.redelivered
        drained += other.drained
        dropped += other.dropped
        dead += other.dead
        retried += other.retried
    }
}
