private import HoldfastBytes
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Per-table checksums of the rows that a copy must preserve, used to verify the copy against its source.
///
/// Blocks and dictionaries are excluded, because a copy may re-encode them. The digest chain's value in the region's
/// row verifies the entries instead. The superblock is compared separately.
struct RowChecksums: Sendable, Equatable {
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
        for (region, row) in regions { addRegion(region, row: shift.applied(to: row)) }
        for table in view.tables
        where Self.isCopiedVerbatim(table, queues: known) && (table != .raft || rewriting.keepsRaftTable) {
            try view.scan(table) { (key, value) throws(HoldfastError) in
                if let (newKey, newValue) = try shift.applied(toRow: key, value, in: table) {
                    addRow(in: table, key: newKey, value: newValue.span)
                } else {
                    addRow(in: table, key: key, value: value)
                }
                return true
            }
        }
    }

    /// Whether the rows of a table are copied byte for byte.
    ///
    /// `queues`: The numbers of the existing queues. Tables of removed regions are not copied.
    static func isCopiedVerbatim(_ table: Table, queues: Set<UInt32>) -> Bool {
        switch table {
        case .superblock, .regions, .queue, .dictionaries: false
        case .seen(let number), .dead(let number): queues.contains(number)
        case .lost, .controller, .history, .raft: true
        }
    }

    mutating func addRow(in table: Table, key: [UInt8], value: Span<UInt8>) {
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
    mutating func addRegion(_ region: RegionID, row: RegionRow) {
        var row = row
        row.storedBytes = 0
        addRow(in: .regions, key: Key.region(region), value: row.encoded().span)
    }

    /// The first table, by name, whose rows differ.
    func firstDifferingTable(from other: Self) -> Table? {
        Set(sums.keys).union(other.sums.keys).filter { sums[$0] != other.sums[$0] }.min { $0.name < $1.name }
    }

    func rowCount(of table: Table) -> UInt64 { sums[table]?.rows ?? 0 }
}
