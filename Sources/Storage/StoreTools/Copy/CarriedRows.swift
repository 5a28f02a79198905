private import Bytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Per-table checksums of the rows that a copy must preserve, used to verify the copy against its source.
///
/// Blocks and dictionaries are excluded, because a copy may re-encode them. The digest chain's value in the region's
/// row verifies the entries instead. The superblock is compared separately.
struct CarriedRows: Sendable, Equatable {
    /// The row count and the sum of the row hashes of one table, which do not depend on the order of the rows.
    struct Sum: Sendable, Equatable {
        var rows: UInt64 = 0
        var high: UInt64 = 0
        var low: UInt64 = 0
    }

    private(set) var sums: [Table: Sum] = [:]

    init() {}

    /// Computes the checksums that the store which `view` reads must have after `rewriting`.
    init(_ view: borrowing StoreView, after rewriting: Rewriting = Rewriting()) throws(HoldfastError) {
        let shift = try rewriting.shift(of: view)
        let regions = try view.regionRows()
        let known = Set(regions.map(\.1.number))
        for (region, row) in regions { take(region, shift.applied(to: row)) }
        for table in view.tables where Self.isCarried(table, known) && (table != .raft || rewriting.keepsLog) {
            try view.scan(table) { (key, value) throws(HoldfastError) in
                if let (newKey, newValue) = try shift.applied(toRow: key, value, in: table) {
                    take(table, newKey, newValue.span)
                } else {
                    take(table, key, value)
                }
                return true
            }
        }
    }

    /// Whether the rows of a table are copied byte for byte.
    ///
    /// `queues`: The numbers of the existing queues. Tables of removed regions are not copied.
    static func isCarried(_ table: Table, _ queues: Set<UInt32>) -> Bool {
        switch table {
        case .superblock, .regions, .queue, .dictionaries: false
        case .seen(let number), .dead(let number): queues.contains(number)
        case .lost, .controller, .history, .raft: true
        }
    }

    mutating func take(_ table: Table, _ key: [UInt8], _ value: Span<UInt8>) {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(2 + key.count + value.count)
        bytes.append(bigEndian: UInt16(key.count))
        bytes.append(contentsOf: key)
        bytes.append(copying: value)
        let hash = XXH3.hash128(bytes.span)
        var sum = sums[table] ?? Sum()
        sum.rows += 1
        sum.high &+= hash.high
        sum.low &+= hash.low
        sums[table] = sum
    }

    /// Adds a region's row to the checksum, ignoring its stored size, which changes when a copy re-encodes blocks.
    mutating func take(_ region: RegionID, _ row: RegionRow) {
        var row = row
        row.storedBytes = 0
        take(.regions, Key.region(region), row.encoded().span)
    }

    /// The first table, by name, whose rows differ.
    func difference(from other: Self) -> Table? {
        Set(sums.keys).union(other.sums.keys).filter { sums[$0] != other.sums[$0] }.min { $0.name < $1.name }
    }

    func rows(of table: Table) -> UInt64 { sums[table]?.rows ?? 0 }
}
