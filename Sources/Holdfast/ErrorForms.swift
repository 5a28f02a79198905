internal import RegionFailover
internal import ReplayStore

/// Runs calls of the failover machine, and converts their error.
func deciding<Result>(_ body: () throws(FailoverError) -> Result) throws(HoldfastError) -> Result {
    do throws(FailoverError) { return try body() } catch { throw HoldfastError(error) }
}

extension HoldfastError {
    /// The error for an invalid argument.
    static func invalid(field: String, _ message: String) -> Self {
        var error = Self(code: .invalidConfiguration, message: message)
        error.field = field
        return error
    }
}
