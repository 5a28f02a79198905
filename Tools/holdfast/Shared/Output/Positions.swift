import HoldfastTextFormats

extension ClosedRange<UInt64> {
    /// The first and last position, as fields of a JSON object.
    var members: [(String, JSON)] { [("first", lowerBound.json), ("last", upperBound.json)] }

    /// The range of positions as text, such as "3-7", or "3" for a single position.
    var text: String { lowerBound == upperBound ? "\(lowerBound)" : "\(lowerBound)-\(upperBound)" }
}

/// Ranges of positions as text for a user, at most `most` of them.
func positionsText(_ ranges: [ClosedRange<UInt64>], most: Int) -> String {
    ranges.prefix(most).map(\.text).joined(separator: ", ") + (ranges.count > most ? " and more" : "")
}
