internal import RegionFailover
package import ReplayFormat

/// A sparse index from write identities to the ranges of positions that may contain them.
///
/// Like a zone map, it stores the lowest and highest sequence of each range, so that a search can skip ranges that
/// cannot contain an identity. Positions are never reused, so index entries never become wrong, although they may refer
/// to writes that have left the queue.
package struct IdentityIndex {
    /// One incarnation of an origin, within which sequences have an order.
    fileprivate struct Log: Hashable {
        var origin: RegionID
        var incarnation: UInt64
    }

    fileprivate struct Span {
        var low: UInt64
        var high: UInt64
        var positions: ClosedRange<UInt64>
    }

    fileprivate struct Spans {
        /// The sequence ranges of one origin and incarnation, sorted by queue position.
        var all: [Span] = []
        /// Whether each span's sequences are all higher than the previous span's, which allows a binary search.
        var isRising = true
    }

    private var logs: [Log: Spans] = [:]
    /// The first position that is not in the index yet.
    var next: UInt64 = 0

    package init() {}

    /// Indexes the identities of the writes at `positions`, which must come after all positions indexed so far.
    package mutating func add(_ identities: some Sequence<WriteIdentity>, at positions: ClosedRange<UInt64>) {
        var groups: [(log: Log, sequences: [UInt64])] = []
        var current = 0
        for identity in identities {
            let log = Log(origin: identity.origin, incarnation: identity.incarnation)
            if groups.isEmpty || groups[current].log != log {
                current = groups.firstIndex { $0.log == log } ?? groups.count
                if current == groups.count { groups.append((log, [])) }
            }
            groups[current].sequences.append(identity.sequence)
        }
        for group in groups { logs[group.log, default: Spans()].add(group.sequences.sorted(), at: positions) }
        next = positions.upperBound + 1
    }

    /// Returns the ranges of queue positions that may contain any of `identities`, in ascending order.
    package func candidatePositions(of identities: [WriteIdentity]) -> [ClosedRange<UInt64>] {
        var wanted: [Log: [UInt64]] = [:]
        for identity in identities {
            wanted[Log(origin: identity.origin, incarnation: identity.incarnation), default: []].append(
                identity.sequence
            )
        }
        var places: Set<ClosedRange<UInt64>> = []
        for (log, sequences) in wanted { logs[log]?.collectPositions(of: sequences.sorted(), into: &places) }
        return places.sorted { $0.lowerBound < $1.lowerBound }
    }

    /// Discards the spans before `position` once they make up more than half of all spans.
    mutating func trim(before position: UInt64) {
        for log in Array(logs.keys) { logs[log]?.trim(before: position) }
    }
}

extension IdentityIndex.Spans {
    /// Indexes sorted sequence numbers, and splits them at large gaps into up to 16 spans.
    ///
    /// Large gaps occur if, for example, several counters number the writes of one incarnation.
    fileprivate mutating func add(_ sequences: [UInt64], at positions: ClosedRange<UInt64>) {
        guard var low = sequences.first, let last = sequences.last else { return }
        let gap = max(1, (last - low) / 16)
        var high = low
        for sequence in sequences.dropFirst() {
            if sequence - high > gap {
                add(low, high, at: positions)
                low = sequence
            }
            high = sequence
        }
        add(low, high, at: positions)
    }

    private mutating func add(_ low: UInt64, _ high: UInt64, at positions: ClosedRange<UInt64>) {
        if let last = all.last, last.high >= low { isRising = false }
        all.append(IdentityIndex.Span(low: low, high: high, positions: positions))
    }

    /// Adds the positions of each span that contains one of `sequences`, which are sorted and not empty.
    fileprivate func collectPositions(of sequences: [UInt64], into places: inout Set<ClosedRange<UInt64>>) {
        let start = isRising ? all.partitionPoint { $0.high >= sequences[0] } : 0
        for span in all[start...] {
            if isRising, span.low > sequences[sequences.count - 1] { return }
            let next = sequences.partitionPoint { $0 >= span.low }
            if next < sequences.count, sequences[next] <= span.high { places.insert(span.positions) }
        }
    }

    fileprivate mutating func trim(before position: UInt64) {
        let count = all.partitionPoint { $0.positions.upperBound >= position }
        if count > all.count / 2 { all.removeFirst(count) }
        if all.isEmpty { isRising = true }
    }
}

/// An index of a region's undelivered writes, both queued entries and dead letters.
///
/// The writer builds it lazily when it has to compare duplicates with their originals. It covers only what earlier
/// transactions have stored, and it is discarded with its ``QueueState`` after an abort. It takes about 50 bytes per
/// block.
final class UndeliveredWrites {
    /// A block of the queue, decoded.
    struct Block {
        let positions: ClosedRange<UInt64>
        let entries: FrameEntries

        /// The lowest and highest incarnation and sequence among this block's writes from `origin`; nil if it has none.
        func numbers(of origin: RegionID) -> ClosedRange<SeenRanges.Number>? {
            var range: ClosedRange<SeenRanges.Number>?
            for slot in 0..<entries.count {
                let identity = entries.identity(slot)
                guard identity.origin == origin else { continue }
                let number = SeenRanges.Number(incarnation: identity.incarnation, sequence: identity.sequence)
                range = min(range?.lowerBound ?? number, number)...max(range?.upperBound ?? number, number)
            }
            return range
        }
    }

    /// If more entries than this are unindexed, a binary search by sequence is tried before the index is built.
    var readEntriesMax: UInt64 = 1 << 16

    /// The index of the identities in the queue's blocks.
    var blocks = IdentityIndex()
    /// The index of the identities of the dead letters, which are indexed in groups of up to 256.
    var letters = IdentityIndex()
    /// The most recently decoded block, cached because the next search for a duplicate usually continues in it.
    var last: Block?
    /// The queue position after the most recently matched original of a duplicate, where the next search starts.
    var expected: UInt64 = 0
}
