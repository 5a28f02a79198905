package import Holdfast
import ReplayFormat
package import ReplayStore

extension StoreReader {
    /// Every entry that is queued for `region`.
    package func entries(of region: RegionID) throws(HoldfastError) -> [(position: UInt64, write: OutstandingWrite)] {
        try withSnapshot { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else {
                throw HoldfastError(code: .damaged, message: "no region")
            }
            var entries: [(position: UInt64, write: OutstandingWrite)] = []
            try view.forEachBlock(of: row.number) { (block) throws(HoldfastError) in
                let found = try format("A block") { () throws(FormatError) in try block.verified().entries(codec) }
                for entry in found where entry.position >= row.headPosition {
                    entries.append((entry.position, entry.write))
                }
                return true
            }
            return entries
        }
    }
}
