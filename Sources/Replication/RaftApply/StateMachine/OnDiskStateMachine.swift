public import ReplayStore

/// A state machine that applies the entries of a log, and keeps its state on disk.
///
/// ``FailoverStateMachine`` is one. `StateMachineConformance` in `HoldfastTesting` tests any implementation, with any
/// generator of commands.
///
/// Calls of ``apply(_:)`` are serial, with rising indices. Entries at or below ``applied`` are skipped. The applied
/// index is stored in the same transaction as the effects. The effect of an entry depends only on the entries before
/// it. It must not depend on a clock, a random number, the order of a hash table, the locale or the free space on the
/// disk.
public protocol OnDiskStateMachine: Sendable {
    /// The last entry whose effects are visible to reads.
    var applied: AppliedPosition { get }

    /// Applies entries in order.
    ///
    /// On return, reads see the effects, which were committed in one transaction or several. The newest of them can still
    /// be lost in a crash, until ``sync()`` has returned their index. After a restart, ``applied`` tells how far the state
    /// reaches, and the engine must repeat every later entry. A refused command is a normal outcome, not an error.
    ///
    /// - Parameter entries: With rising indices; those at or below ``applied`` are skipped.
    /// - Returns: The outcome of each entry, in order.
    /// - Throws: `HoldfastError`, with `logConflict`, `unknownCommand`, `damaged`, `full`, `ioFailed` or `poisoned`.
    ///   Then the replica stops. The entries up to ``applied`` have been applied, and none was left out.
    func apply(_ entries: [LogEntry]) async throws(HoldfastError) -> [AppliedEntry]

    /// Syncs everything that was applied before the call to disk, and returns the last index of that.
    ///
    /// The engine may delete the entries up to this index.
    func sync() async throws(HoldfastError) -> UInt64

    /// The digest of the state after the last entry that was applied, as hexadecimal digits.
    ///
    /// It is equal on all replicas that have applied the same entries. It does not depend on the batches in which they
    /// were applied, or on the blocks on disk.
    func digest() async throws(HoldfastError) -> (position: AppliedPosition, digest: String)

    /// The last ``ReplicationLimits/digestsMax`` digests that entries of the log have stored, by the index of the
    /// entry.
    ///
    /// Each digest covers the state before its entry.
    func storedDigests() async throws(HoldfastError) -> [UInt64: String]

    /// Writes a consistent snapshot into a file, while entries can still be applied.
    ///
    /// On return, the file is complete, verified and synced. If the process is killed before that, nothing is at
    /// `path`. But a directory can be left beside it, whose name is the file's name followed by `.scratch-` and a
    /// number.
    ///
    /// - Parameter path: The file to write, on any disk; it must not exist.
    /// - Returns: The manifest of the snapshot, without a location.
    /// - Throws: `HoldfastError`, with `damaged`, `full`, `alreadyExists` or `ioFailed`; then ignore what is at
    ///   `path`.
    func writeSnapshot(to path: String) async throws(HoldfastError) -> SnapshotManifest

    /// Replaces the state with a snapshot.
    ///
    /// The snapshot is verified first. If the process is killed at any moment, either the old state or the new one is
    /// complete. A snapshot at or below ``applied`` changes nothing, unless the state is marked as needing a snapshot.
    ///
    /// - Parameters:
    ///   - path: The snapshot's file; the caller deletes it afterwards.
    ///   - manifest: The snapshot's manifest.
    /// - Returns: Whether the snapshot was installed.
    /// - Throws: `HoldfastError`, with `damaged` if the file does not match the manifest, `formatTooNew`,
    ///   `logWentBack` if it belongs to another log, `full` or `ioFailed`.
    @discardableResult
    func installSnapshot(from path: String, _ manifest: SnapshotManifest) async throws(HoldfastError) -> Bool

    /// Syncs everything to disk, and ends all work. Calling it again does nothing.
    func close() async
}

/// The outcome of an entry.
public struct AppliedEntry: Sendable, Hashable {
    /// Its index.
    public var index: UInt64
    /// The identity of the proposal; nil for a skipped entry.
    public var id: ProposalID?
    /// The outcome of the proposal.
    public var outcome: ProposalOutcome

    /// Creates a result.
    public init(index: UInt64, id: ProposalID?, outcome: ProposalOutcome) {
        self.index = index
        self.id = id
        self.outcome = outcome
    }
}

/// The outcome of a proposal.
public enum ProposalOutcome: Sendable, Hashable {
    /// The command was executed, now or before; the bytes are the answer, as the state machine encodes it.
    case executed([UInt8])
    /// Unknown whether the command was executed: its session, or what the session stored of it, was deleted.
    case sessionExpired
    /// The command was not executed: its session has too many commands or bytes under way.
    case overloaded
    /// The command was not executed: parts of it are missing.
    case partMissing
    /// The entry is a part of a command, and is stored until the last part arrives.
    case staged
    /// The entry had been applied before.
    case skipped
}
