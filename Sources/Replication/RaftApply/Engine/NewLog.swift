package import ReplayStore

/// A replicated log that can be created with the state of a store, instead of an empty one.
package protocol NewLog: Sendable {
    /// A description of the log's location, such as etcd's endpoints and the key prefix, for use in messages.
    var name: String { get }

    /// The identity of the log; nil if it does not exist yet.
    ///
    /// - Throws: `HoldfastError` with `alreadyExists` if other data is in the log's place.
    func existingIdentity() async throws(HoldfastError) -> [UInt8]?

    /// Generates a new identity, without creating the log.
    func generateIdentity() async throws(HoldfastError) -> [UInt8]

    /// Creates the log as if it had been trimmed through `index`, so that an empty replica needs a snapshot.
    ///
    /// `first` becomes the log's first entry, and must get an index above `index`.
    ///
    /// - Throws: `HoldfastError` with `alreadyExists` if another log has been created at this location meanwhile.
    func create(_ identity: [UInt8], trimmedThrough index: UInt64, first: CommandEnvelope) async throws(HoldfastError)
}
