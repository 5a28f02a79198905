internal import HoldfastPlatform
internal import ReplayStore

/// The disk space of a replica, as it reports it to the other members.
///
/// Applying an entry must have the same result on every replica, so a full disk can never refuse a command of the log.
/// Instead, each replica keeps a reserve, and commands that would use it are refused before they are proposed.
public struct ReplicaSpace: Sendable, Hashable, Codable {
    /// The free space on the replica's file system.
    public var freeBytes: UInt64
    /// The total size of the replica's file system, in bytes.
    public var totalBytes: UInt64
    /// The free space that the replica keeps for one snapshot, and for commands that do not append.
    public var reserveBytes: UInt64
    /// The stored size up to which all queues together may grow without using the reserve.
    public var queueBytesMax: UInt64
    /// Whether the disk has filled up despite the reserve, so that the replica applies nothing until space is freed.
    public var isWaiting = false
    /// The replica's directory and machine, for messages; nil if its release does not report them.
    package var location: String?

    /// Other releases read and write this JSON, so a key never changes, and a new property must be optional.
    private enum CodingKeys: String, CodingKey {
        case freeBytes = "freeBytes"
        case totalBytes = "totalBytes"
        case reserveBytes = "reserveBytes"
        case queueBytesMax = "queueBytesMax"
        case isWaiting = "isWaiting"
        case location = "location"
    }

    /// The worst-case space amplification of a queued byte: two bytes in half-full pages, and one in a snapshot.
    fileprivate static let amplification: UInt64 = 3
    /// The unused space of the data file that is left for the pages that commits copy and cannot reuse yet.
    private static let commitBytes: UInt64 = 2 << 20
    /// The queues' limit on a full disk, which is small because scattered free pages cannot hold a large block.
    private static let shortQueueBytes: UInt64 = 512 << 10

    /// Computes the reserve and the queue limit from the free and total bytes of the disk.
    ///
    /// `liveBytes` is the size that a snapshot would have, and `queueBytes` is the stored size of all queues.
    init(free: UInt64, total: UInt64, liveBytes: UInt64, queueBytes: UInt64) {
        (freeBytes, totalBytes) = (free, total)
        reserveBytes = liveBytes + Self.margin(total)
        queueBytesMax = free > reserveBytes ? queueBytes + (free - reserveBytes) / Self.amplification : 0
    }

    /// Lets short queues use the `unusedBytes` that the data file already has, even if the disk has no free space.
    mutating func allowShortQueues(inUnusedBytes unusedBytes: UInt64) {
        let usable = unusedBytes - min(unusedBytes, Self.commitBytes)
        queueBytesMax = max(queueBytesMax, min(usable / Self.amplification, Self.shortQueueBytes))
    }

    /// The part of the reserve that is not for a snapshot, on a disk of `total` bytes.
    fileprivate static func margin(_ total: UInt64) -> UInt64 { min(64 << 20, total / 8) }
}

/// Admission control for the commands that make a store larger, based on the disk space that the members report.
///
/// Reports can be a maintenance round old. However, they state their limit as a total queue size, which is the same on
/// all replicas, so appends that were applied after a report still count against its limit. Dead letters are not part
/// of that size, so a command that rewrites entries is counted separately until the reports include it.
///
/// Each member compresses an application's own appends itself, so their stored sizes can differ. A refusal can then
/// come earlier, or as late as the first report that shows no space beyond the reserve.
struct SpaceAdmission: Sendable {
    /// The member whose disk allows the smallest total queue size, among those that are still reporting.
    private var tightest: (member: String, space: ReplicaSpace)?
    private var liveMembers: UInt64 = 1
    /// The total size of the appends that this member has admitted and that have not completed yet, in bytes.
    private var inFlight: UInt64 = 0
    /// The bytes written by this member's rewrites of entries that some report does not include yet.
    private var unreported: [(index: UInt64, bytes: UInt64)] = []

    /// Updates the limit from the reports of the members that are still reporting.
    mutating func update(_ reports: [MemberReport]) {
        var live = reports
        // Ignore replicas that are out of disk space while a majority is healthy: they catch up from the log later.
        let working = live.filter { $0.space?.isWaiting != true }
        if 2 * working.count > live.count { live = working }
        let reported = live.map(\.syncedIndex).min() ?? .max
        unreported.removeAll { $0.index <= reported }
        liveMembers = UInt64(max(1, live.count))
        tightest = live.compactMap { report in report.space.map { (member: report.member, space: $0) } }
            .min { $0.space.queueBytesMax < $1.space.queueBytesMax }
    }

    /// Counts a command as in flight until ``release(_:)``; throws `full` if a member's disk has no room for it.
    mutating func admit(_ bytes: UInt64, queueBytes: UInt64, for purpose: Purpose = .append) throws(HoldfastError) {
        // The other members' commands in flight are unknown, so assume that each has as many as this one.
        let wanted = unreported.reduce(liveMembers * inFlight + bytes) { $0 + $1.bytes }
        if let (member, space) = tightest, queueBytes + wanted > space.queueBytesMax {
            // Half of the space that is reserved for acknowledgements stays free in any case.
            let needed = ReplicaSpace.amplification * wanted + ReplicaSpace.margin(space.totalBytes) / 2
            guard purpose == .delivery, needed <= space.freeBytes else {
                throw Self.diskFullError(member: member, space: space, purpose: purpose)
            }
        }
        inFlight += bytes
    }

    mutating func release(_ bytes: UInt64) {
        precondition(bytes <= inFlight, "\(bytes) bytes are released, and \(inFlight) were admitted")
        inFlight -= bytes
    }

    /// Counts the bytes of a command that was applied at `index` until every member has reported that index.
    mutating func reserve(_ bytes: UInt64, until index: UInt64) { unreported.append((index, bytes)) }

    /// Why a command needs space.
    enum Purpose {
        case append
        /// An operator parks, drops or retries entries.
        case rewrite
        /// A replay parks rejected entries. It may use the reserve, because the queue cannot drain otherwise.
        case delivery
    }

    private static func diskFullError(member: String, space: ReplicaSpace, purpose: Purpose) -> HoldfastError {
        let state =
            "\(space.freeBytes >> 20) MiB are free\(space.location.map { " in " + $0 } ?? ""), and "
            + "\(space.reserveBytes >> 20) MiB are reserved for a snapshot and for acknowledgements"
        guard purpose == .append else {
            return .full(
                nil,
                limit: .disk,
                "The disk of replica '\(member)' is too full to rewrite these entries: \(state). They are unchanged. "
                    + "Free space on that disk, or export and drop dead letters, which are stored uncompressed."
            )
        }
        return .full(
            nil,
            limit: .disk,
            "The disk of replica '\(member)' is too full for this append: \(state). \(ErrorText.nothingQueued). Free "
                + "space on that disk, or deliver any queued writes. Appends then work again without a restart."
        )
    }
}
