#if Etcd
internal import FoundationEssentials
internal import HoldfastEtcdProtocol
internal import RaftApply

/// Turns the events of one watch into entries, and verifies that none is missing.
///
/// Indices have gaps, so they cannot show that. But each entry's transaction puts the entry's key and then `head`, and
/// etcd increments a key's version with each put. The version of `head` thus numbers the entries consecutively.
struct EntrySequence {
    private let headKey: Data
    private let entryPrefix: Data
    /// The version of `head` at the last verified entry.
    private var version: Int64
    /// An entry that waits for its event of `head`, which can be in the next fragment of a response.
    private var pending: WireKeyValue?

    /// Creates the sequence of a watch that starts after `head` has reached `version`.
    init(_ keys: LogKeys, after version: Int64) {
        headKey = Data(keys.head.bytes)
        entryPrefix = Data(keys.entries.start.bytes)
        self.version = version
    }

    /// Returns the entries that `events` complete, and ignores the other keys in the watch's range.
    ///
    /// - Throws: ``CallFailure`` if the watch has skipped an event; `HoldfastError` with `logWentBack` if a version
    ///   repeats, as it does when a proxy resumes the watch on a restored etcd.
    mutating func entries(in events: [WireEvent]) throws -> [LogEntry] {
        var entries: [LogEntry] = []
        for event in events where event.type == .put {
            let put = event.kv
            guard put.key == headKey else {
                if put.key.prefix(entryPrefix.count) == entryPrefix { pending = put }
                continue
            }
            guard put.version > version else {
                throw EntryReader.logWentBackError("the key 'head' has version \(put.version) after version \(version)")
            }
            guard put.version == version + 1, let entry = pending.take(), entry.modRevision == put.modRevision else {
                throw CallFailure.retry("The watch has skipped entries up to revision \(put.modRevision).")
            }
            version = put.version
            entries.append(LogEntry(index: UInt64(max(entry.modRevision, 0)), command: Array(entry.value)))
        }
        return entries
    }
}
#endif
