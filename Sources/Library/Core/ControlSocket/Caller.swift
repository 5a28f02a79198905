private import HoldfastTextFormats

/// Who has sent a request to a route between the regions; the route responds with 401 unless it has shown your token.
///
/// Give the same token to `HTTPSink` and `HTTPLink`, as `headers: ["Authorization": "Bearer \(token)"]`.
public struct Caller: Sendable {
    /// Accepts the request without a token, for a route that only your own regions can reach.
    public static let anybody = Self(refusal: nil)

    /// Why the request is refused; nil if it is accepted.
    ///
    /// Check it yourself before you read a large body.
    public let refusal: String?

    private init(refusal: String?) { self.refusal = refusal }

    /// Checks the bearer token of a request.
    ///
    /// - Parameters:
    ///   - authorization: The request's header `Authorization`.
    ///   - token: The token of your regions. If it is nil or empty, as from an unset variable, nobody is accepted.
    public init(authorization: String?, expecting token: String?) {
        guard let token = token?.trimmingWhitespace, !token.isEmpty else {
            refusal = "This receiver has no token, so it accepts nobody. Give it one, and the same to the sender."
            return
        }
        let isValid = BearerToken(authorization)?.equals(token.utf8) ?? false
        refusal = isValid ? nil : "Send this receiver's token: 'Authorization: Bearer TOKEN'."
    }
}
