private import Glibc
private import HoldfastBytes
internal import HoldfastPlatform
private import ReplayFormat
internal import ReplayStore

/// Records the calls whose effects a plug has not synced yet, and checks that the host repeats them after a restart.
///
/// A host whose state is on disk tends to resume after its own applied index. The plug would then lack those calls, and
/// give their identities to other writes, although it may have delivered them already.
///
/// The file is never synced. It survives a kill, and usually not a power cut, so it proves only that a call was made.
/// To make sure that a correct host is never stopped, a record counts only if it is intact, belongs to the current
/// store, and was written when that store was no further than it is now. *Format* in the manual describes the bytes.
///
/// Only the apply loop uses this value.
struct UnsyncedCalls {
    private struct Call {
        let index: UInt64
        let checksum: UInt64
    }

    static let fileName = "UNSYNCED"
    /// The number of calls beyond which no more are recorded until the next sync; it limits the file to 1.5 MiB.
    private static let callsMax = 65_536
    private static let headerBytes = 8
    private static let recordBytes = 24

    private let stateMachine: FailoverStateMachine
    private let path: String
    /// The store to which the calls belong.
    private var store: (name: String, state: ReplicaHolder)
    /// The calls that may not be durable, in the order of the log.
    private var calls: [Call] = []
    /// The calls of an earlier process that the host has not repeated yet; they are the last ones of `calls`.
    private var awaited: ArraySlice<Call> = []
    private var file: File?
    /// The durable index in the file's header, and the number of `calls` after it; nil if the file must be rewritten.
    private var written: (durableIndex: UInt64, count: Int)?

    /// Reads the calls that an earlier process has lost.
    init(of stateMachine: FailoverStateMachine) {
        self.stateMachine = stateMachine
        path = stateMachine.directory.path + "/" + Self.fileName
        store = (stateMachine.storeName, stateMachine.holder)
        let bytesMax = Self.headerBytes + Self.callsMax * Self.recordBytes
        if let bytes = try? File(regular: path, O_RDONLY).read(atMost: bytesMax) { calls = decode(bytes) }
        awaited = calls[...]
    }

    /// The index of the first call that the host still has to repeat; nil if there is none.
    var awaitedIndex: UInt64? { awaited.first?.index }

    /// Throws `logConflict` if `entries` skip or change a call that the host has to repeat.
    mutating func requireRepetition(in entries: [LogEntry]) throws(HoldfastError) {
        for entry in entries {
            guard let call = awaited.first else { return }
            if entry.index > call.index { throw error(at: call.index, "has passed index \(entry.index) without it") }
            // The call can still follow an empty entry with the same index.
            guard entry.index == call.index, !entry.command.isEmpty else { continue }
            guard CommandEnvelope.checksum(of: entry.command) == call.checksum else {
                throw error(at: call.index, "has made a different call for that index")
            }
            awaited.removeFirst()
        }
    }

    /// Records commands before they are applied, with at most one write, whose failure is ignored.
    ///
    /// The commands of an idle cluster queue nothing, so they are written only together with the next other command.
    mutating func record(_ commands: [LogEntry]) {
        let durableIndex = durableIndex
        if written?.durableIndex != durableIndex {
            calls.removeAll { $0.index <= durableIndex }
            written = nil
        }
        for entry in commands where entry.index > calls.last?.index ?? durableIndex && calls.count < Self.callsMax {
            calls.append(Call(index: entry.index, checksum: CommandEnvelope.checksum(of: entry.command)))
        }
        guard commands.contains(where: { !ReplicaState.idleKinds.contains(CommandEnvelope.kind(of: $0.command)) })
        else { return }
        write(after: durableIndex)
    }

    /// Writes the calls that the file lacks.
    private mutating func write(after durableIndex: UInt64) {
        let start = written?.count ?? 0
        guard start < calls.count else { return }
        var bytes = written == nil ? [UInt8](bigEndian: durableIndex) : []
        let offset = written == nil ? 0 : Self.headerBytes + start * Self.recordBytes
        let salt = salt(durableIndex)
        for call in calls[start...] {
            bytes.append(bigEndian: call.index)
            bytes.append(bigEndian: call.checksum)
            bytes.append(bigEndian: XXH3.hash64(bytes.span.extracting(last: 16)) ^ salt)
        }
        file = file ?? (try? File(regular: path, O_WRONLY | O_CREAT | O_NOFOLLOW))
        // After a failure, the next call writes these records too.
        if (try? file?.write(bytes.span, at: Int64(offset))) != nil { written = (durableIndex, calls.count) }
    }

    /// Forgets the calls that a restored snapshot covers, or all of them after a rollback.
    mutating func forgetRestored() {
        let (name, state) = (stateMachine.storeName, stateMachine.holder)
        let published = state.published
        awaited = awaited.drop { $0.index <= published.coveredIndex }
        guard name != store.name else { return }
        if published.applied.isRestored || state.rolledBackAt != store.state.rolledBackAt { awaited = [] }
        store = (name, state)
        calls = Array(awaited)
        written = nil
        let durableIndex = durableIndex
        calls.removeAll { $0.index <= durableIndex }
        write(after: durableIndex)
    }

    /// Deletes the file if all calls are durable, so that it cannot outlive a restore of the other files from a backup.
    func removeIfSynced() {
        if calls.last?.index ?? 0 <= durableIndex { try? FileSystem.remove(path) }
    }

    private var durableIndex: UInt64 { store.state.durableIndex.withLock { $0 } }

    /// Ties a record to its store and to the header, which invalidates whatever a rewrite leaves of the old content.
    private func salt(_ durableIndex: UInt64) -> UInt64 {
        let bytes = [UInt8](bigEndian: durableIndex) + store.name.utf8
        return XXH3.hash64(bytes.span)
    }

    /// Decodes the records before the first invalid one, and returns those whose effects the store lacks.
    private func decode(_ bytes: [UInt8]) -> [Call] {
        guard bytes.count >= Self.headerBytes else { return [] }
        let writtenAt = bytes.span.bigEndian(at: 0)
        let durableIndex = durableIndex
        // Otherwise the store is from a backup, and the log may have gone back with it.
        guard writtenAt <= durableIndex else { return [] }
        let salt = salt(writtenAt)
        var calls: [Call] = []
        for offset in stride(from: Self.headerBytes, through: bytes.count - Self.recordBytes, by: Self.recordBytes) {
            let record = bytes.span.extracting(offset..<(offset + Self.recordBytes))
            guard XXH3.hash64(record.extracting(first: 16)) ^ salt == record.bigEndian(at: 16) else { break }
            let call = Call(index: record.bigEndian(at: 0), checksum: record.bigEndian(at: 8))
            if call.index > calls.last?.index ?? durableIndex { calls.append(call) }
        }
        return calls
    }

    private func error(at index: UInt64, _ mistake: String) -> HoldfastError {
        HoldfastError(
            code: .logConflict,
            message:
                "The call for log index \(index) was not on disk when this member was restarted, and the application "
                + "\(mistake). The member has stopped, and its store is intact. There are two possible causes. If the "
                + "volumes were restored or the quorum was recovered, the engine's log has gone back: delete the file "
                + "\(Self.fileName) in this plug's directory, restart the member, and follow 'Recover from a lost "
                + "quorum' in the manual. Otherwise the application does not repeat every call after the plug's durable "
                + "index, which is \(durableIndex), with the same arguments: correct it, and restart the member. If the "
                + "log no longer has those entries, wipe this member, so that it receives a snapshot from one that "
                + "runs. If all members have stopped, choose one, and delete that file there. "
                + HoldfastError.continueAloneAdvice
        )
    }
}
