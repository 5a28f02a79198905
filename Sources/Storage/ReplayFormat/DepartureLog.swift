private import HoldfastBytes
internal import RegionFailover

/// The writes that have left one queue without being delivered: a row `departures/N` of the superblock.
///
/// The table `lost` has only positions, and no row for entries that were drained, or for dead letters that were queued
/// again. This log adds the identities of the writes, and the positions that `lost` omits.
///
/// Deliveries are not logged, so they cost nothing: a write that has left the queue and is not in the log was
/// delivered. That conclusion needs a complete log, which a reader verifies by comparing the log's counts with the
/// region's counters. Earlier releases ignore the row, and so leave it incomplete.
package struct DepartureLog: Sendable, Hashable {
    package enum Reason: UInt8, Sendable {
        /// Several ranges were merged to save space, so the range can also cover writes that were delivered.
        case uncertain = 0
        case dropped = 1
        case expired = 2
        case discarded = 3
        case deleted = 4
        case drained = 5
        case moved = 6
        case retried = 7

        /// The maximum number of ranges (runs) that the log keeps after one with this reason has been added.
        ///
        /// The limit is lower for reasons that can occur in every transaction, because each change rewrites the whole
        /// row.
        fileprivate var runsMax: Int { [.dropped, .expired, .drained].contains(self) ? 256 : DepartureLog.runsMax }
    }

    /// One incarnation of an origin.
    private struct Source: Hashable {
        var origin: RegionID
        var incarnation: UInt64
    }

    /// A range of sequence numbers of one `source`, or of queue positions if that is nil, with their reason to leave.
    private struct Run: Hashable {
        var source: Source?
        var numbers: ClosedRange<UInt64>
        var reason: Reason
    }

    package static let keyPrefix = Key.text("departures/")
    private static let runsMax = 2048

    /// The logged ranges of sequence numbers and positions, oldest first.
    private var runs: [Run] = []
    /// The number of logged identities; in a complete log, the sum of the region's counters `drained` and `dropped`.
    package private(set) var identityCount: UInt64 = 0
    /// The number of logged positions; in a complete log, the sum of the region's counters `drained` and `retried`.
    package private(set) var positionCount: UInt64 = 0

    package init() {}

    package static func key(queue: UInt32) -> [UInt8] { keyPrefix + "\(queue)".utf8 }

    /// Parses the queue number from a superblock key of the form `departures/N`; nil for any other key.
    static func queue(of key: [UInt8]) -> UInt32? {
        key.starts(with: keyPrefix) ? UInt32(String(decoding: key.dropFirst(keyPrefix.count), as: UTF8.self)) : nil
    }

    package func reason(of identity: WriteIdentity) -> Reason? {
        reason(identity.sequence, Source(origin: identity.origin, incarnation: identity.incarnation))
    }

    package func reason(at position: UInt64) -> Reason? { reason(position, nil) }

    /// The ranges of positions that are recorded with `reason`.
    package func positions(_ reason: Reason) -> [ClosedRange<UInt64>] {
        runs.filter { $0.source == nil && $0.reason == reason }.map(\.numbers)
    }

    private func reason(_ number: UInt64, _ source: Source?) -> Reason? {
        runs.last { $0.source == source && $0.numbers.contains(number) }?.reason
    }

    package mutating func add(_ identity: WriteIdentity, _ reason: Reason) {
        let source = Source(origin: identity.origin, incarnation: identity.incarnation)
        identityCount &+= 1
        add(Run(source: source, numbers: identity.sequence...identity.sequence, reason: reason))
    }

    package mutating func add(positions: ClosedRange<UInt64>, _ reason: Reason) {
        positionCount &+= positions.upperBound - positions.lowerBound &+ 1
        add(Run(source: nil, numbers: positions, reason: reason))
    }

    mutating func shiftPositions(by offset: UInt64) {
        for (index, run) in runs.enumerated() where run.source == nil {
            runs[index].numbers = run.numbers.shifted(by: offset)
        }
    }

    private mutating func add(_ run: Run) {
        if let last = runs.lastIndex(where: { $0.source == run.source }), runs[last].reason == run.reason,
            runs[last].numbers.upperBound < .max, runs[last].numbers.upperBound + 1 == run.numbers.lowerBound
        {
            runs[last].numbers = runs[last].numbers.lowerBound...run.numbers.upperBound
            return
        }
        runs.append(run)
        if runs.count > run.reason.runsMax { shrink(to: run.reason.runsMax) }
    }

    /// Shortens the log by merging the older ranges of each source into one that covers them all, marked `uncertain`.
    private mutating func shrink(to countMax: Int) {
        var unions: [Run] = []
        for run in runs.dropLast(countMax / 2) {
            guard let index = unions.firstIndex(where: { $0.source == run.source }) else {
                unions.append(run)
                continue
            }
            let (one, other) = (unions[index].numbers, run.numbers)
            unions[index].numbers = min(one.lowerBound, other.lowerBound)...max(one.upperBound, other.upperBound)
            unions[index].reason = .uncertain
        }
        // If too many merged ranges remain, discard the oldest. Decrement a count for each, so that the counts no
        // longer match the region's counters and readers can detect that the log is incomplete.
        for run in unions.dropLast(countMax / 4) {
            if run.source == nil { positionCount &-= 1 } else { identityCount &-= 1 }
        }
        runs = Array(unions.suffix(countMax / 4) + runs.suffix(countMax / 2))
    }

    package func encoded() -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.append(bigEndian: identityCount)
        bytes.append(bigEndian: positionCount)
        for run in runs {
            bytes.append(run.reason.rawValue)
            bytes.append(range: run.numbers)
            bytes.append(run.source == nil ? 0 : 1)
            guard let source = run.source else { continue }
            bytes.append(region: source.origin)
            bytes.append(bigEndian: source.incarnation)
        }
        return bytes
    }

    package init(decoding fields: Span<UInt8>) throws(FormatError) {
        var reader = ByteReader(fields)
        identityCount = try reader.number(UInt64.self, "identities")
        positionCount = try reader.number(UInt64.self, "positions")
        while reader.remaining > 0 {
            guard runs.count < Self.runsMax, let reason = Reason(rawValue: try reader.byte("reason")) else {
                throw FormatError("the log of departures has too many runs, or an unknown reason")
            }
            var run = Run(source: nil, numbers: try reader.range(), reason: reason)
            if try reader.flag("identities") {
                let origin = try reader.region("origin")
                run.source = Source(origin: origin, incarnation: try reader.number(UInt64.self, "incarnation"))
            }
            runs.append(run)
        }
    }
}
