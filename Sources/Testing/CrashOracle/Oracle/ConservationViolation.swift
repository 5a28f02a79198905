public import HoldfastCore

/// A mistake that a store made with writes.
public struct ConservationViolation: Sendable, Hashable, CustomStringConvertible {
    /// The kind of mistake.
    public enum Kind: String, Sendable, Hashable, CaseIterable {
        /// A write has disappeared, or the queue has only some of the writes of one append.
        ///
        /// The write's append had returned, or the write had a position. However, it was not received, is not queued,
        /// and is not recorded among the lost entries.
        case missing
        /// The bytes of a write differ from the issued ones.
        case changed
        /// Writes were received or queued in an order that contradicts the order of their appends, or within one
        /// append.
        case outOfOrder
        /// A write is queued twice, or was received again although it was not awaiting an acknowledgement.
        case doubled
        /// A write appeared that was not issued for the region.
        case notIssued
        /// A counter in the queue's statistics differs from the oracle's own count.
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
    /// The range of queue positions that the violation affects; nil if it has no position.
    public var positions: ClosedRange<UInt64>?
    /// A human-readable description of the expected and the actual state.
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
        in region: RegionID?,
        at position: UInt64?,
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
