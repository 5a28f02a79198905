import HoldfastCore
import HoldfastStoreTools
import HoldfastTextFormats

struct ReplaySummary: Sendable {
    /// A range of positions whose entries left the queue without being delivered, and the reason.
    struct Gone: Sendable {
        var positions: ClosedRange<UInt64>
        var reason: LostRow.Reason

        var isDamage: Bool { reason == .damaged || reason == .missing }
    }

    let before: QueueStatistics
    let after: QueueStatistics
    let tally: ReplayReceiver.Tally
    let redelivered: UInt64
    private(set) var gone: [Gone] = []

    /// The maximum number of ranges that the summary lists; the counts include all entries.
    private static let rangesNamed = 1000

    private func increase(of counter: (QueueStatistics) -> UInt64) -> UInt64 {
        let (old, new) = (counter(before), counter(after))
        return new > old ? new - old : 0
    }

    private var region: RegionID { after.region }
    private var received: UInt64 { increase(of: \.acknowledged) }
    private var parked: UInt64 { increase(of: \.dead) }
    var left: UInt64 { after.entries }
    /// The number of entries that were found damaged or missing during the replay.
    var lost: UInt64 { increase(of: \.lost) }
    /// The number of entries that were dropped from the queue during the replay, for example by a limit.
    private var dropped: UInt64 { increase(of: \.dropped) }

    /// Reads which positions were lost or dropped.
    mutating func readLosses(from store: String) throws {
        guard lost > 0 || dropped > 0 else { return }
        var found: [Gone] = []
        try StoreReader.open(store).ledger(of: region) { item in
            // Skip the records that cannot be decoded; `holdfast lost` reports those.
            if case .success((let place, let row)) = item.row, place.queue == after.queue,
                place.first >= before.headPosition, !row.isRemoval
            {
                found.append(Gone(positions: place.first...place.last, reason: row.reason))
            }
            return found.count < Self.rangesNamed
        }
        gone = found
    }

    var json: JSON {
        let gone = gone.map { range in
            JSON.object([
                ("first", range.positions.lowerBound.json), ("through", range.positions.upperBound.json),
                ("reason", range.reason.name.json),
            ])
        }
        return .object([
            ("region", region.json), ("received", received.json), ("batches", tally.received.json),
            ("refused", tally.refused.json), ("unavailable", tally.unavailable.json),
            ("redelivered", redelivered.json), ("parked", parked.json), ("lost", lost.json), ("dropped", dropped.json),
            ("gone", gone.json), ("left", left.json), ("lastFailure", (tally.lastFailure?.json).json),
        ])
    }

    /// The summary as text, without the suggested follow-up commands.
    var sentences: String {
        var text = "Region \(region) has received \(counted(received, "entry", "entries")) in "
        text += "\(counted(tally.received, "batch", "batches")); "
        text += left == 0 ? "the queue is empty." : "\(counted(left, "entry is", "entries are")) left."
        if tally.refused > 0 { text += " Refused: \(counted(tally.refused, "batch", "batches"))." }
        if tally.unavailable > 0 { text += " Could not be reached: \(counted(tally.unavailable, "time"))." }
        if let failure = tally.lastFailure { text += " The last failure: \(failure.text)." }
        if lost > 0 { text += " Lost to damage: \(lost)\(positions(gone.filter(\.isDamage)))." }
        if dropped > 0 { text += " Dropped by a limit: \(dropped)\(positions(gone.filter { !$0.isDamage }))." }
        if parked > 0 { text += " Parked as dead letters: \(parked)." }
        return text
    }

    private func positions(_ ranges: [Gone]) -> String {
        ranges.isEmpty ? "" : " (positions \(positionsText(ranges.map(\.positions), most: 8)))"
    }

    /// The summary as text, with the suggested follow-up commands.
    func text(store: String) -> String {
        var text = "holdfast: \(sentences)"
        if dropped > 0 { text += "\n  holdfast lost \(shellQuoted(store)) --region \(region)" }
        if parked > 0 { text += "\n  holdfast dlq list \(shellQuoted(store)) --region \(region)" }
        return text
    }
}
