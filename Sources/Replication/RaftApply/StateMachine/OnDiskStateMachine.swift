public import ReplayStore

/// A state machine that applies the entries of a log, and keeps its state on disk.
///
/// It states the contract of ``FailoverStateMachine``, the only implementation that a replica or a plug accepts.
/// `StateMachineConformance` in `HoldfastTesting` tests this contract, using a command generator that you supply.
///
/// Calls to ``apply(_:)`` are serial, and indices increase. The applied index is stored in the same transaction as the
/// effects, and entries at or below ``applied`` are skipped, so replaying the log is idempotent. Applying must be
/// deterministic: the effect of an entry depends only on that entry and those before it, and never on a clock, a random
/// number, the iteration order of a hash table, the locale or the free disk space.
public protocol OnDiskStateMachine: Sendable {
    /// The last entry whose effects are visible to reads.
    var applied: AppliedPosition { get }

    /// Applies entries in order.
    ///
    /// On return, the effects have been committed, in one or more transactions, and are visible to reads. They can
    /// still be lost in a crash until ``sync()`` has returned their index. After a restart, ``applied`` is the last
    /// entry that survived, and the engine must redeliver every later one. A refused command is a normal outcome, not
    /// an error.
    ///
    /// - Parameter entries: The entries in increasing order of index; those at or below ``applied`` are skipped.
    /// - Returns: The outcome of each entry, in order.
    /// - Throws: `HoldfastError`, with `logConflict`, `unknownCommand`, `damaged`, `full`, `ioFailed` or `poisoned`.
    ///   The replica then stops. Every entry up to ``applied`` has been applied.
    func apply(_ entries: [LogEntry]) async throws(HoldfastError) -> [AppliedEntry]

    /// Makes everything that was applied before the call durable, and returns the last index that this covers.
    ///
    /// The engine may delete the entries up to this index.
    func sync() async throws(HoldfastError) -> UInt64

    /// The digest of the state after the last entry that was applied, as hexadecimal digits.
    ///
    /// The digest is equal on all replicas that have applied the same entries. It does not depend on how the entries
    /// were batched, or on the layout of the blocks on disk.
    func digest() async throws(HoldfastError) -> (position: AppliedPosition, digest: String)

    /// The most recent ``ReplicationLimits/digestsMax`` digests that log entries have stored, keyed by entry index.
    ///
    /// Each digest covers the state before its entry.
    func storedDigests() async throws(HoldfastError) -> [UInt64: String]

    /// Writes a consistent snapshot into a file, while entries can still be applied.
    ///
    /// On return, the file is complete, verified and synced. If the process is killed earlier, no partial file is left
    /// at `path`, but a scratch directory may remain next to it. Its name is the file's name followed by `.scratch-`
    /// and a number.
    ///
    /// - Parameter path: The file to write, on any disk; it must not exist.
    /// - Returns: The manifest of the snapshot, without a location.
    /// - Throws: `HoldfastError`, with `damaged`, `full`, `alreadyExists` or `ioFailed`; then ignore what is at
    ///   `path`.
    func writeSnapshot(to path: String) async throws(HoldfastError) -> SnapshotManifest

    /// Replaces the state with a snapshot.
    ///
    /// Installation is atomic. The snapshot is verified against its manifest before it replaces anything, and if the
    /// process is killed at any moment, either the complete old state or the complete new state remains. The client
    /// sessions and the applied index are replaced together with the data, so commands that the snapshot includes are
    /// still deduplicated. A snapshot at or below ``applied`` changes nothing. A replica whose state is marked as wrong
    /// starts empty when it is next opened, and can then install such a snapshot.
    ///
    /// - Parameters:
    ///   - path: The snapshot's file; the caller deletes it afterwards.
    ///   - manifest: The snapshot's manifest.
    /// - Returns: Whether the snapshot was installed.
    /// - Throws: `HoldfastError`, with `damaged` if the file does not match the manifest, `formatTooNew`,
    ///   `logWentBack` if it belongs to another log, `full` or `ioFailed`.
    @discardableResult
    func installSnapshot(from path: String, _ manifest: SnapshotManifest) async throws(HoldfastError) -> Bool

    /// Syncs everything to disk and stops all work; calling it again does nothing.
    func close() async
}

/// The outcome of an entry.
public struct AppliedEntry: Sendable, Hashable {
    /// The index of the entry.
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
    /// The command was executed, by this entry or by an earlier copy; the bytes are the encoded response.
    case executed([UInt8])
    /// It is unknown whether the command was executed, because its session or its cached outcome has been deleted.
    case sessionExpired
    /// The command was not executed, because its session has too many commands in flight, or the stored parts of split
    /// commands have reached their size limit.
    case overloaded
    /// The command was not executed: parts of it are missing.
    case partMissing
    /// The entry is one part of a command that was split across entries, and is stored until the last part arrives.
    case staged
    /// The entry had been applied before.
    case skipped
}
