package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A row of the table `lost`, or the reason why it cannot be read.
package struct LedgerItem: Sendable {
    /// The row's key, as it is stored.
    package var key: [UInt8]
    /// The row, and the range of positions that it covers.
    package var row: Result<(place: LostKey, row: LostRow), FormatError>
}

/// The queue to which rows of the table `lost` belong.
struct LedgerOwner: Hashable {
    var region: RegionID
    var queue: UInt32
}

extension LedgerOwner {
    init(_ place: LostKey) { self.init(region: place.region, queue: place.queue) }
}

extension StoreReader {
    /// Calls `body` with each row of the table `lost`, in the order of region, queue and position, until it returns
    /// false.
    ///
    /// The rows are read in short transactions, none of which is open while `body` runs. Rows that are added or removed
    /// meanwhile may be missing.
    ///
    /// `region`: Nil for the rows of all regions, including removed ones.
    package func ledger(of region: RegionID? = nil, _ body: (LedgerItem) throws -> Bool) throws {
        let prefix = region.map { Key.region($0) + [0] } ?? []
        var next = prefix
        while true {
            let items = try ledgerItems(from: next, prefix)
            for item in items { guard try body(item) else { return } }
            guard let last = items.last else { return }
            // Resume the scan at the smallest possible key after the last one that was read.
            next = last.key + [0]
        }
    }

    private func ledgerItems(from start: [UInt8], _ prefix: [UInt8]) throws(HoldfastError) -> [LedgerItem] {
        try withSnapshot { (view) throws(HoldfastError) in
            var items: [LedgerItem] = []
            var bytes = 0
            try view.scan(.lost, from: start) { (key, value) throws(HoldfastError) in
                guard key.starts(with: prefix) else { return false }
                let row = Result { () throws(FormatError) -> (place: LostKey, row: LostRow) in
                    try LostRow.read(key, value)
                }
                items.append(LedgerItem(key: key, row: row))
                bytes += value.count
                return bytes < view.readBytes
            }
            return items
        }
    }
}
