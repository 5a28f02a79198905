public import ReplayStore

/// A consensus engine, as a replica uses it: it orders commands, and lets the members know of each other.
///
/// Holdfast has no consensus algorithm of its own. A service whose log the replicas read, such as etcd, is a
/// ``ReplicatedLog``. An engine that calls back for each entry is connected by a ``RaftPlug``, without a type of yours.
///
/// Several tasks may make every call at once. A waiting call ends soon after its task is cancelled.
public protocol ConsensusEngine: Sendable {
    /// Appends a command to the log.
    ///
    /// On return, a majority has stored the command durably, and members apply it at the returned index. If the engine
    /// detects that the log already has a command with this identity, it does not append it again. Otherwise, the state
    /// machine prevents a second execution.
    ///
    /// - Parameters:
    ///   - command: At most ``ReplicationLimits/commandBytesMax`` bytes.
    ///   - id: The command's identity; a retry uses the same one.
    ///   - leadership: If given, the command is appended only while this leadership is held.
    /// - Returns: The command's index.
    /// - Throws: `HoldfastError`, with `outcomeUnknown` if the command is in the log or may still get there;
    ///   `logUnavailable` if it is not there and will not be; `notLeader` if `leadership` was lost.
    func propose(_ command: [UInt8], as id: ProposalID, while leadership: Leadership?) async throws(HoldfastError)
        -> UInt64

    /// The index that a member must have applied for a linearizable read: it covers all proposals before this call.
    ///
    /// Return the index of an entry that every member gets to apply. The engine's own last index may belong to another
    /// entry, such as the first one of a new leader. Then the read would wait until the next command is applied.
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

    /// Waits until this member leads, and then runs `body`. Use it for work that only one member may do.
    ///
    /// A leadership alone protects nothing, because it can be lost at any moment without notice. So pass it to each
    /// proposal that depends on it, or fence the work with the epoch.
    ///
    /// - Parameters:
    ///   - member: This member's name.
    ///   - body: Runs while this member leads; its task is cancelled soon after the leadership is lost.
    /// - Throws: `HoldfastError` with `logUnavailable`, and the errors of `body`. A lost leadership alone is no error: the
    ///   call returns once `body` has ended.
    func lead(as member: String, _ body: @escaping @Sendable (Leadership) async throws -> Void) async throws

    /// Closes every connection. Waiting calls end with `logUnavailable` or `outcomeUnknown`.
    func close() async
}

extension ConsensusEngine {
    /// Appends a command to the log.
    ///
    /// Any member can do this, even if it does not lead.
    public func propose(_ command: [UInt8], as id: ProposalID) async throws(HoldfastError) -> UInt64 {
        try await propose(command, as: id, while: nil)
    }
}

/// A member's report to the others.
public struct MemberReport: Sendable, Hashable, Codable {
    /// Its name, the same after a restart: 1 to 63 of `A-Z a-z 0-9 . _ -`.
    public var member: String
    /// The last index whose effects are on its disk.
    public var syncedIndex: UInt64
    /// The index of its last digest; 0 before the first.
    public var digestIndex: UInt64
    /// That digest, which covers the state before the entry at ``digestIndex``.
    public var digest: String
    /// When the report was made, in milliseconds of the log's time.
    public var at: Int64
    /// The index of the newest snapshot if this member needs it and cannot get it; 0 if none was published.
    public var missingSnapshot: UInt64?
    /// The newest version of the commands that its program knows; nil for a program that does not report it.
    public var version: UInt32?
    /// The space on its disk; nil for a program that does not report it.
    public var space: ReplicaSpace?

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

/// The engine's confirmation that a member leads.
public struct Leadership: Sendable, Hashable {
    /// The name of the member.
    public var member: String
    /// The data with which the engine checks whether the member still leads, such as the revision of an election.
    public var token: [UInt8]

    /// Creates a leadership; only engines need this.
    public init(member: String, token: [UInt8]) {
        self.member = member
        self.token = token
    }
}

/// The limits of replication.
public enum ReplicationLimits {
    /// The most bytes in an entry of the log: 1 MiB.
    public static let commandBytesMax = 1 << 20
    /// The most outcomes that are kept for a session: 1,024.
    public static let sessionWindow: UInt64 = 1024
    /// The most sessions: 1,024.
    ///
    /// Opening one more deletes the session that was not used for the longest time.
    public static let sessionsMax = 1024
    /// The most bytes of the stored parts of incomplete commands: 256 MiB.
    public static let stagedBytesMax = 256 << 20
    /// The most digests that are kept: 64.
    public static let digestsMax = 64
    /// The distance between two digests, in indices of the log: 1,024.
    public static let digestInterval: UInt64 = 1024
    /// How far a command may move the log's time ahead of the elapsed time: 60 s, in milliseconds.
    public static let clockStepMilliseconds: Int64 = 60_000
}

/// A log that a replica reads, as a service such as etcd provides it; `EtcdLog` is one.
///
/// The replicas trim this log, and send each other snapshots through a ``SnapshotTransport``. If your engine does both
/// itself, and calls back for each entry, use a ``RaftPlug`` instead.
///
/// `ReplicatedLogConformance` in `HoldfastTesting` tests any implementation.
public protocol ReplicatedLog: ConsensusEngine {
    /// The identity of the log: the same for every member, and different from that of every other log.
    ///
    /// Ask the engine itself for the last index. One that only counts the entries that this member has applied would be
    /// too low after a restart, and the replica would stop with `logWentBack`.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`.
    func identity() async throws(HoldfastError) -> LogIdentity

    /// The entries above `index`, in order, as they are committed.
    ///
    /// The sequence waits for new entries until the caller stops reading. After an outage of the engine, it continues.
    /// An entry may come more than once. The replica also calls this for entries that it has applied before, such as the
    /// last one after each start. So read them from the log: a stream of new entries is not enough.
    ///
    /// - Throws: From the iterator: `HoldfastError` with `logWentBack` if the log ends below `index`.
    func entries(after index: UInt64) -> any AsyncSequence<LogDelivery, any Error>

    /// Allows the engine to delete the entries up to `index`.
    ///
    /// A reader that needs a deleted entry gets ``LogDelivery/compacted(through:)``.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`; the call can be repeated after both.
    func trim(through index: UInt64) async throws(HoldfastError)

    /// Publishes the manifest of a snapshot; has no effect if a newer one is published.
    ///
    /// - Throws: `HoldfastError`, with `logUnavailable` or `outcomeUnknown`.
    func publish(_ snapshot: SnapshotManifest) async throws(HoldfastError)

    /// The newest snapshot that was published; nil when there is none.
    ///
    /// - Throws: `HoldfastError` with `logUnavailable`.
    func newestSnapshot() async throws(HoldfastError) -> SnapshotManifest?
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

/// One element of the entries that a log delivers.
public enum LogDelivery: Sendable, Hashable {
    /// Entries in order, at least one.
    case entries([LogEntry])
    /// The log has deleted entries up to this index that the reader needs: the reader must take a snapshot.
    ///
    /// This is the last element.
    case compacted(through: UInt64)
}
