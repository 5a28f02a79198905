public import FoundationEssentials

extension RegionUnavailable: LocalizedError {
    /// The error's description, which is also its `localizedDescription`.
    public var errorDescription: String? { description }
}

extension ReplayMisdirected: LocalizedError {
    /// The error's description, which is also its `localizedDescription`.
    public var errorDescription: String? { description }
}
