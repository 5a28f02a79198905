internal import HTTPTransport
package import HoldfastCore
private import HoldfastPlatform
private import Logging

/// Delivers the queue of each region that has a receiver; runs on a local node, or on the leader replica.
package struct RegionReplays: Sendable {
    private let target: any ControlTarget
    private let member: String
    private let deliveries: Deliveries
    private let shutdown: Shutdown
    private let readmits: Bool

    /// Creates the replays of one node; `member` is the node's name, which receivers get in `Holdfast-Member`.
    ///
    /// With `readmits`, the demoted regions of a write-ahead deployment are readmitted once they have caught up.
    package init(
        _ target: any ControlTarget,
        member: String,
        _ deliveries: Deliveries,
        _ shutdown: Shutdown,
        readmits: Bool
    ) {
        (self.target, self.member, self.deliveries, self.shutdown) = (target, member, deliveries, shutdown)
        self.readmits = readmits
    }

    /// Runs until the task is cancelled; regions and receivers can be added, changed and removed meanwhile.
    ///
    /// - Parameter ownRegion: Returns a region that needs no receiver, because this process is part of it.
    /// - Throws: The error that has ended a replay.
    package func run(in ownRegion: () -> RegionID? = { nil }) async throws {
        try await withThrowingDiscardingTaskGroup { group in
            if readmits { group.addTask { while await Self.sleepUntilNextPoll() { await readmit() } } }
            var (started, reported): (Set<RegionID>, [String]) = ([], [])
            repeat {
                let receivers = deliveries.receivers.current
                for region in receivers.keys where started.insert(region).inserted {
                    group.addTask { try await superviseReplay(region) }
                }
                // Do not warn if there are no receivers at all: the clients of such a node pull from the queues.
                // The acting primary makes the writes, so it needs no receiver until it is demoted.
                let exempt = [ownRegion(), target.machine?.actingPrimary]
                let unserved = target.regions.filter { receivers[$0] == nil && !exempt.contains($0) }
                let missing = receivers.isEmpty ? [] : unserved.map(\.rawValue).sorted()
                if !missing.isEmpty, missing != reported {
                    target.logger.warning(
                        """
                        Writes for these regions are not delivered, because they have no URL. Give one with --region \
                        or --config, or in the C library's option "sinks"
                        """,
                        metadata: ["holdfast.regions": "\(missing.joined(separator: ", "))"]
                    )
                }
                reported = missing
            } while await Self.sleepUntilNextPoll()
        }
    }

    private func readmit() async {
        // Without a write-ahead log, a demoted region can hold writes that no other region has, so an operator decides.
        guard target.machine?.statuses.contains(where: \.awaitsReadmission) == true,
            (try? await target.store.read { $0.superblock.hasWAL }) == true
        else { return }
        await target.readmitRecoveredRegions()
    }

    /// Delivers to the region's receiver, and restarts the replay whenever the receiver's configuration changes.
    private func superviseReplay(_ region: RegionID) async throws {
        repeat {
            guard shutdown.phase < .draining else { return }
            guard let receiver = deliveries.receivers.current[region], target.regions.contains(region) else { continue }
            try await withThrowingTaskGroup { group in
                group.addTask { try await send(to: region, receiver) }
                group.addTask { await deliveries.receivers.waitForChange(of: region, from: receiver) }
                defer { group.cancelAll() }
                try await group.next()
            }
        } while await Self.sleepUntilNextPoll()
    }

    private func send(to region: RegionID, _ receiver: Receiver) async throws {
        let sink = receiver.sink(
            from: target,
            member: member,
            DeliveryPath().appending(region, of: target.store.storeID)
        )
        let service = ReplayService(
            target,
            targets: [region: deliveries.recordingResults(of: sink, target.store)],
            graceMilliseconds: Shutdown.graceMilliseconds
        )
        do {
            try await shutdown.delaying(stoppingAt: .draining, with: service.shutDown) { try await service.run() }
        } catch let error as HoldfastError where error.code == .unknownRegion {
            // The region was removed from the deployment. `superviseReplay` restarts its replay if it is added again.
        }
    }

    /// Sleeps until the next poll; returns false if the task is cancelled.
    private static func sleepUntilNextPoll() async -> Bool {
        (try? await CoarseTime().sleep(milliseconds: SharedTimer.tickMilliseconds)) != nil
    }
}
