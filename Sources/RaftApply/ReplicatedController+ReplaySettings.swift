internal import Holdfast
public import RegionFailover
public import ReplayFormat
public import ReplayStore

extension ReplicatedController {
    /// The settings for the replay of a region's queue.
    ///
    /// - Throws: `HoldfastError`: the errors of ``Replica/wait(for:)``, `unknownRegion`, `needsSnapshot`, `closed`,
    ///   `damaged` or `ioFailed`.
    public func replaySettings(
        for region: RegionID,
        _ consistency: ReadConsistency = .linearizable
    ) async throws(HoldfastError) -> ReplaySettings {
        try await replica.wait(for: consistency)
        return try await replica.stateMachine.store.replaySettings(for: region)
    }
}
