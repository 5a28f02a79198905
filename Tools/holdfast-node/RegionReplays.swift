#if Etcd
import HTTPTransport
import Holdfast
import Logging
import RaftApply

/// The work of the leading replica: sends the queue of each region that has a URL, once it is part of the deployment.
struct RegionReplays: Sendable {
    let sinks: [RegionID: HTTPSink]
    let deliveries: Deliveries

    private static let pollInterval = Duration.milliseconds(200)

    /// Runs until the task is cancelled; each region has its own service, so that `/configure` can add one at any time.
    func run(on replica: Replica) async throws {
        guard !sinks.isEmpty else { return }
        try await withThrowingDiscardingTaskGroup { group in
            for (region, sink) in sinks { group.addTask { try await send(to: region, sink, replica) } }
            group.addTask { try await reportMissingURLs(replica) }
        }
    }

    private func send(to region: RegionID, _ sink: HTTPSink, _ replica: Replica) async throws {
        var sink = sink
        sink.member = replica.options.name
        sink.epoch = { replica.stateMachine.machine?.epoch ?? 0 }
        let controller = ReplicatedController(replica)
        while !Task.isCancelled {
            do {
                try await ReplayService(controller, sinks: [region: deliveries.watching(sink, controller)]).run()
            } catch let error as HoldfastError where error.code == .unknownRegion {
                try? await Task.sleep(for: Self.pollInterval)
            }
        }
    }

    private func reportMissingURLs(_ replica: Replica) async throws {
        var reported: [String] = []
        repeat {
            let regions = replica.stateMachine.machine?.configuration.regions ?? []
            let missing = regions.filter { sinks[$0] == nil }.map(\.rawValue).sorted()
            if !missing.isEmpty, missing != reported {
                replica.options.logger.warning(
                    "Writes for these regions wait, because no --region gives their address",
                    metadata: ["holdfast.regions": "\(missing.joined(separator: ", "))"]
                )
            }
            reported = missing
        } while (try? await Task.sleep(for: Self.pollInterval)) != nil
    }
}
#endif
