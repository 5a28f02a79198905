internal import HoldfastPages
private import ReplayFormat
internal import ReplayStore

/// Where a salvaged block or dead letter is, so that it can be read again when the new store is written.
enum SalvagedLocation: Sendable, Equatable {
    case leaf(UInt64)
    /// The first overflow page and the length of a value whose leaf is lost.
    case overflow(UInt64, bytes: UInt32)
    /// The value itself, from a record of the journal.
    case journal([UInt8])
}

extension PageFile {
    /// The largest valid value is a row of the table `lost` that holds a write of the maximum size.
    private static let valueBytesMax = OutstandingWrite.valueSizeMax + 1 << 20

    /// Calls `body` with each readable pair of a leaf page, or only with those that have `key`.
    func salvage(leaf: UInt64, key: [UInt8]? = nil, _ body: (SalvagedPair) -> Void) throws(HoldfastError) {
        do throws(PageError) {
            try forEachPair(ofLeaf: leaf, of: key, valueMax: Self.valueBytesMax, body)
        } catch {
            throw HoldfastError(error)
        }
    }

    /// The value that begins at an overflow page, with the rest of its last page; nil for any other page.
    func salvage(overflow page: UInt64) throws(HoldfastError) -> [UInt8]? {
        do throws(PageError) {
            return try paddedValue(at: page, valueMax: Self.valueBytesMax)
        } catch {
            throw HoldfastError(error)
        }
    }

    /// The unverified values for a position at `location`; a leaf with a damaged key can have several.
    func values(for position: UInt64, at location: SalvagedLocation) throws(HoldfastError) -> [[UInt8]] {
        switch location {
        case .journal(let value): return [value]
        case .overflow(let page, let bytes):
            return try salvage(overflow: page).map { [Array($0.prefix(Int(bytes)))] } ?? []
        case .leaf(let page):
            var values: [[UInt8]] = []
            try salvage(leaf: page, key: Key.number(position)) { values.append($0.value) }
            return values
        }
    }
}
