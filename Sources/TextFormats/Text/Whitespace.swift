extension StringProtocol {
    /// The text without leading and trailing whitespace, including line breaks.
    ///
    /// `trimmingCharacters(in:)` is not part of FoundationEssentials.
    package var trimmingWhitespace: String {
        let scalars = String(self).unicodeScalars
        guard let first = scalars.firstIndex(where: { !$0.properties.isWhitespace }),
            let last = scalars.lastIndex(where: { !$0.properties.isWhitespace })
        else { return "" }
        return String(scalars[first...last])
    }
}
