package import HoldfastBytes
package import RegionFailover
package import ReplayFormat
package import ReplayStore

/// A digest of a store's logical contents, independent of how its blocks are stored.
///
/// Two stores have the same digest if they received the same calls at the same times. A call that has no effect does
/// not change the digest, because the controller's clock is excluded. `Documentation/Internals/Format.md` lists what
/// the digest covers. Queued entries contribute only through the digest chain's value in the region's row, so run a
/// full check first to verify that the entries match it.
package struct StoreDigest: Sendable, Hashable {
    /// The digest of one region.
    package struct Region: Sendable, Hashable {
        package var region: RegionID
        package var digest: Hash128
        package var row: RegionRow
    }

    /// The digest of the whole store.
    package var whole: Hash128
    /// The digests of the regions, sorted by the bytes of the region's name.
    package var regions: [Region]

    /// Computes the digest of the store that `view` reads.
    package init(_ view: borrowing StoreView) throws(HoldfastError) {
        var sum = Sum()
        try view.forEachRow(of: .controller) { key, fields in
            if let state = ControllerRows.withoutTimes(key: key, fields: fields) { sum.addRow(.controller, key, state) }
        }
        try view.forEachRow(of: .history) { key, fields in sum.addRow(.event, key, fields) }
        regions = []
        for (region, row) in try view.regionRows() {
            let digest = try view.digest(of: region, row)
            regions.append(Region(region: region, digest: digest, row: row))
            var fields: [UInt8] = []
            fields.append(bigEndian: digest.high)
            fields.append(bigEndian: digest.low)
            sum.addRow(.region, Key.region(region), fields)
        }
        // The rows of the table `lost` that no region has claimed above belong to queues that were removed.
        let owners = Set(regions.map { LedgerOwner(region: $0.region, queue: $0.row.number) })
        try view.readAll(.lost) { (key, value) throws(FormatError) in
            let (place, row) = try LostRow.read(key, value)
            if !owners.contains(LedgerOwner(place)) { sum.addRow(row, at: place) }
        }
        whole = sum.digest
    }
}

/// The kind of an item in the digest.
///
/// The raw values are part of the digest, so never reuse one for another kind.
private enum ItemKind: UInt8 {
    case controller = 1
    case event = 2
    case region = 3
    case seen = 4
    case dead = 5
    case lost = 6
}

/// A running digest: each item is hashed together with the previous digest, so the order of the items matters.
private struct Sum {
    private(set) var digest = Hash128.zero

    mutating func addRow(_ kind: ItemKind, _ key: [UInt8], _ fields: [UInt8]) {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(24 + key.count + fields.count)
        bytes.append(bigEndian: digest.high)
        bytes.append(bigEndian: digest.low)
        bytes.append(kind.rawValue)
        bytes.append(bigEndian: UInt16(key.count))
        bytes.append(contentsOf: key)
        bytes.append(contentsOf: fields)
        digest = XXH3.hash128(bytes.span)
    }

    mutating func addRow(_ row: LostRow, at place: LostKey) {
        var fields: [UInt8] = [row.reason.rawValue]
        fields.append(bigEndian: place.first)
        fields.append(bigEndian: place.last)
        fields.append(bigEndian: row.at.milliseconds)
        fields.append(bigEndian: row.entries)
        fields.append(bigEndian: row.rawBytes)
        addRow(.lost, Key.region(place.region), fields)
    }
}

extension RegionRow {
    /// The encoded row with the queue number and stored size set to zero, since equivalent stores can differ in those.
    fileprivate var logicalFields: [UInt8] {
        var row = self
        row.number = 0
        row.storedBytes = 0
        // An empty queue can have any value as the time of its oldest entry, so normalise that to zero.
        if row.entries == 0 { row.oldestEnqueuedAt = Timestamp(milliseconds: 0) }
        return row.encoded()
    }
}

extension StoreView {
    /// Calls `body` with the key and the fields of each row of a table, after checking its checksum.
    fileprivate func forEachRow(
        of table: Table,
        _ body: (_ key: [UInt8], _ fields: [UInt8]) -> Void
    ) throws(HoldfastError) {
        try readAll(table) { (key, value) throws(FormatError) in body(key, try Row.open(value, key: key, in: table)) }
    }

    /// Computes the digest of one region.
    fileprivate func digest(of region: RegionID, _ row: RegionRow) throws(HoldfastError) -> Hash128 {
        var sum = Sum()
        sum.addRow(.region, Key.region(region), row.logicalFields)
        // The fingerprints of a range are left out, because earlier releases and a recovery keep none.
        try forEachRow(of: .seen(row.number)) { key, fields in
            sum.addRow(.seen, key, key.first == UInt8(ascii: "r") ? Array(fields.prefix(8)) : fields)
        }
        try forEachRow(of: .dead(row.number)) { key, fields in sum.addRow(.dead, key, fields) }
        let prefix = Key.lostPrefix(region, queue: row.number)
        try scan(.lost, from: prefix) { (key, value) throws(HoldfastError) in
            guard key.starts(with: prefix) else { return false }
            let (place, lost) = try format("A row of 'lost'") { () throws(FormatError) in try LostRow.read(key, value) }
            sum.addRow(lost, at: place)
            return true
        }
        return sum.digest
    }
}
