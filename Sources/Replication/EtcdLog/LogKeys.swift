#if Etcd
internal import RaftApply

/// The names of the etcd keys that one log uses, all of which begin with the configured prefix.
///
/// The numbers of an entry's key are hexadecimal, with a fixed number of digits.
///
/// - `log/<session>/<sequence>/<part>`: an entry.
/// - `head`: written with each entry, so that its revision is the last index, and its version counts the entries.
/// - `trimmed`: the highest index whose entries may have been deleted.
/// - `compaction`: a time, at whose revision etcd's history is compacted next.
/// - `log-id`: random bytes, drawn when the log was created.
/// - `member/<name>`: a member's report.
/// - `snapshot`: the manifest of the newest snapshot.
/// - `leader`: the name of the leader.
/// - `new`: exists briefly while a log is being created from a store.
/// - `write-test`: never put; see ``EtcdLog/checkWrites()``.
struct LogKeys: Sendable {
    private let prefix: String

    init(prefix: String) { self.prefix = prefix }

    /// The key that is written together with each entry, so that its `mod_revision` is the index of the last entry.
    var head: Key { key("head") }
    /// The key that stores the index through which a trim may have deleted entries.
    var trimmed: Key { key("trimmed") }
    /// The key whose revision is the target of the next compaction, and whose value is the time of that revision.
    var compaction: Key { key("compaction") }
    /// The key that stores a random ID, which distinguishes this log from a recreated one with the same prefix.
    var logID: Key { key("log-id") }
    /// The newest snapshot's manifest.
    var snapshot: Key { key("snapshot") }
    /// The name of the leader; etcd deletes the key when the leader's lease ends.
    var leader: Key { key("leader") }
    /// The key in the transactions that probe whether etcd accepts writes.
    var writeTest: Key { key("write-test") }
    /// A temporary key that is written only to advance etcd's revision while a log is being created from a store.
    var new: Key { key("new") }
    /// All keys of the log.
    var all: KeyRange {
        let start = Array(prefix.utf8)
        // The range ends at the prefix with its last byte incremented, which cannot overflow because UTF-8 has no byte
        // 0xFF. For an empty prefix, use a zero byte, which etcd interprets as "no limit".
        guard let last = start.last else { return KeyRange(start: Key(bytes: [0]), end: Key(bytes: [0])) }
        return KeyRange(start: Key(bytes: start), end: Key(bytes: start.dropLast() + [last + 1]))
    }
    /// The keys of all entries.
    var entries: KeyRange { range("log/") }
    /// The keys of all members' reports.
    var members: KeyRange { range("member/") }

    func entry(_ id: ProposalID) -> Key {
        key("log/\(id.session)/\(Self.digits(id.sequence, 16))/\(Self.digits(UInt64(id.part), 8))")
    }

    /// A key that is `count` commands after the key of an entry, in the same session; nil for any other key.
    func entry(_ count: UInt64, after entry: Key) -> Key? {
        let parts = entry.bytes.dropFirst(entries.start.bytes.count).split(separator: UInt8(ascii: "/"))
            .map { String(decoding: $0, as: UTF8.self) }
        guard parts.count == 3, let sequence = UInt64(parts[1], radix: 16), sequence <= .max - count else { return nil }
        let later = key("log/\(parts[0])/\(Self.digits(sequence + count, 16))/")
        return entry.next.bytes.lexicographicallyPrecedes(later.bytes) ? later : nil
    }

    func member(_ name: String) -> Key { key("member/\(name)") }

    private func key(_ name: String) -> Key { Key(bytes: Array("\(prefix)\(name)".utf8)) }

    /// All keys that begin with `name`, which ends in a slash.
    private func range(_ name: String) -> KeyRange {
        let start = key(name)
        return KeyRange(start: start, end: Key(bytes: start.bytes.dropLast() + [UInt8(ascii: "/") + 1]))
    }

    static func digits(_ value: UInt64, _ count: Int) -> String {
        let digits = String(value, radix: 16)
        return String(repeating: "0", count: max(0, count - digits.count)) + digits
    }
}

/// A key in etcd.
struct Key: Sendable, Hashable, CustomStringConvertible {
    let bytes: [UInt8]

    /// The smallest key after this one.
    var next: Key { Key(bytes: bytes + [0]) }
    var description: String { String(decoding: bytes, as: UTF8.self) }
}

/// The keys from `start` up to but not including `end`.
struct KeyRange: Sendable, Hashable {
    var start: Key
    var end: Key
}
#endif
