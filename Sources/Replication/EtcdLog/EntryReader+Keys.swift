#if Etcd
internal import HoldfastEtcdProtocol
internal import HoldfastPlatform
internal import RaftApply
internal import SwiftProtobuf

extension EntryReader {
    /// The page size for listing keys, which is small because etcd reads the values even if it returns only the keys.
    private static let keysAtOnce: UInt64 = 256
    /// The number of entries per request; 32 entries of the maximum size take 32 MiB, which fits in one response.
    private static let entriesAtOnce = 32
    /// How many requests of `entriesAtOnce` entries are combined into one batch while the entries are small.
    private static let requestsAtOnce = 4
    /// After a batch of more bytes than this, the next batch has only `entriesAtOnce` entries.
    private static let shortBytesMax = 4 << 20

    /// A log entry whose key has been listed, but whose value has not been fetched yet.
    private struct Listed {
        let index: UInt64
        let key: Key
        /// The key's position in the list of all keys.
        let place: Int
    }

    /// Reads the entries with range requests, because their revisions are compacted, or a watch did not deliver them.
    ///
    /// A trim records its last index before it deletes entries. If no trim has gone beyond the last delivered entry,
    /// all later entries still exist, each at its original revision. On return, all entries up to some revision are
    /// delivered, and a watch can continue from there.
    ///
    /// - Returns: True if a trim may have deleted undelivered entries. In that case,
    ///   `LogDelivery/compacted(through:)` has been delivered, and the reader must stop.
    func readKeys() async throws -> Bool {
        var revision: Int64 = 0
        guard try await !hasBeenTrimmed(revisionSeen: &revision) else { return true }
        let (last, delivered) = progress.withLock { ($0.last, $0.entry) }
        var deliveredKey: Listed?
        var found: [Listed] = []
        var place = 0
        var end: UInt64?
        try await log.forEachPageOfEntryKeys(limit: Self.keysAtOnce) { page, header in
            try checkNotStale(header, revisionSeen: &revision)
            // Skip entries that were written after the first page was read; the next watch delivers them.
            let limit = end ?? UInt64(max(header.revision, 0))
            end = limit
            for entry in page {
                let index = UInt64(entry.modRevision)
                place += 1
                guard index == delivered?.index || index > last && index <= limit else { continue }
                let listed = Listed(index: index, key: Key(bytes: Array(entry.key)), place: place)
                if index > last { found.append(listed) } else { deliveredKey = listed }
            }
        }
        guard try await !hasBeenTrimmed(revisionSeen: &revision) else { return true }
        if let delivered { try await verify(delivered, at: deliveredKey) }
        found.sort { $0.index < $1.index }
        var rest = found[...]
        var requests = 1
        while !rest.isEmpty {
            let next = rest.prefix(requests * Self.entriesAtOnce)
            rest = rest.dropFirst(next.count)
            guard let entries = try await fetch(next) else {
                // Some entries have changed since their keys were listed: a trim deleted them, and a retried proposal
                // may have written one of them again. A trim records its index before it deletes anything, so
                // `hasBeenTrimmed` detects it.
                return try await hasBeenTrimmed(revisionSeen: &revision)
            }
            try await deliver(entries)
            let bytes = entries.reduce(0) { $0 + $1.command.count }
            requests = bytes > Self.shortBytesMax ? 1 : Self.requestsAtOnce
        }
        if let end { progress.withLock { $0.last = max($0.last, end) } }
        return false
    }

    /// Throws `logWentBack` unless the last delivered entry is unchanged or trimmed.
    private func verify(_ delivered: LogEntry, at key: Listed?) async throws {
        if let key, try await fetch(run: [key]) == [delivered] { return }
        guard try await log.readTrimmed().index < delivered.index else { return }
        throw Self.logWentBackError("entry \(delivered.index) was read, but is not in the log")
    }

    /// Records the revision of a response, and throws if it is older than the previous one.
    ///
    /// In some versions of etcd, a member that was paused can serve a stale read, which would hide entries or a trim.
    private func checkNotStale(_ header: WireResponseHeader, revisionSeen revision: inout Int64) throws {
        try checkCluster(header)
        guard header.revision >= revision else {
            throw CallFailure.retry("A read has returned revision \(header.revision) after revision \(revision).")
        }
        revision = header.revision
    }

    /// Delivers `LogDelivery/compacted(through:)` if a trim may have deleted undelivered entries.
    ///
    /// - Returns: Whether it was delivered.
    private func hasBeenTrimmed(revisionSeen revision: inout Int64) async throws -> Bool {
        let (trimmed, header) = try await log.readTrimmed()
        try checkNotStale(header, revisionSeen: &revision)
        guard trimmed > progress.withLock({ $0.last }) else { return false }
        try await handoff.send(.compacted(through: trimmed))
        return true
    }

    /// Fetches the listed entries, in the order of the log; nil if one is missing or has another revision.
    ///
    /// Adjacent keys are fetched with one range request. That is the usual case, because the keys of one client session
    /// are adjacent and in the order of its commands. Transactions are not used, because etcd refuses them while its
    /// quota is exhausted, even those that only read.
    private func fetch(_ wanted: ArraySlice<Listed>) async throws -> [LogEntry]? {
        var runs: [[Listed]] = []
        for listed in wanted.sorted(by: { $0.place < $1.place }) {
            if let run = runs.last, run.count < Self.entriesAtOnce, run[run.count - 1].place + 1 == listed.place {
                runs[runs.count - 1].append(listed)
            } else {
                runs.append([listed])
            }
        }
        return try await withThrowingTaskGroup(of: [LogEntry]?.self) { group in
            for run in runs { group.addTask { try await fetch(run: run) } }
            var entries: [LogEntry] = []
            for try await some in group {
                guard let some else { return nil }
                entries += some
            }
            return entries.sorted { $0.index < $1.index }
        }
    }

    /// Fetches entries whose keys were adjacent in the list; other keys may have been put between them since.
    private func fetch(run: [Listed]) async throws -> [LogEntry]? {
        let wanted = Set(run.map(\.index))
        let range = KeyRange(start: run[0].key, end: run[run.count - 1].key.next)
        var entries: [LogEntry] = []
        try await log.cluster.forEachPage(of: range, limit: Int64(Self.entriesAtOnce), keysOnly: false) {
            page,
            header in
            try checkCluster(header)
            for entry in page where wanted.contains(UInt64(entry.modRevision)) {
                entries.append(LogEntry(index: UInt64(entry.modRevision), command: Array(entry.value)))
            }
        }
        return entries.count == run.count ? entries : nil
    }
}
#endif
