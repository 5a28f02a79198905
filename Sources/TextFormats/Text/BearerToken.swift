/// The token in a request's header `Authorization`.
package struct BearerToken {
    private let text: Substring

    /// Returns nil unless the header has the form `Bearer TOKEN`.
    package init?(_ authorization: String?) {
        let words = (authorization ?? "").split(separator: " ")
        guard words.count == 2, words[0].lowercased() == "bearer" else { return nil }
        text = words[1]
    }

    /// Compares in constant time, so that the timing does not reveal how many characters match.
    package func equals(_ token: some Collection<UInt8>) -> Bool {
        token.count == text.utf8.count && zip(token, text.utf8).reduce(into: 0 as UInt8) { $0 |= $1.0 ^ $1.1 } == 0
    }
}
