package import Holdfast
package import ReplayStore

extension ReplayStore {
    /// Appends a write to an empty queue, and parks it.
    package func appendParked(_ write: OutstandingWrite, to region: RegionID) async throws {
        let time = Timestamp(milliseconds: 0)
        _ = try await append(.known([write]), to: [region], ifEpoch: nil, at: time)
        try await transact { (transaction) throws(HoldfastError) in
            let row = try transaction.queue(region).row
            let positions = row.headPosition...row.headPosition
            let entries = ParkedEntries(
                queue: row.number,
                positions: positions,
                cause: .attempts,
                attempts: 1,
                reason: ""
            )
            _ = try transaction.park(entries, of: region, now: time)
        }
    }
}
