import ReplayStore

/// The sizes of the log's untrimmed entries.
///
/// Reading a long log again would burden the engine. Each member therefore publishes a ``summary`` in its report, and
/// continues from that after a restart.
struct LogGrowth: Sendable {
    /// A run of consecutive entries.
    struct Span: Sendable, Hashable {
        /// The index of the last entry.
        var index: UInt64
        var entries: UInt64
        var bytes: UInt64
    }

    /// A summary merges entries into spans of at most this fraction of the log, so it has at most twice as many spans.
    private static let summaryFraction: UInt64 = 6

    /// The running totals up to each untrimmed entry, or up to each span of a summary, in the order of the log.
    private(set) var totals: [Span] = []
    /// The running totals before the first of those.
    private var base = Span(index: 0, entries: 0, bytes: 0)
    private(set) var trimmedThrough: UInt64 = 0
    /// The last index that an earlier process has applied; nil once the totals include the entries up to it.
    private(set) var unmeasuredThrough: UInt64?

    init(unmeasuredThrough: UInt64? = nil) { self.unmeasuredThrough = unmeasuredThrough }

    private var total: Span { totals.last ?? base }

    mutating func add(_ new: [LogEntry]) { for entry in new { add(Span(entry)) } }

    private mutating func add(_ span: Span) {
        let total = total
        guard span.index > total.index else { return }
        totals.append(Span(index: span.index, entries: total.entries + span.entries, bytes: total.bytes + span.bytes))
    }

    /// Counts the spans that precede every entry that has been added so far.
    mutating func prepend(_ earlier: [Span]) {
        let later = zip([base] + totals, totals).map { $1.since($0) }
        totals = []
        unmeasuredThrough = nil
        for span in earlier + later { add(span) }
    }

    /// The untrimmed entries as a few spans.
    var summary: [Span] {
        let step = (total.bytes - base.bytes) / Self.summaryFraction
        var (spans, start) = ([Span](), base)
        while start != total {
            let next = count { $0.index <= start.index }
            let end = totals[max(next, count { $0.bytes <= start.bytes + step } - 1)]
            spans.append(end.since(start))
            start = end
        }
        return spans
    }

    /// The total size in bytes of the untrimmed entries after `index`, including all of a span that contains it.
    func bytes(after index: UInt64) -> UInt64 { total.bytes - (last { $0.index <= index } ?? base).bytes }

    /// The number of those entries.
    func entries(after index: UInt64) -> UInt64 { total.entries - (last { $0.index <= index } ?? base).entries }

    mutating func recordTrim(through index: UInt64) {
        assert(index >= trimmedThrough, "the log is trimmed through \(index), after \(trimmedThrough)")
        trimmedThrough = index
        dropOldest(count { $0.index <= index })
    }

    /// Forgets the entries that the leader trims, so that a follower's list does not grow for ever.
    ///
    /// They do not count as trimmed, and the last one stays, so this replica repeats the trim if it becomes the leader.
    mutating func forgetTrimmable(_ retention: LogRetention) {
        guard let through = retention.trimIndex(self) else { return }
        dropOldest(count { $0.index <= through } - 1)
    }

    private mutating func dropOldest(_ count: Int) {
        guard count > 0 else { return }
        base = totals[count - 1]
        totals.removeFirst(count)
    }

    /// The index up to which the log can be trimmed if its newest `kept` bytes must stay; nil if it has no more than
    /// that.
    func trimIndex(keepingBytes kept: UInt64) -> UInt64? { last { total.bytes - $0.bytes > kept }?.index }

    /// The index up to which the log can be trimmed if its newest `kept` entries must stay; nil if it has no more than
    /// that.
    func trimIndex(keepingEntries kept: UInt64) -> UInt64? { last { total.entries - $0.entries >= kept }?.index }

    private func last(where isEarly: (Span) -> Bool) -> Span? { totals.prefix(count(while: isEarly)).last }

    /// The number of totals that satisfy a condition, which must hold for a prefix of them.
    private func count(while isEarly: (Span) -> Bool) -> Int { totals.partitionPoint { !isEarly($0) } }
}

/// A span is encoded as an array of three numbers, which keeps the reports small.
extension LogGrowth.Span: Codable {
    init(_ entry: LogEntry) { self.init(index: entry.index, entries: 1, bytes: UInt64(entry.command.count)) }

    init(from decoder: any Decoder) throws {
        var numbers = try decoder.unkeyedContainer()
        index = try numbers.decode(UInt64.self)
        entries = try numbers.decode(UInt64.self)
        bytes = try numbers.decode(UInt64.self)
    }

    func encode(to encoder: any Encoder) throws { try [index, entries, bytes].encode(to: encoder) }

    /// The span between two running totals.
    fileprivate func since(_ earlier: Self) -> Self {
        Self(index: index, entries: entries - earlier.entries, bytes: bytes - earlier.bytes)
    }
}
