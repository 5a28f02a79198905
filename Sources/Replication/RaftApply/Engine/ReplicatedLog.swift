public import ReplayStore

/// The interface to a consensus engine, which orders commands, shares member reports and elects a leader.
///
/// Holdfast has no consensus algorithm of its own. For a service whose log the replicas read, such as etcd, implement
/// ``ReplicatedLog``. For an engine that calls back for each entry, use a ``RaftPlug``, which needs no conformance.
///
/// Every method must be safe to call from several tasks at once, and must return soon after its task is cancelled.
public protocol ConsensusEngine: Sendable {
    /// Appends a command to the log.
    ///
    /// On return, a majority has stored the command durably, and members apply it at the returned index. If the engine
    /// detects that the log already has a command with this identity, it does not append it again. Otherwise, the state
    /// machine prevents a second execution.
    ///
    /// - Parameters:
    ///   - command: At most 1 MiB.
    ///   - id: The command's identity; a retry uses the same one.
    ///   - leadership: If given, the command is appended only while this leadership is held.
    /// - Returns: The command's index.
    /// - Throws: `HoldfastError`, with `outcomeUnknown` if the command is in the log or may still get there;
    ///   `logUnavailable` if it is not there and will not be; `notLeader` if `leadership` was lost.
    func propose(_ command: [UInt8], as id: ProposalID, while leadership: Leadership?) async throws(HoldfastError)
        -> UInt64

    /// Returns the read index, which a member must have applied before it serves a linearizable read.
    ///
    /// The index must cover every proposal that completed before this call, and must belong to an entry that is
    /// delivered to every member. The engine's own last index may belong to an internal entry, such as a new leader's
    /// no-op. A read would then block until the next command is applied.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`.
    func barrier() async throws(HoldfastError) -> UInt64

    /// Publishes this member's report: its progress, its last digest, and the time.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`.
    func report(_ member: MemberReport) async throws(HoldfastError)

    /// The last report of each member, sorted by name.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`.
    func members() async throws(HoldfastError) -> [MemberReport]

    /// Deletes the report of a member that will not come back, so that the log need not keep entries for it.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`.
    func forget(member: String) async throws(HoldfastError)

    /// Waits until this member is the leader, and then runs `body`, for work that only one member may do.
    ///
    /// Leadership alone does not guarantee mutual exclusion, because it can be lost at any moment without notice. Pass
    /// the ``Leadership`` to each proposal that depends on it, or use the epoch as a fencing token.
    ///
    /// If your module does not enable the upcoming feature `NonisolatedNonsendingByDefault`, declare `lead` with this
    /// signature:
    ///
    /// ```swift
    /// func lead(
    ///     as member: String,
    ///     _ body: nonisolated(nonsending) @escaping @Sendable (Leadership) async throws -> Void
    /// ) async throws
    /// ```
    ///
    /// - Parameters:
    ///   - member: This member's name.
    ///   - body: Runs while this member is the leader; its task is cancelled soon after the leadership is lost.
    /// - Throws: `HoldfastError` with `logUnavailable`, and the errors of `body`. A lost leadership alone is no error:
    ///   the call returns once `body` has ended.
    func lead(as member: String, _ body: @escaping @Sendable (Leadership) async throws -> Void) async throws

    /// Closes every connection. Waiting calls end with `logUnavailable` or `outcomeUnknown`.
    func close() async
}

extension ConsensusEngine {
    /// Appends a command to the log.
    ///
    /// Any member can call this, not only the leader.
    public func propose(_ command: [UInt8], as id: ProposalID) async throws(HoldfastError) -> UInt64 {
        try await propose(command, as: id, while: nil)
    }
}

/// The status that each replica publishes regularly to the other members: its progress, digest and disk space.
public struct MemberReport: Sendable, Hashable, Codable {
    /// The member's name, which is stable across restarts: 1 to 63 characters from `A-Z a-z 0-9 . _ -`.
    public var member: String
    /// The last index whose effects are durable on the member's disk.
    public var syncedIndex: UInt64
    /// The log index at which the member last stored a digest of its state; 0 if it has stored none.
    public var digestIndex: UInt64
    /// The hash of the member's state just before the entry at ``digestIndex``, which is compared to detect divergence.
    public var digest: String
    /// When the report was made, in milliseconds of the log's time.
    public var at: Int64
    /// Set if the member needs a snapshot and cannot get one: the newest snapshot's index, or 0 if none is published.
    public var missingSnapshot: UInt64?
    /// The newest command version that the member supports; nil if its program does not report one.
    public var version: UInt32?
    /// The member's disk space; nil if its program does not report it.
    public var space: ReplicaSpace?
    /// The member's clock, disk and progress; nil if its program does not report them.
    package var health: MemberHealth?

    /// Other releases read and write this JSON, so a key never changes, and a new property must be optional.
    private enum CodingKeys: String, CodingKey {
        case member = "member"
        case syncedIndex = "syncedIndex"
        case digestIndex = "digestIndex"
        case digest = "digest"
        case at = "at"
        case missingSnapshot = "missingSnapshot"
        case version = "version"
        case space = "space"
        case health = "health"
    }

    /// Creates a report.
    public init(
        member: String,
        syncedIndex: UInt64,
        digestIndex: UInt64 = 0,
        digest: String = "",
        at: Int64 = 0,
        missingSnapshot: UInt64? = nil
    ) {
        self.member = member
        self.syncedIndex = syncedIndex
        self.digestIndex = digestIndex
        self.digest = digest
        self.at = at
        self.missingSnapshot = missingSnapshot
    }
}

/// A fencing token that the engine issues to the leader.
public struct Leadership: Sendable, Hashable {
    /// The name of the member.
    public var member: String
    /// The data with which the engine checks that the member is still the leader, such as an election's revision.
    public var token: [UInt8]

    /// Creates a leadership; only engines need this.
    public init(member: String, token: [UInt8]) {
        self.member = member
        self.token = token
    }
}

/// The limits of replication.
package enum ReplicationLimits {
    /// The maximum size of a log entry: 1 MiB.
    package static let commandBytesMax = 1 << 20
    /// The maximum number of outcomes that are cached for one session: 1,024.
    package static let sessionWindow: UInt64 = 1024
    /// The maximum number of sessions: 1,024.
    ///
    /// Opening one more evicts the least recently used session.
    package static let sessionsMax = 1024
    /// The maximum total size of the parts that replicas store while they await the rest of split commands: 256 MiB.
    package static let stagedBytesMax = 256 << 20
    /// The maximum number of state digests that a replica keeps for comparison with other members: 64.
    package static let digestsMax = 64
    /// The number of log indices after which the leader makes all replicas store another state digest: 1,024.
    ///
    /// They also store one after an election, after a member has restarted, and within a minute of any change.
    package static let digestInterval: UInt64 = 1024
    /// How far a command's timestamp may be ahead of the expected time: 60 s, in milliseconds.
    ///
    /// The expected time is the latest timestamp in the log plus the time that the proposer knows to have passed since.
    package static let clockStepMilliseconds: Int64 = 60_000
}

/// A consensus log that replicas read from a service such as etcd; `EtcdLog` is one implementation.
///
/// The replicas trim this log, and send each other snapshots through a ``SnapshotTransport``. If your engine does both
/// itself, and calls back for each entry, use a ``RaftPlug`` instead.
///
/// `ReplicatedLogConformance` in `HoldfastTesting` tests any implementation.
public protocol ReplicatedLog: ConsensusEngine {
    /// The identity of the log: the same for every member, and different from that of every other log.
    ///
    /// Get the last index from the engine itself. An index that counts only the entries that this member has applied
    /// would be too low after a restart, and the replica would stop with `logWentBack`.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`.
    func identity() async throws(HoldfastError) -> LogIdentity

    /// The entries above `index`, in order, as they are committed.
    ///
    /// The sequence waits for new entries until the caller stops iterating, and resumes after an outage of the engine.
    /// An entry may be delivered more than once. The replica also requests entries that it has already applied, such as
    /// its last one after each start, so the implementation must read the stored log; a stream of new entries is not
    /// enough.
    ///
    /// - Throws: From the iterator: `HoldfastError` with `logWentBack` if the log ends below `index`. The replica stops
    ///   only if ``identity()``, or another read of its last applied entry, confirms the loss.
    func entries(after index: UInt64) -> any AsyncSequence<LogDelivery, any Error>

    /// Allows the engine to delete the entries up to `index`.
    ///
    /// A reader that needs a deleted entry gets ``LogDelivery/compacted(through:)``.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`; the call can be repeated after both.
    func trim(through index: UInt64) async throws(HoldfastError)

    /// Lets the engine discard the old versions of the members' reports, if it keeps them.
    ///
    /// Reports change all the time, even if the log does not grow and is never trimmed. Every member therefore calls
    /// this regularly. By default, it does nothing.
    ///
    /// - Parameters:
    ///   - now: The log's time, in milliseconds.
    ///   - milliseconds: For how long the engine should keep an old version.
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`; the call can be repeated after both.
    func discardHistory(at now: Int64, olderThan milliseconds: Int64) async throws(HoldfastError)

    /// Publishes the manifest of a snapshot; has no effect if a newer one is published.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`.
    func publish(_ snapshot: SnapshotManifest) async throws(HoldfastError)

    /// The newest snapshot that was published; nil when there is none.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`.
    func newestSnapshot() async throws(HoldfastError) -> SnapshotManifest?
}

extension ReplicatedLog {
    /// Does nothing, which suits an engine that keeps only the last report of each member.
    public func discardHistory(at now: Int64, olderThan milliseconds: Int64) async throws(HoldfastError) {}
}

/// The identity of a log, and its last index.
public struct LogIdentity: Sendable, Hashable {
    /// The bytes that identify the log; at most 64.
    public var cluster: [UInt8]
    /// The index of the newest entry.
    ///
    /// If a member has applied a higher index, this is another log, or the log was restored from an older state.
    public var lastIndex: UInt64

    /// Creates an identity.
    public init(cluster: [UInt8], lastIndex: UInt64) {
        self.cluster = cluster
        self.lastIndex = lastIndex
    }
}

/// What a reader of the log receives next: a batch of entries, or a notice that needed entries have been deleted.
public enum LogDelivery: Sendable, Hashable {
    /// Entries in order, at least one.
    case entries([LogEntry])
    /// The log has been compacted through this index, past entries that the reader needs, so it must install a
    /// snapshot.
    ///
    /// This is the last element.
    case compacted(through: UInt64)
}
