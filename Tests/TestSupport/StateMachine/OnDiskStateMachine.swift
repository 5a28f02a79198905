package import RaftApply
package import ReplayStore

/// The calls of `FailoverStateMachine` that ``StateMachineConformance`` checks, and that its own tests break on
/// purpose.
package protocol OnDiskStateMachine: Sendable {
    var applied: AppliedPosition { get }
    func apply(_ entries: [LogEntry]) async throws(HoldfastError) -> [AppliedEntry]
    func sync() async throws(HoldfastError) -> UInt64
    func digest() async throws(HoldfastError) -> (position: AppliedPosition, digest: String)
    func storedDigests() async throws(HoldfastError) -> [UInt64: String]
    func writeSnapshot(to path: String) async throws(HoldfastError) -> SnapshotManifest
    @discardableResult
    func installSnapshot(from path: String, _ manifest: SnapshotManifest) async throws(HoldfastError) -> Bool
    func close() async
}

extension FailoverStateMachine: OnDiskStateMachine {}
