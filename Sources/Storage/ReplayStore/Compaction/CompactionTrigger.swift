private import HoldfastPlatform

/// Decides when the data file of an open store has enough free pages to be worth a compaction.
package struct CompactionTrigger: Sendable {
    /// The maximum size of the live data, in bytes; calls wait while it is copied, so the copy must be quick.
    package static let liveBytesMax: UInt64 = 64 << 20
    /// The number of consecutive checks at which the data file must be sparse.
    ///
    /// The delay avoids compacting a file whose free pages a new backlog would soon reuse.
    private static let checksMin = 10

    /// The interval between two checks.
    package var checkMilliseconds = 1000
    /// Whether every small store counts as sparse, so that tests meet many compactions.
    package var isEager = false
    private var checks = 0

    package init() {}

    /// The default, which tests change for their child processes with `HOLDFAST_COMPACTION=milliseconds[:eager]`.
    static let standard: Self = {
        var trigger = Self()
        let words = System.variable("HOLDFAST_COMPACTION")?.split(separator: ":") ?? []
        if let milliseconds = words.first.flatMap({ Int($0) }) { trigger.checkMilliseconds = max(1, milliseconds) }
        trigger.isEager = words.last == "eager"
        return trigger
    }()

    /// The least space that is worth a compaction: an eighth of the disk's free space, but from 2 to 32 MiB.
    package static func freeBytesMin(diskFreeBytes: UInt64) -> UInt64 { min(32 << 20, max(2 << 20, diskFreeBytes / 8)) }

    /// Whether a compaction would be quick, and would return enough space.
    func isSparse(liveBytes: UInt64, freeBytes: UInt64, diskFreeBytes: UInt64) -> Bool {
        guard liveBytes <= Self.liveBytesMax else { return false }
        return isEager || freeBytes >= max(Self.freeBytesMin(diskFreeBytes: diskFreeBytes), 3 * liveBytes)
    }

    /// Counts one check, and returns whether a compaction is due; the count then starts again.
    mutating func isDue(isSparse: Bool) -> Bool {
        checks = isSparse || checks < 0 ? checks + 1 : 0
        guard checks >= Self.checksMin else { return false }
        checks = 0
        return true
    }

    /// Delays the next compaction by 300 checks after a failure, because each attempt makes calls wait.
    mutating func backOff() { checks = -30 * Self.checksMin }
}
