package import RegionFailover
package import ReplayFormat

/// The entries that a limit would drop from a queue.
public struct DropEstimate: Sendable, Hashable {
    /// How many entries would leave the head of the queue.
    public var entries: UInt64
    /// The range of positions of the entries that would be dropped; nil if there are none.
    public var positions: ClosedRange<UInt64>?

    /// The estimate for a queue from which nothing would be dropped.
    public static let nothing = Self(entries: 0, positions: nil)

    /// Creates an estimate.
    public init(entries: UInt64, positions: ClosedRange<UInt64>?) {
        self.entries = entries
        self.positions = positions
    }
}

/// Divides a limit on all queues together, in entries or bytes, into a share for each region.
///
/// Each region with an explicit share has that share reserved. Half of the remainder is reserved in equal parts for the
/// other regions, and the other half is a common pool that is used on a first-come, first-served basis.
struct TotalShares {
    private let limit: UInt64
    private var shares: [RegionID: UInt64] = [:]

    init(of limit: UInt64, _ limits: [RegionID: QueueLimits]) {
        self.limit = limit
        let (whole, rest) = limit.quotientAndRemainder(dividingBy: 100)
        var left = limit
        for (region, limits) in limits {
            guard let percent = limits.sharePercent.map({ UInt64(min($0, 100)) }) else { continue }
            let share = whole * percent + rest * percent / 100
            shares[region] = share
            left -= min(left, share)
        }
        let equal = left / UInt64(max(1, 2 * (limits.count - shares.count)))
        for region in limits.keys where shares[region] == nil { shares[region] = equal }
    }

    /// Returns how much of the total limit `region` may use: what remains after each other region's usage or reserved
    /// share, whichever is greater, but at least its own share.
    ///
    /// `uses`: The current usage of each region, in the unit of the limit.
    func allowance(of region: RegionID, usage uses: [RegionID: UInt64]) -> UInt64 {
        var claimed: UInt64 = 0
        for (other, share) in shares where other != region { claimed &+= max(uses[other] ?? 0, share) }
        return max(shares[region] ?? 0, limit > claimed ? limit - claimed : 0)
    }
}

extension QueueLimits {
    /// Returns the percentage of the total limit that is reserved for each region without an explicit `sharePercent`.
    ///
    /// `all`: The limits of every region, with or without an explicit share.
    package static func unsetSharePercent(_ all: [QueueLimits]) -> Double {
        let set = all.compactMap(\.sharePercent)
        let left = 100 - min(100, set.reduce(0) { $0 + Int($1) })
        return Double(left) / Double(max(1, 2 * (all.count - set.count)))
    }

    /// Refuses shares that are more than 100 % together.
    ///
    /// `all`: The limits of every region after the change.
    package static func checkShares(_ all: [RegionID: QueueLimits]) throws(HoldfastError) {
        let sum = all.values.reduce(0) { $0 + Int($1.sharePercent ?? 0) }
        guard sum > 100 else { return }
        throw .invalid(
            field: "sharePercent",
            "The shares of all regions together would be \(sum) %, which is \(sum - 100) % too much. Nothing changed."
        )
    }
}

extension StoreTransaction.Excess {
    /// Computes how far a region's queue must shrink to meet its entry and byte limits and its share of the total
    /// limits.
    ///
    /// The age limit is ignored, and no room is made for new entries.
    ///
    /// `rows`: Every region's row.
    /// `bytes`: Returns the size in bytes that counts against the limits for a queue's row.
    init(of region: RegionID, in rows: [RegionID: RegionRow], total: TotalLimits, bytes: (RegionRow) -> UInt64) {
        let limits = rows.mapValues(\.limits)
        func keep(_ most: UInt64?, _ total: UInt64?, _ value: (RegionRow) -> UInt64) -> UInt64? {
            let share = total.map { TotalShares(of: $0, limits).allowance(of: region, usage: rows.mapValues(value)) }
            guard let allowed = [most, share].compactMap(\.self).min(), let row = rows[region] else { return nil }
            return value(row) > allowed ? allowed : nil
        }
        entriesAtMost = keep(limits[region]?.entriesMax, total.entriesMax, \.entries)
        storedAtMost = keep(limits[region]?.bytesMax, total.bytesMax, bytes)
    }
}

extension StoreView {
    /// Estimates which entries the next append to each region would drop; regions that would drop nothing are left out.
    ///
    /// `limits`: The limits to assume for some regions; the others keep theirs.
    /// `total`: The limits on all queues together.
    /// `clock`: The store's clock, which records the jumps in time that do not count towards an entry's age.
    package func dropEstimates(
        _ limits: [RegionID: QueueLimits],
        total: TotalLimits,
        clock: StoreClock?,
        now: Timestamp,
        decode: (VerifiedBlock) throws(FormatError) -> [QueueEntry]
    ) throws(HoldfastError) -> [RegionID: DropEstimate] {
        var rows: [RegionID: RegionRow] = [:]
        for (region, row) in try regionRows() {
            rows[region] = row
            if let wanted = limits[region] { rows[region]?.limits = wanted }
        }
        for region in limits.keys.sorted() where rows[region] == nil { throw .unknownRegion(region) }
        var estimates: [RegionID: DropEstimate] = [:]
        for (region, row) in rows where row.limits.overflow == .dropOldest && row.entries > 0 {
            // Replicas enforce byte limits on raw bytes, and local stores on stored bytes.
            let isLocal = superblock.mode == .local
            var excess = StoreTransaction.Excess(of: region, in: rows, total: total) {
                isLocal ? $0.storedBytes : $0.rawBytes
            }
            excess.before = StoreTransaction.expiryCutoff(row, clock, now: now)
            let estimate = try estimateDrops(for: excess, region: region, row: row, decode: decode)
            if estimate != .nothing { estimates[region] = estimate }
        }
        return estimates
    }

    /// Returns the entries that must be dropped from the head of a queue to meet the limits in `excess`.
    private func estimateDrops(
        for excess: StoreTransaction.Excess,
        region: RegionID,
        row: RegionRow,
        decode: (VerifiedBlock) throws(FormatError) -> [QueueEntry]
    ) throws(HoldfastError) -> DropEstimate {
        // Each limit requires the head to advance to some position. The greatest of these positions satisfies all
        // limits.
        var head = row.headPosition
        let runs =
            row.hasGaps
            ? try gaps(of: region, queue: row.number).unrecorded(in: head...(row.nextPosition - 1))
            : [head...(row.nextPosition - 1)]
        var over = row.entries - min(row.entries, excess.entriesAtMost ?? .max)
        for run in runs where over > 0 {
            let count = min(over, UInt64(run.count))
            (head, over) = (run.lowerBound + count, over - count)
        }
        let isLocal = superblock.mode == .local
        var bytes = isLocal ? row.storedBytes : row.rawBytes
        let bytesMax = excess.storedAtMost ?? .max
        var cutoff = excess.before
        try forEachBlock(of: row.number) { (stored) throws(HoldfastError) in
            guard bytes > bytesMax || cutoff != nil, let block = try? stored.verified() else { return false }
            if bytes > bytesMax, isLocal {
                head = max(head, block.header.lastPosition + 1)
                bytes -= min(bytes, block.storedBytes)
            } else if bytes > bytesMax {
                // Replicas drop entry by entry, because their blocks can have different boundaries.
                for entry in (try? decode(block)) ?? [] where entry.position >= row.headPosition && bytes > bytesMax {
                    head = max(head, entry.position + 1)
                    bytes -= min(bytes, UInt64(entry.write.rawBytes))
                }
            }
            if let time = cutoff {
                let entries = block.header.firstEnqueuedAt < time ? try? decode(block) : nil
                let old = entries?.filter { $0.position >= row.headPosition }.prefix { $0.enqueuedAt < time }
                if let last = old?.last?.position { head = max(head, last + 1) }
                if old?.last?.position != block.header.lastPosition { cutoff = nil }
            }
            return true
        }
        guard head > row.headPosition else { return .nothing }
        let count = runs.reduce(0) { $0 + UInt64(Range($1).clamped(to: 0..<head).count) }
        return DropEstimate(entries: count, positions: row.headPosition...(head - 1))
    }
}
