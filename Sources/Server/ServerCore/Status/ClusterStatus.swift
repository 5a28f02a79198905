internal import HoldfastCore
internal import HoldfastTextFormats

/// The status of all replicas and regions as one node sees it, which is the response to `GET /status`.
///
/// The problems, the status page, the tables of `holdfast-node status` and the metrics of problems are all derived from
/// this value. Its findings about the store come from ``Health``.
package struct ClusterStatus: Codable, Sendable {
    /// Where the replicated log is stored in etcd, and whether etcd accepts writes.
    struct Log: Codable {
        var endpoints: [String]
        var prefix: String
        /// The reason why etcd is rejecting writes although it responds.
        @Nullable var writeFailure: String?
        /// Why the node that was queried cannot read the log.
        var failure: String?
        var members: [LogServer]
    }

    struct Replica: Codable {
        var member: String
        /// The address of its HTTP API; nil if the replica has not registered one.
        @Nullable var address: String?
        var syncedIndex: UInt64
        /// The number of log entries by which its synced state is behind that of the most advanced replica.
        var lag: UInt64
        var silentMs: Int64
        /// False if `silentMs` comes from the timestamp of a report that the queried node found when it started.
        var isObserved: Bool
        @Nullable var missingSnapshot: UInt64?
        /// The replica's disk space; nil until it has measured that.
        @Nullable var disk: Disk?
        var diskDelay: DiskDelay?
        var pendingMs: Int64?
        /// By how much its wall clock is ahead of the other replicas'.
        var clockErrorMs: Int64?
        var snapshotFailure: String?
        /// The regions for which it has another URL than the queried node.
        var otherUrls: [String]?
        var contact: ReplicaContacts.Contact?
    }

    struct Disk: Codable {
        var freeBytes: UInt64
        var totalBytes: UInt64
        // Only replicas report the following fields.
        var reserveBytes: UInt64?
        var isWaiting: Bool?
    }

    struct Region: Codable {
        var region, role, state: String
        var head, next, entries, accepted, acknowledged, drained, dropped, dead, lost: UInt64
        var oldestMs: Int64
        /// How often the region has rejected the first entry; nil if it has not.
        var attempts: UInt32?
        var isPaused: Bool
        var pauseReason: String
        var needsResync: Bool
        var replay: JSON
        /// Whether the leader has a URL for this region; nil if the leader could not be reached.
        @Nullable var hasAddress: Bool?
        @Nullable var delivery: Delivery?
        /// The state of the region's database; nil unless the deployment uses write-ahead replication.
        var database: Database?
        /// The used fraction of the limit that is closest to being reached; nil if the queue has no limits.
        var limitUse: Double?
        var deadLetterSpace: String?
    }

    /// The findings of ``Health`` about a region's database.
    struct Database: Codable {
        /// Whether a reset of the write-ahead log is waiting for this region's database to respond.
        var isAwaited: Bool
        var finding: String?
        var rowDifference: String?
    }

    /// The results of the sends to a region, which only the node that delivers knows.
    package struct Delivery: Codable, Sendable {
        var region: String
        /// The number of failed sends by their reason.
        var failed: [String: UInt64]
        /// The last failed send; nil once the first write of that send has left the queue.
        @Nullable var failure: Failure?
        /// For how long this primary has been unable to confirm writes; nil if it is not blocked.
        var blockedMs: Int64?
    }

    struct Failure: Codable {
        var reason: FailedSend.Reason
        var message: String
        var first, last: UInt64
        var origin: String?
        var incarnation, sequence: UInt64?
        var attempt: Int
        var atMs: Int64

        var positionsText: String { first == last ? "position \(first)" : "positions \(first)-\(last)" }
    }

    struct Certificate: Codable {
        var path: String
        /// The milliseconds until the certificate expires; negative if it has expired.
        var validMs: Int64
    }

    struct Refusal: Codable {
        var code: String
        var message: String
    }

    // The node that was queried; ``ServerState`` describes its texts.

    var member: String
    var mode: String
    var version: String
    var needsCredentials: Bool
    var exposure, credentialsProblem, configurationProblem: String?
    /// The settings in which the deployment differs from the node's declaration.
    var declarationProblem: String?
    var certificates: [Certificate] = []
    var disk: Disk?
    var diskDelay: DiskDelay
    /// Why the node's store rejects all appends; nil if it accepts them.
    var refusal: Refusal?
    /// What an operator should know, although nothing is wrong.
    var notices: [String]?
    /// The problems of the store that no other field shows.
    var concerns: [String]?

    // The log and its replicas.

    var appliedIndex: UInt64
    @Nullable var lastIndex: UInt64?
    /// The location and state of the replicated log; nil for a local store.
    var log: Log?
    @Nullable var leader: String?
    var commandVersion: UInt32?
    var replicas: [Replica] = []

    // The deployment.

    @Nullable var epoch: UInt64?
    @Nullable var actingPrimary: String?
    @Nullable var configuration: JSON?
    /// Whether the deployment was restored from before a change of primary, and grants no lease yet.
    var awaitsPrimary: Bool?
    /// How many writes from before its promotion keep the primary from getting a lease.
    var backlog: UInt64?
    /// The number of the failover that has begun, but has not promoted a region yet.
    var pendingFailover: UInt64?
    /// The regions that could replace the suspect primary if they had not stopped requesting leases.
    var skippedSuccessors: [String]?
    /// How close the total limit is to rejecting writes, which it does at 1; nil without one.
    var totalLimitUse: Double?
    var regions: [Region] = []

    var isLocal: Bool { mode == "local" }
    var isFailoverAutomatic: Bool { configuration?.members?["automaticFailover"]?.boolValue == true }
}
