import HoldfastCore

/// The expected history of one region's queue, which a ``ConservationOracle`` compares with the store.
struct RegionAccount: Sendable {
    /// What the oracle knows about one write: whether its append has returned, and where it was queued.
    struct Fate {
        var isIssued = false
        var isAcknowledged = false
        /// The write's latest position in the queue; 0 if it is unknown.
        var position: UInt64 = 0
        /// The write's first known position, which differs from `position` if it was requeued as a dead letter.
        var appendedAt: UInt64 = 0
        /// The highest position in any receipt when the write was issued; the write's own position must be higher.
        var after: UInt64 = 0
    }

    /// What the oracle knows about one queue position: which write it holds, and whether that was delivered.
    struct Place {
        /// The sequence number of the write at this position; 0 if it is unknown.
        var sequence: UInt64 = 0
        var isReceived = false
        var isDrained = false
    }

    let region: RegionID
    private let source: WriteSource
    private let window: UInt64
    /// `fates` is indexed by sequence number and `places` by position; both start at 1.
    private(set) var fates: [Fate] = [Fate()]
    private(set) var places: [Place] = [Place()]
    /// The position up to which all entries have left the queue, so that receiving one of them again is a violation.
    private var acknowledgedThrough: UInt64 = 0
    /// The highest position in any append receipt.
    private var highestReceiptPosition: UInt64 = 0
    /// The highest position that has been received or drained.
    private var receivedThrough: UInt64 = 0
    /// The positions of the dead letters that the test was about to retry, whose writes may thus get a second position.
    var mayBeRetried: Set<UInt64> = []
    private var drainedCount: UInt64 = 0
    /// The maximum number of entries that the drain in flight may remove; nil if there is no such drain.
    var drainMax: UInt64?
    /// Positions that were damaged on purpose.
    var damaged: [ClosedRange<UInt64>] = []
    private(set) var tally = ConservationTally(issued: 0)

    init(_ region: RegionID, _ source: WriteSource, _ windowEntries: Int) {
        self.region = region
        self.source = source
        window = UInt64(max(1, windowEntries))
    }

    // MARK: Appends

    mutating func recordIssued(_ sequences: Range<UInt64>) {
        while UInt64(fates.count) < sequences.upperBound { fates.append(Fate()) }
        for sequence in sequences {
            fates[Int(sequence)].isIssued = true
            fates[Int(sequence)].after = highestReceiptPosition
        }
    }

    /// Records that an append was refused, so its writes must not appear unless an earlier attempt queued them.
    mutating func recordRefused(_ sequences: Range<UInt64>) {
        for sequence in sequences where fates[Int(sequence)].position == 0 { fates[Int(sequence)].isIssued = false }
    }

    mutating func recordAppended(
        _ sequences: Range<UInt64>,
        firstPosition first: UInt64,
        duplicates: [Int],
        violations: inout ConservationViolations
    ) {
        let duplicates = Set(duplicates)
        var position = first
        for (index, sequence) in sequences.enumerated() {
            if !fates[Int(sequence)].isAcknowledged { tally.acknowledged += 1 }
            fates[Int(sequence)].isAcknowledged = true
            if duplicates.contains(index) { continue }
            recordPosition(of: sequence, at: position, &violations)
            position += 1
        }
        if position > first { highestReceiptPosition = max(highestReceiptPosition, position - 1) }
    }

    /// Records the position of a write, and checks that writes and positions correspond one to one.
    private mutating func recordPosition(
        of sequence: UInt64,
        at position: UInt64,
        _ violations: inout ConservationViolations
    ) {
        guard position > 0, position < 1 << 32 else {
            return violations.add(.outOfOrder, in: region, at: position) { "there is no such position" }
        }
        while UInt64(places.count) <= position { places.append(Place()) }
        let known = places[Int(position)].sequence
        if known == sequence { return }
        guard known == 0 else {
            return violations.add(.outOfOrder, in: region, at: position) {
                "write \(sequence) is here, where write \(known) was appended"
            }
        }
        let before = fates[Int(sequence)].position
        if before != 0, !mayBeRetried.contains(before) {
            violations.add(.doubled, in: region, at: position) { "write \(sequence) is already at position \(before)" }
        }
        let after = fates[Int(sequence)].after
        if position <= after {
            violations.add(.outOfOrder, in: region, at: position) {
                "write \(sequence) is here, but was issued after an append up to position \(after) had returned"
            }
        }
        places[Int(position)].sequence = sequence
        fates[Int(sequence)].position = position
        if fates[Int(sequence)].appendedAt == 0 { fates[Int(sequence)].appendedAt = position }
    }

    private func isIssued(_ sequence: UInt64) -> Bool {
        sequence > 0 && sequence < UInt64(fates.count) && fates[Int(sequence)].isIssued
    }

    // MARK: Deliveries

    mutating func receive(_ run: CrashEvent.Run, isDrain: Bool, _ violations: inout ConservationViolations) {
        for offset in 0..<run.count {
            let (position, sequence) = (run.position + offset, run.sequence + offset)
            recordArrival(at: position, isDrain: isDrain, &violations)
            if isIssued(sequence) {
                recordPosition(of: sequence, at: position, &violations)
            } else {
                violations.add(.notIssued, in: region, at: position) {
                    "write \(sequence) was not issued for the region"
                }
            }
        }
    }

    /// Records a received entry that differs from the issued write.
    mutating func receive(
        foreign identity: WriteIdentity,
        at position: UInt64,
        isDrain: Bool,
        _ violations: inout ConservationViolations
    ) {
        recordArrival(at: position, isDrain: isDrain, &violations)
        reportEntry(foreign: identity, at: position, "was received", &violations)
    }

    private func reportEntry(
        foreign identity: WriteIdentity,
        at position: UInt64,
        _ what: String,
        _ violations: inout ConservationViolations
    ) {
        let name = "write \(identity.sequence) of \(identity.origin), incarnation \(identity.incarnation)"
        let isOurs = identity.origin == source.origin && identity.incarnation == source.incarnation
        if isOurs, isIssued(identity.sequence) {
            violations.add(.changed, in: region, at: position) { "\(name) \(what) with other bytes than were issued" }
        } else {
            violations.add(.notIssued, in: region, at: position) {
                "\(name) \(what), but was never issued for the region"
            }
        }
    }

    private mutating func recordArrival(at position: UInt64, isDrain: Bool, _ violations: inout ConservationViolations)
    {
        guard position > 0, position < 1 << 32 else { return }
        while UInt64(places.count) <= position { places.append(Place()) }
        let wasReceived = places[Int(position)].isReceived
        if position <= acknowledgedThrough {
            violations.add(.doubled, in: region, at: position) {
                "it was received again, after everything up to it had left"
            }
        } else if wasReceived, position + window <= receivedThrough {
            let last = receivedThrough
            violations.add(.doubled, in: region, at: position) {
                "it was received again after position \(last), although at most \(window) can be in flight"
            }
        } else if !wasReceived, position < receivedThrough {
            violations.add(.outOfOrder, in: region, at: position) {
                "it was received for the first time after position \(receivedThrough)"
            }
        }
        if isDrain {
            if !places[Int(position)].isDrained { drainedCount += 1 }
            places[Int(position)].isDrained = true
            acknowledgedThrough = max(acknowledgedThrough, position)
        } else if wasReceived {
            tally.redelivered += 1
        } else {
            tally.received += 1
        }
        places[Int(position)].isReceived = true
        receivedThrough = max(receivedThrough, position)
    }

    mutating func recordAcknowledged(_ position: UInt64) { acknowledgedThrough = max(acknowledgedThrough, position) }

    // MARK: The store

    /// Compares the region's stored contents with the recorded events, and adds a violation for each discrepancy.
    ///
    /// It also determines whether a drain that was interrupted by a crash took effect.
    mutating func compare(_ held: QueueContents, _ violations: inout ConservationViolations) {
        let queue = held.statistics
        if queue.headPosition <= acknowledgedThrough {
            violations.add(.doubled, in: region, at: queue.headPosition) {
                "it is queued, though everything up to position \(acknowledgedThrough) had left"
            }
        }
        while UInt64(places.count) < queue.nextPosition, queue.nextPosition < 1 << 32 { places.append(Place()) }
        compareQueue(held, &violations)
        for letter in held.deadLetters { compare(letter.write, at: letter.position, "is a dead letter", &violations) }
        let count = countDepartures(held, &violations)
        compareAppends(held, unknown: count.unknown, &violations)
        acknowledgedThrough = max(acknowledgedThrough, queue.headPosition - 1)
        let expected: [(String, UInt64, UInt64)] = [
            ("accepted", queue.nextPosition - 1 - min(queue.retried, queue.nextPosition - 1), queue.accepted),
            ("queued", queue.nextPosition - queue.headPosition, queue.entries),
            ("acknowledged", count.acknowledged, queue.acknowledged),
            ("drained", drainedCount, queue.drained), ("dropped", count.dropped, queue.dropped),
            ("dead", UInt64(held.deadLetters.count), queue.dead), ("lost", count.lost, queue.lost),
            ("retried", count.retried, queue.retried),
        ]
        for (name, wanted, found) in expected where wanted != found {
            violations.add(.counter, in: region, at: nil) { "\(name) is \(found), but should be \(wanted)" }
        }
        let gone = [queue.acknowledged, queue.drained, queue.dropped, queue.dead, queue.lost]
        if gone.reduce(queue.entries, &+) != queue.accepted {
            violations.add(.counter, in: region, at: nil) {
                "accepted \(queue.accepted) is not queued \(queue.entries) + acknowledged \(queue.acknowledged) + drained "
                    + "\(queue.drained) + dropped \(queue.dropped) + dead \(queue.dead) + lost \(queue.lost)"
            }
        }
        tally.drained = drainedCount
        tally.dropped = count.dropped
        tally.dead = UInt64(held.deadLetters.count)
        tally.retried = count.retried
    }

    private mutating func compare(
        _ write: OutstandingWrite,
        at position: UInt64,
        _ what: String,
        _ violations: inout ConservationViolations
    ) {
        guard isIssued(write.sequence), write == source.write(write.sequence) else {
            return reportEntry(foreign: write.identity, at: position, what, &violations)
        }
        recordPosition(of: write.sequence, at: position, &violations)
    }

    private mutating func compareQueue(_ held: QueueContents, _ violations: inout ConservationViolations) {
        let queue = held.statistics
        var next = queue.headPosition
        for entry in held.entries {
            if entry.position < next {
                violations.add(.outOfOrder, in: region, at: entry.position) {
                    "it is queued behind position \(next - 1)"
                }
                continue
            }
            reportMissing(next..<entry.position, &violations)
            compare(entry.write, at: entry.position, "is queued", &violations)
            next = entry.position + 1
        }
        if next < queue.nextPosition { reportMissing(next..<queue.nextPosition, &violations) }
    }

    /// Whether the range overlaps deliberate damage, and that damage covers all its positions that are still queued.
    func isDamaged(_ positions: ClosedRange<UInt64>) -> Bool {
        guard damaged.contains(where: { $0.overlaps(positions) }) else { return false }
        var next = max(positions.lowerBound, acknowledgedThrough + 1)
        while next <= positions.upperBound {
            guard let range = damaged.first(where: { $0.contains(next) }) else { return false }
            next = range.upperBound + 1
        }
        return true
    }

    private func isDamaged(_ position: UInt64) -> Bool { damaged.contains { $0.contains(position) } }

    private func reportMissing(_ positions: Range<UInt64>, _ violations: inout ConservationViolations) {
        for position in positions where !isDamaged(position) {
            violations.add(.missing, in: region, at: position) {
                "it is not in the queue, between the cursor and its end"
            }
        }
    }

    private struct Departed {
        var acknowledged: UInt64 = 0
        var dropped: UInt64 = 0
        var lost: UInt64 = 0
        var retried: UInt64 = 0
        /// The number of lost entries that the oracle cannot match to any write that was appended.
        var unknown: UInt64 = 0
    }

    /// Counts the entries that have left the queue by their reason, and reports those that vanished without a record.
    private mutating func countDepartures(_ held: QueueContents, _ violations: inout ConservationViolations) -> Departed
    {
        let queue = held.statistics
        var count = Departed()
        var gone: Set<UInt64> = []
        for range in held.departures {
            if range.isDamage { count.lost += range.entries } else { count.dropped += range.entries }
            for position in range.positions where position < queue.nextPosition {
                gone.insert(position)
                if places[Int(position)].sequence == 0 { count.unknown += 1 }
                if range.isDamage, !isDamaged(position) {
                    violations.add(.missing, in: region, at: position) { "the ledger says that it is \(range.reason)" }
                }
            }
        }
        let dead = Set(held.deadLetters.map(\.position))
        resolveDrain(queue, gone.union(dead))
        for position in 1..<max(1, min(queue.headPosition, UInt64(places.count))) {
            let place = places[Int(position)]
            if gone.contains(position) || dead.contains(position) || place.isDrained { continue }
            if mayBeRetried.contains(position) {
                count.retried += 1
                continue
            }
            count.acknowledged += 1
            guard !place.isReceived else { continue }
            let isAcknowledged = place.sequence > 0 && fates[Int(place.sequence)].isAcknowledged
            violations.add(.missing, in: region, at: position) {
                (isAcknowledged ? "its append had returned, and nobody" : "nobody")
                    + " has received it, nor is it queued, a dead letter, or in the ledger"
            }
        }
        return count
    }

    /// Marks the entries that an interrupted drain removed, if any, as drained.
    ///
    /// The increase in the store's `drained` counter gives their number. They are the last entries before the head of
    /// the queue that are not already known to be lost, dead letters or drained.
    private mutating func resolveDrain(_ queue: QueueStatistics, _ gone: Set<UInt64>) {
        guard let most = drainMax else { return }
        drainMax = nil
        var left = queue.drained > drainedCount ? min(queue.drained - drainedCount, most) : 0
        var position = queue.headPosition
        while left > 0, position > 1 {
            position -= 1
            guard !gone.contains(position), !places[Int(position)].isDrained else { continue }
            places[Int(position)].isDrained = true
            drainedCount += 1
            left -= 1
        }
    }

    /// Checks that each write whose append returned has a position that the queue has assigned.
    private func compareAppends(_ held: QueueContents, unknown: UInt64, _ violations: inout ConservationViolations) {
        var homeless = unknown
        for (sequence, fate) in fates.enumerated() where fate.isAcknowledged {
            if fate.position >= held.statistics.nextPosition {
                violations.add(.missing, in: region, at: fate.position) {
                    "its append had returned, and the queue ends at position \(held.statistics.nextPosition - 1)"
                }
            } else if fate.position == 0 {
                // The write's position is unknown, so it may be one of the lost entries that match no write. Each such
                // entry can account for one write.
                if homeless > 0 {
                    homeless -= 1
                } else {
                    violations.add(.missing, in: region, at: nil) {
                        "write \(sequence): its append had returned, and it is nowhere"
                    }
                }
            }
        }
    }
}
