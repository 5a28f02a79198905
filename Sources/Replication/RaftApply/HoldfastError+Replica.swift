internal import ReplayStore

extension HoldfastError {
    static let noDeployment = Self(code: .notConfigured, message: "The log has no deployment yet. Configure it first.")
    static let plugClosed = Self(code: .closed, message: "The plug was closed.")
    static let notProposed = Self(code: .cancelled, message: "The task was cancelled before anything was proposed.")

    /// Whether the engine was unavailable or did not respond, so that a retry may succeed.
    var isOutage: Bool { code == .logUnavailable || code == .outcomeUnknown }
}
