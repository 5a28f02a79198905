public import FoundationEssentials

extension FailoverError: LocalizedError {
    /// The error's description, which is also its `localizedDescription`.
    public var errorDescription: String? { description }
}
