package import Holdfast
package import HoldfastLMDB
import ReplayFormat
import ReplayStore

extension ToolStore {
    /// Changes the data file of a closed store directly, which no subcommand does.
    package func change(_ body: (inout Transaction) throws -> Void) throws {
        let environment = try LMDBPairs.open(path, mapSizeBytes: 1 << 30)
        var transaction = try environment.beginWrite()
        try body(&transaction)
        try transaction.commit()
    }

    /// The row of a region.
    package func row(_ region: RegionID) throws -> RegionRow {
        try StoreReader.open(path).withSnapshot { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            return row
        }
    }

    /// Removes the blocks that begin at `positions`.
    package func remove(_ positions: [UInt64], of region: RegionID) throws {
        let table = Table.queue(try row(region).number)
        try change { transaction in
            guard let queue = try transaction.database(table.name, create: false) else {
                throw Unexpected("no table \(table.name)")
            }
            for position in positions where try !transaction.delete(Key.number(position), in: queue) {
                throw Unexpected("no block begins at position \(position)")
            }
        }
    }

    /// Creates a store with 100 writes for each of two regions, in ten blocks each.
    package static func ofBlocks() throws -> ToolStore {
        let store = try ToolStore()
        let regions = ["--region", "eu", "--region", "ap"]
        let appended = try Tool.run(["append", store.path, "--batch", "10"] + regions, input: lines(1...100))
        guard appended.status == 0 else { throw Unexpected(appended.errorOutput) }
        return store
    }
}
