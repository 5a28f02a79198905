internal import ReplayFormat
internal import ReplayStore

/// One queue's rows of the table `lost`, as a map from their positions that iterates in the table's order.
///
/// A queue can have a gap for every second entry. The rows are therefore kept in short sorted arrays, which take far
/// less memory than a hash table, and of which a changed copy shares all but the changed ones.
struct LostRows: Sequence {
    typealias Element = (range: ClosedRange<UInt64>, row: LostRow)

    private static let positionsPerBucket: UInt64 = 1024

    private var buckets: [UInt64: [Element]] = [:]

    subscript(range: ClosedRange<UInt64>) -> LostRow? {
        get { find(range).row }
        set {
            let (bucket, index, old) = find(range)
            guard newValue != old else { return }
            if old != nil { buckets[bucket]?.remove(at: index) }
            if let newValue { buckets[bucket, default: []].insert((range, newValue), at: index) }
        }
    }

    /// Where the row for `range` belongs, and that row if it exists.
    private func find(_ range: ClosedRange<UInt64>) -> (bucket: UInt64, index: Int, row: LostRow?) {
        let bucket = range.lowerBound / Self.positionsPerBucket
        let rows = buckets[bucket] ?? []
        let index = rows.partitionPoint {
            ($0.range.lowerBound, $0.range.upperBound) >= (range.lowerBound, range.upperBound)
        }
        return (bucket, index, index < rows.count && rows[index].range == range ? rows[index].row : nil)
    }

    func makeIterator() -> FlattenSequence<[[Element]]>.Iterator {
        buckets.sorted { $0.key < $1.key }.map(\.value).joined().makeIterator()
    }
}

extension StoreLoader {
    func put(_ rows: LostRows, of owner: LedgerOwner) throws(HoldfastError) {
        for (range, row) in rows {
            let key = Key.lost(owner.region, queue: owner.queue, first: range.lowerBound, last: range.upperBound)
            try put(row.encoded(), key: key, in: .lost)
        }
    }
}
