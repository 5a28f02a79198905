public import FoundationEssentials

extension DeferredConstraintViolation: LocalizedError {
    /// The error's description, which is also its `localizedDescription`.
    public var errorDescription: String? { description }
}

extension CascadingDrop: LocalizedError {
    /// The error's description, which is also its `localizedDescription`.
    public var errorDescription: String? { description }
}
