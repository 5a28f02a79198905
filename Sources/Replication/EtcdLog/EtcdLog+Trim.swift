#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
internal import HoldfastPlatform
internal import RaftApply
public import ReplayStore
internal import SwiftProtobuf

extension EtcdLog {
    /// The maximum number of keys per deletion, which is small because etcd reads each key to check its revision.
    private static let keysAtOnce: UInt64 = 128
    /// How long a member may take to defragment.
    static let defragmentTimeout = Duration.seconds(300)

    /// Deletes the entries up to `index`.
    ///
    /// The call first records in the key `trimmed` that entries up to `index` may be deleted. It then deletes them one
    /// page at a time, in transactions that check that none of the keys was written after `index`. Finally, it compacts
    /// etcd's history at revision `index + 1`. It cannot compact further, because a reader that has reached `index`
    /// starts its watch at that revision. The deleted entries therefore occupy space until the next compaction.
    /// etcd then reuses the space, and ``defragment()`` returns it to the file system.
    ///
    /// The call is idempotent: several members may make it at once, and it can be retried after an error. An index
    /// beyond the end of the log is treated as the last index.
    ///
    /// - Throws: `HoldfastError`, with `outcomeUnknown` or `logUnavailable`. If etcd is out of space, the key `trimmed`
    ///   cannot be written. The call then compacts everything that earlier trims deleted, and throws `logUnavailable`;
    ///   lagging readers fall back to reading entries from their keys. To make room for the next trim, call
    ///   ``defragment()`` and disarm etcd's alarm.
    public func trim(through index: UInt64) async throws(HoldfastError) {
        let limit = min(index, try await barrier())
        guard limit > 0 else { return }
        let note = Array(LogKeys.digits(limit, 16).utf8)
        do throws(HoldfastError) {
            _ = try await update(keys.trimmed) { current in
                let noted = current.flatMap { UInt64(String(decoding: $0, as: UTF8.self), radix: 16) } ?? 0
                return noted < limit ? note : nil
            }
        } catch {
            if error.code == .logUnavailable { try? await compact(at: UInt64(max(cluster.revisionSeen, 0))) }
            throw error
        }
        do {
            try await delete(through: limit)
            // Revision `limit + 1` exists, because the key `trimmed` was written at a later revision than `limit`.
            try await compact(at: limit + 1)
        } catch let error as RequestFailure {
            throw error.ofWrite
        } catch {
            throw HoldfastError(code: .outcomeUnknown, message: "\(error)")
        }
    }

    private func delete(through index: UInt64) async throws {
        let limit = Int64(clamping: index)
        try await forEachPageOfEntryKeys(limit: Self.keysAtOnce) { page, _ in
            // Delete each range of adjacent old keys in one transaction. Such ranges are common, because the keys of
            // one client session are adjacent.
            for run in page.split(whereSeparator: { $0.modRevision > limit }) {
                guard let first = run.first, let last = run.last else { continue }
                let range = KeyRange(start: Key(bytes: Array(first.key)), end: Key(bytes: Array(last.key)).next)
                guard try await !delete(range, limit) else { continue }
                // A newer entry was written inside the range after the page was read, so delete the old keys one by
                // one.
                for entry in run {
                    let key = Key(bytes: Array(entry.key))
                    _ = try await delete(KeyRange(start: key, end: key.next), limit)
                }
            }
        }
    }

    /// Deletes a range of keys if none was put after `limit`; returns whether it did.
    private func delete(_ range: KeyRange, _ limit: Int64) async throws -> Bool {
        try await cluster.transact(
            .with {
                $0.compare = [
                    .with {
                        $0.result = .less
                        $0.target = .mod
                        $0.key = Data(range.start.bytes)
                        $0.rangeEnd = Data(range.end.bytes)
                        $0.modRevision = limit + 1
                    }
                ]
                $0.success = [
                    .with {
                        $0.requestDeleteRange.key = Data(range.start.bytes)
                        $0.requestDeleteRange.rangeEnd = Data(range.end.bytes)
                    }
                ]
            }
        ).succeeded
    }

    /// Compacts etcd's history, but keeps at least the revisions of the last `milliseconds`.
    ///
    /// The key `compaction` pairs a time with a revision. Whichever member finds that time old enough compacts at that
    /// revision, and writes the key again. The schedule is thus stored in etcd, and no restart can postpone it. Entries
    /// are not affected, because a compaction keeps the current value of every key.
    ///
    /// - Throws: `HoldfastError`, with `outcomeUnknown` or `logUnavailable`.
    public func discardHistory(at now: Int64, olderThan milliseconds: Int64) async throws(HoldfastError) {
        // A time in the future is from a wrong clock, and must not delay the compaction.
        func isDue(_ time: Int64?) -> Bool { time.map { (now &- $0).magnitude >= milliseconds } ?? true }
        func time(_ value: some Collection<UInt8>) -> Int64? { Int64(String(decoding: value, as: UTF8.self)) }
        guard isDue(compactionTime.withLock { $0 }) else { return }
        if let mark = try await read(keys.compaction).kvs.first, isDue(time(mark.value)) {
            do throws(RequestFailure) { try await compact(at: UInt64(max(mark.modRevision, 0))) } catch {
                throw error.ofWrite
            }
        }
        let kept = try await update(keys.compaction) { isDue($0.flatMap(time)) ? Array("\(now)".utf8) : nil }
        compactionTime.withLock { $0 = time(kept.value) }
    }

    func compact(at index: UInt64) async throws(RequestFailure) {
        let request = WireCompactionRequest.with { $0.revision = Int64(clamping: index) }
        do throws(RequestFailure) {
            _ = try await cluster.call(.compact, request)
        } catch {
            // Another member has already compacted at this revision or a later one.
            guard error.last.reason == .compacted else { throw error }
        }
    }

    /// Defragments the members at the configured endpoints, one after the other.
    ///
    /// Defragmentation returns the space that compaction has freed to the file system. A member does not respond while
    /// it is being defragmented, which takes a few seconds per GiB. Call this rarely, and never concurrently.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`, which names the member that failed. The members before it are
    ///   defragmented, those after it are not.
    public func defragment() async throws(HoldfastError) {
        for connection in cluster.configured {
            do {
                _ = try await cluster.attempt(connection, Self.defragmentTimeout) { connection, call in
                    try await connection.call(.defragment, WireDefragmentRequest(), call)
                }
                // This linearizable read succeeds only once the member can reach a quorum, so it has rejoined before
                // the next member is defragmented.
                let read = WireRangeRequest.with { $0.key = Data(keys.head.bytes) }
                _ = try await cluster.attempt(connection, Self.defragmentTimeout) { connection, call in
                    try await connection.call(.range, read, call)
                }
            } catch {
                let reason = (error as? CallFailure)?.message ?? "\(error)"
                throw HoldfastError(
                    code: .logUnavailable,
                    message: "\(connection.endpoint) was not defragmented: \(reason)"
                )
            }
        }
    }
}
#endif
