internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Finds writes that are queued twice or missing from the deduplication table, in bounded memory.
///
/// Sequence numbers are stored as runs of consecutive values. When an origin has too many runs, the lowest ones are
/// evicted, as in the store's own deduplication window. A duplicate of a write in an evicted run goes undetected.
struct QueuedIdentities {
    typealias Number = SeenRanges.Number

    /// The first duplicate and the first unrecorded write found among the queued writes of one origin.
    struct Origin {
        private(set) var twice: Number?
        private(set) var unrecorded: Number?
        private let seen: SeenRanges
        private var runs: [(first: Number, last: UInt64)] = []

        fileprivate init(_ seen: SeenRanges) { self.seen = seen }

        fileprivate mutating func add(_ number: Number) {
            if unrecorded == nil, !seen.contains(number), !(seen.floor.map { number <= $0 } ?? false) {
                unrecorded = number
            }
            if let last = runs.last, last.first.incarnation == number.incarnation, last.last < .max,
                last.last + 1 == number.sequence
            {
                runs[runs.count - 1].last = number.sequence
                return
            }
            runs.append((number, number.sequence))
            if runs.count >= 2 * StoreLimits.seenRangesMax { merge() }
        }

        fileprivate mutating func merge() {
            var merged: [(first: Number, last: UInt64)] = []
            for run in runs.sorted(by: { $0.first < $1.first }) {
                guard let last = merged.last, last.first.incarnation == run.first.incarnation,
                    last.last == .max || last.last + 1 >= run.first.sequence
                else {
                    merged.append(run)
                    continue
                }
                if last.last >= run.first.sequence { twice = twice ?? run.first }
                merged[merged.count - 1].last = max(last.last, run.last)
            }
            runs = merged.suffix(StoreLimits.seenRangesMax)
        }
    }

    private let seen: [RegionID: SeenRanges]
    private var origins: [(name: RegionID, state: Origin)] = []
    private var indices: [RegionID: Int] = [:]
    /// The index of the most recently used origin, which saves a dictionary lookup for most entries.
    private var current = 0

    /// Creates a checker for a queue whose deduplication table has the identities `seen`, by origin.
    init(_ seen: [RegionID: SeenRanges]) { self.seen = seen }

    mutating func add(_ identity: WriteIdentity) {
        let name = identity.origin
        if origins.isEmpty || origins[current].name != name {
            current = indices[name] ?? origins.count
            if current == origins.count {
                indices[name] = current
                origins.append((name, Origin(seen[name] ?? SeenRanges(floor: nil))))
            }
        }
        origins[current].state.add(Number(identity))
    }

    var results: [(name: RegionID, state: Origin)] {
        var results = origins
        for index in results.indices { results[index].state.merge() }
        return results
    }
}
