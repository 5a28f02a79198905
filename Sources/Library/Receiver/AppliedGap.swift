public import RegionFailover
internal import ReplayStore

/// Writes of an outbox that a database has not applied, although it has applied later ones.
public struct AppliedGap: Sendable, Hashable {
    /// The region that made the writes.
    public let origin: RegionID
    /// The incarnation of the origin's outbox: a number that increases whenever its sequence numbers restart.
    public let incarnation: UInt64
    /// The sequence numbers of the missing writes.
    public let sequences: ClosedRange<UInt64>
}

extension AppliedTable {
    /// Finds the gaps in the applied writes of `origins`, whose sequences must start at 1, as those of an outbox do.
    package static func gaps(of origins: [RegionID], query: (String) async throws -> [String]) async throws
        -> [AppliedGap]
    {
        let rows = try await query(selectStatement(origins)).compactMap { try parse($0).row }.sorted { $0.key < $1.key }
        let floors = rows.filter { $0.key.kind == .floor }
        var gaps: [AppliedGap] = []
        var previous: AppliedRow?
        for row in rows where row.key.kind == .range {
            defer { previous = row }
            let (origin, incarnation) = (row.key.origin, row.key.incarnation)
            // Find the highest sequence number that is accounted for: the end of the previous range, or the floor.
            // Identities up to the floor are forgotten, so they do not count as a gap.
            let known =
                (floors + [previous].compactMap(\.self))
                .filter { $0.key.origin == origin && $0.key.incarnation == incarnation }.map(\.last).max() ?? 0
            guard row.key.first > 1, known < row.key.first - 1 else { continue }
            gaps.append(AppliedGap(origin: origin, incarnation: incarnation, sequences: known + 1...row.key.first - 1))
        }
        return gaps
    }
}
