#if Etcd
internal import HoldfastEtcdProtocol
private import HoldfastPlatform
public import RaftApply
internal import ReplayStore

extension EtcdLog {
    /// The entries above `index`, in order, as they are committed.
    ///
    /// The iterator uses an etcd watch on the log's keys, and opens a new one after the last delivered entry whenever a
    /// watch ends. A watch ends if its member stops, loses contact with etcd's leader or does not respond, or if the
    /// watch stays silent although a quorum has committed later entries. It also ends if it skips an entry, which the
    /// iterator detects from the version of the key `head` before it delivers a later one.
    ///
    /// The iterator applies backpressure by reading at most one delivery ahead. Entries that arrive while the caller is
    /// applying earlier ones are merged into that delivery, so that they share a transaction.
    ///
    /// If etcd has compacted the revisions that the watch needs, the iterator reads the entries from their keys
    /// instead. It returns `LogDelivery/compacted(through:)` only if ``trim(through:)`` may have deleted some of
    /// them, so etcd's automatic compaction is safe to use.
    ///
    /// Each iterator reads the log separately, and only one task may use it.
    ///
    /// - Throws: From the iterator: `HoldfastError` with `logWentBack` if etcd's revision is below `index` or below a
    ///   delivered entry, or if a different cluster responds; `logUnavailable` if etcd rejects the user, or after
    ///   ``close()``; `CancellationError`.
    public func entries(after index: UInt64) -> any AsyncSequence<LogDelivery, any Error> {
        EtcdEntries(log: self, index: index)
    }

    /// Lists the keys of all entries, in pages of at most `limit` keys.
    func forEachPageOfEntryKeys(limit: UInt64, _ body: ([WireKeyValue], WireResponseHeader) async throws -> Void)
        async throws
    {
        let horizon = { [keys] (last: Key) in keys.entry(limit + 1, after: last) }
        try await cluster.forEachPage(of: keys.entries, limit: Int64(limit), keysOnly: true, horizon: horizon, body)
    }
}

/// The sequence of a log's entries; each iterator reads from etcd in its own task, which ends with the iterator.
private struct EtcdEntries: AsyncSequence, Sendable {
    typealias Element = LogDelivery

    let log: EtcdLog
    let index: UInt64

    func makeAsyncIterator() -> Iterator { Iterator(log: log, index: index) }

    final class Iterator: AsyncIteratorProtocol {
        private let handoff = Handoff<LogDelivery>(joining: LogDelivery.joined)
        private let log: EtcdLog
        private let index: UInt64
        private var task: Task<Void, Never>?

        init(log: EtcdLog, index: UInt64) {
            self.log = log
            self.index = index
        }

        deinit { task?.cancel() }

        func next() async throws -> LogDelivery? { try await next(isolation: #isolation) }

        func next(isolation: isolated (any Actor)?) async throws -> LogDelivery? {
            if task == nil {
                task = Task.onPreferredExecutor { [log, index, handoff] in
                    do {
                        try await EntryReader(log: log, index: index, handoff: handoff).run()
                        handoff.finish()
                    } catch {
                        handoff.finish(.failure(error))
                    }
                }
            }
            return try await handoff.receive()
        }
    }
}

extension LogDelivery {
    /// The limits on the entries and the bytes in a merged delivery.
    private static let (entriesMax, bytesMax) = (1024, 4 << 20)

    /// Merges two batches of entries into one; nil if either delivery is `compacted`, or the result would be too large.
    fileprivate static func joined(_ earlier: Self, _ later: Self) -> Self? {
        guard case .entries(let first) = earlier, case .entries(let second) = later,
            first.count + second.count <= entriesMax,
            (first + second).reduce(0, { $0 + $1.command.count }) <= bytesMax
        else { return nil }
        return .entries(first + second)
    }
}
#endif
