import Holdfast
import RaftApply

/// A second cluster with the same name, the same name of a member and the same receivers, like another shard of the
/// application.
///
/// It has one member, whose engine commits each entry at once, and no faults.
final class TwinCluster: @unchecked Sendable {
    private let plug: RaftPlug
    private let controller: ReplicatedController
    private var index: UInt64 = 0

    init(_ configuration: FailoverConfiguration) async throws {
        var storeOptions = StoreOptions(logger: report.logger(for: Endpoint(Host("twin"))))
        storeOptions.listens = false
        storeOptions.acknowledgeReserveBytes = 1 << 20
        var options = ReplicaOptions(name: "n0")
        options.logger = storeOptions.logger
        let path = report.directory + "/twin"
        plug = RaftPlug(try await .open(at: path, cluster: Cluster.plugName, options: storeOptions), options: options)
        controller = ReplicatedController(plug)
        let isLeading: @Sendable () -> Bool = { true }
        plug.connect(isLeading: isLeading) { [self] entry in
            index += 1
            plug.apply(entry, at: index)
        }
        try await controller.configure(configuration)
    }

    /// Commits a change with the same time and regions as one of the first cluster, but with other keys.
    func commit(beside change: KeyValueStore.Change) {
        let writes = change.writes.indices.map { NewWrite.put("twin \($0)", "\(index)") }
        index += 1
        do {
            try plug.apply(appending: writes, to: change.regions, at: index, time: change.time)
        } catch {
            report.fail("The second cluster has stopped: \(error)")
        }
    }

    /// Removes a region's writes from its queue, and returns them.
    func drain(_ region: RegionID) async -> [OutstandingWrite] {
        do {
            return try await controller.drain(region).entries.map(\.write)
        } catch {
            report.fail("The second cluster has stopped: \(error)")
        }
    }
}
