internal import FoundationEssentials
internal import HoldfastCore
package import HoldfastTextFormats

/// The response to `GET /status`, from which `holdfast-node status` builds its tables.
package struct ClusterStatus: Decodable {
    struct Configuration: Decodable {
        var automaticFailover: Bool
    }

    /// Where the replicated log is stored in etcd, and whether etcd accepts writes.
    struct Log: Decodable {
        var endpoints: [String]
        var prefix: String
        /// The reason why etcd is rejecting writes although it responds; nil while it accepts them.
        var writeFailure: String?
        /// Why the node that was queried cannot read the log; nil if it can.
        var failure: String?
        var members: [LogServer]
    }

    struct Replica: Decodable {
        var member: String
        var address: String?
        var lag: UInt64
        var silentMs: Int64
        var missingSnapshot: UInt64?
        /// The replica's disk space; nil until it has measured that.
        var disk: Disk?
        var diskDelay: DiskDelay?
        /// By how much its wall clock is ahead of the other replicas'.
        var clockErrorMs: Int64?
        var snapshotFailure: String?
        var contact: Contact?
        /// False if `silentMs` comes from the timestamp of a report that the queried node found when it started.
        var isObserved: Bool
        /// The regions for which it has another URL than the queried node.
        var otherUrls: [String]?
    }

    /// The result of the queried node's last request to a replica; see ``ReplicaContacts``.
    struct Contact: Decodable {
        var failure: String?
        var failures: Int
        var obstacle: String?
    }

    struct Disk: Decodable {
        var freeBytes: UInt64
        var totalBytes: UInt64
        // Only replicas report the following fields.
        var reserveBytes: UInt64?
        var isWaiting: Bool?
    }

    struct Settings: Decodable {
        var batchEntries: UInt64
        var rate: UInt64?
        var timeoutMs: Int64
        var attemptsMax: UInt64?
        var exhausted: String
    }

    struct Region: Decodable {
        var region: String
        var role: String
        var state: String
        var entries: UInt64
        var oldestMs: Int64
        var dead: UInt64
        var isPaused: Bool
        var pauseReason: String
        var needsResync: Bool
        var replay: Settings
        /// Whether the leader has a URL for this region; nil if the leader could not be reached.
        var hasAddress: Bool?
        var delivery: Delivery?
        /// The state of the region's database; nil unless the deployment uses write-ahead replication.
        var database: Database?
        /// How full the queue is, as a fraction of whichever of its limits is closest to being reached; nil if it has
        /// no limits.
        var limitUse: Double?
        /// Says that the dead letters exceed a limit; nil if they do not.
        var deadLetterSpace: String?
    }

    /// The state of a region's database in write-ahead replication.
    struct Database: Decodable {
        /// Whether a reset of the write-ahead log is waiting for this region's database to respond.
        var isAwaited: Bool
        /// What is wrong, as the rest of a sentence that begins with "Its database"; nil if nothing is.
        var finding: String?
        /// Where its rows differ, as the rest of a sentence that begins with "Its rows"; nil if none is known to.
        var rowDifference: String?
    }

    struct Delivery: Decodable {
        /// The last failed send; nil once the first write of that send has left the queue.
        var failure: Failure?
        /// For how long this primary has been unable to confirm writes; nil if it is not blocked.
        var blockedMs: Int64?
    }

    struct Failure: Decodable {
        var reason: String
        var message: String
        var first: UInt64
        var last: UInt64
        var origin: String?
        var incarnation: UInt64?
        var sequence: UInt64?
        var attempt: UInt64
    }

    struct Certificate: Decodable {
        var path: String
        /// The milliseconds until the certificate expires; negative if it has expired.
        var validMs: Int64
    }

    struct Refusal: Decodable {
        var code: String
        var message: String
    }

    var member: String
    var appliedIndex: UInt64
    var lastIndex: UInt64?
    /// The location and state of the replicated log; nil for a local store.
    var log: Log?
    var leader: String?
    var epoch: UInt64?
    var actingPrimary: String?
    /// Whether the deployment was restored from before a change of primary, and grants no lease yet.
    var awaitsPrimary: Bool?
    /// How many writes from before its promotion keep the primary from getting a lease.
    var backlog: UInt64?
    /// The number of the failover that has begun, but has not promoted a region yet.
    var pendingFailover: UInt64?
    /// The regions that could replace the suspect primary if they had not stopped requesting leases.
    var skippedSuccessors: [String]?
    var configuration: Configuration?
    var replicas: [Replica]
    var regions: [Region]
    /// A warning if other machines can reach this node's API without both TLS and authentication; nil otherwise.
    var exposure: String?
    /// What is wrong with the certificates or tokens of the node that was queried; nil if nothing is.
    var credentialsProblem: String?
    /// Why the node that was queried is not using its configuration file; nil if it is.
    var configurationProblem: String?
    var mode: String
    /// The settings in which the deployment differs from the queried node's declaration; nil if it does not.
    var declarationProblem: String?
    var needsCredentials: Bool
    var certificates: [Certificate]
    /// The disk of the node that was queried.
    var disk: Disk?
    var diskDelay: DiskDelay
    /// How close the total limit is to rejecting writes, which it does at 1; nil without one.
    var totalLimitUse: Double?
    /// Why the store of the node that was queried rejects all appends; nil if it accepts them.
    var refusal: Refusal?
    /// What an operator should know, although nothing is wrong.
    var notices: [String]?

    var isLocal: Bool { mode == "local" }
}

extension ClusterStatus {
    package init(_ json: JSON) throws { self = try JSONDecoder().decode(Self.self, from: Data(json.text)) }

    /// The output for a terminal: the tables, then the problems.
    package func table(_ problems: [Problem]) -> [String] {
        let sender = isLocal ? "It has a local store" : leader.map { "The leader is \($0)" } ?? "No leader is known"
        var lines = ["Status from \(member). \(sender)."]
        if let epoch, let actingPrimary {
            let automatic = configuration?.automaticFailover == true ? "on" : "off"
            lines[0] += " Acting primary: \(actingPrimary), epoch \(epoch). Automatic failover: \(automatic)."
        }
        lines = lines.map { printable($0) }
        if !replicas.isEmpty {
            let rows = replicas.map { replica in
                [
                    replica.member, replica.member == leader ? "leads" : "follows", "\(replica.lag)",
                    duration(replica.silentMs / 1000 * 1000), replica.disk.map { size($0.freeBytes) } ?? "-",
                    replica.address ?? "-",
                ]
            }
            lines +=
                [""]
                + Self.rows(
                    [["replica", "role", "lag", "silent", "disk free", "HTTP API"]] + rows,
                    numbers: [2, 3, 4]
                )
        }
        if !regions.isEmpty {
            let titles = ["region", "role", "state", "queue", "oldest", "dead", "deliveries", "settings"]
            let rows = regions.map { region in
                [
                    region.region, region.role, region.state, "\(region.entries)",
                    region.entries > 0 ? duration(region.oldestMs) : "-", "\(region.dead)", region.deliveryText,
                    region.replay.text,
                ]
            }
            lines += [""] + Self.rows([titles] + rows, numbers: [3, 4, 5])
        }
        for notice in notices ?? [] { lines += ["", "Note: \(printable(notice))."] }
        for problem in problems {
            lines += ["", printable(problem.text), "  next: \(printable(problem.next))"]
        }
        return lines + (problems.isEmpty ? ["", "No problems."] : [])
    }

    private static func rows(_ rows: [[String]], numbers: Set<Int>) -> [String] {
        let rows = rows.map { row in row.map { printable($0) } }
        let widths = rows[0].indices.map { column in rows.map { $0[column].count }.max() ?? 0 }
        return rows.map { row in
            let cells = row.indices.map { column in
                let padding = String(repeating: " ", count: widths[column] - row[column].count)
                return numbers.contains(column) ? padding + row[column] : row[column] + padding
            }
            var line = cells.joined(separator: "  ")
            while line.last == " " { line.removeLast() }
            return line
        }
    }
}

extension ClusterStatus.Region {
    fileprivate var deliveryText: String {
        if isPaused { return "paused" }
        guard let hasAddress else { return "unknown" }
        guard hasAddress else { return entries > 0 ? "no address" : "-" }
        return delivery?.failure.map { "\($0.reason), \(positionsText($0))" } ?? "good"
    }
}

extension ClusterStatus.Settings {
    fileprivate var text: String {
        let refusal =
            switch (attemptsMax, exhausted) {
            case (nil, _): "refused: no limit on attempts"
            case (let most?, "halt"): "refused \(most) times: pauses"
            case (let most?, _): "refused \(most) times: dead letter"
            }
        return "\(refusal); \(batchEntries) per batch, timeout \(duration(timeoutMs))"
            + (rate.map { ", \($0) per second" } ?? "")
    }
}

/// The positions of a failed send, as text.
func positionsText(_ failure: ClusterStatus.Failure) -> String {
    failure.first == failure.last ? "position \(failure.first)" : "positions \(failure.first)-\(failure.last)"
}

/// Formats a size in whole MiB, or in whole GiB from 10 GiB on.
func size(_ bytes: UInt64) -> String { bytes < 10 << 30 ? "\(bytes >> 20) MiB" : "\(bytes >> 30) GiB" }

/// Formats a duration as a whole number of one unit, such as `90 ms`, `5 min` or `3 d`.
func duration(_ milliseconds: Int64) -> String {
    let seconds = max(0, milliseconds) / 1000
    return switch seconds {
    case 0 where milliseconds > 0: "\(milliseconds) ms"
    case ..<60: "\(seconds) s"
    case ..<3600: "\(seconds / 60) min"
    case ..<172_800: "\(seconds / 3600) h"
    default: "\(seconds / 86_400) d"
    }
}
