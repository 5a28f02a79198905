public import Holdfast

/// A mistake that a store made with writes.
public struct ConservationViolation: Sendable, Hashable, CustomStringConvertible {
    /// The kind of mistake.
    public enum Kind: String, Sendable, Hashable, CaseIterable {
        /// A write is gone, or only a part of the writes of its call is there.
        ///
        /// Its append had returned, or it had a position. But it was not received, is not queued, and is not recorded
        /// among the lost entries.
        case missing
        /// The bytes of a write differ from the issued ones.
        case changed
        /// Writes were received, or are queued, in another order than that of their appends or of their call.
        case outOfOrder
        /// A write was received again that was not in flight, or is queued twice.
        case doubled
        /// A write appeared that was not issued for the region.
        case notIssued
        /// A counter differs from the oracle's own count.
        case counter
        /// The full check of the store found an error.
        case damaged
        /// The epoch, roles, limits, pauses or history differ from the results of the controller's calls.
        case controller
    }

    /// The kind of mistake.
    public var kind: Kind
    /// The region of the queue; nil if the violation concerns no single region.
    public var region: RegionID?
    /// The first and the last position; nil if there is none.
    public var positions: ClosedRange<UInt64>?
    /// The expected and the actual state, for people.
    public var detail: String

    /// Creates a violation.
    public init(kind: Kind, region: RegionID?, positions: ClosedRange<UInt64>?, detail: String) {
        self.kind = kind
        self.region = region
        self.positions = positions
        self.detail = detail
    }

    /// One line: the kind, the region, the positions, and the detail.
    public var description: String {
        var text = kind.rawValue
        if let region { text += ", region \(region)" }
        if let positions {
            text +=
                positions.lowerBound == positions.upperBound
                ? ", position \(positions.lowerBound)"
                : ", positions \(positions.lowerBound)-\(positions.upperBound)"
        }
        return "\(text): \(detail)"
    }
}

/// Collects violations, merges those of one kind at adjacent positions, and discards any beyond a limit.
struct ConservationViolations: Sendable {
    private(set) var all: [ConservationViolation] = []

    /// The maximum number of violations to keep.
    private static let countMax = 200

    mutating func add(
        _ kind: ConservationViolation.Kind,
        _ region: RegionID?,
        _ position: UInt64?,
        _ detail: () -> String
    ) {
        if let position, let last = all.last, last.kind == kind, last.region == region, let range = last.positions,
            range.contains(position) || range.upperBound &+ 1 == position
        {
            all[all.count - 1].positions = range.lowerBound...max(range.upperBound, position)
            return
        }
        guard all.count < Self.countMax else { return }
        all.append(
            ConservationViolation(kind: kind, region: region, positions: position.map { $0...$0 }, detail: detail())
        )
    }
}
