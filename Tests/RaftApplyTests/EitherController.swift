import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@testable import HoldfastCore

/// A standalone or a replicated controller, whose clock and failure detector only the test advances.
struct EitherController {
    enum Kind: CaseIterable {
        case local, replicated
    }

    /// A clock on which no sleep ends, so that a replica's own periodic work cannot interfere with a scenario.
    struct StoppedTime: TimeSource {
        let elapsed = Lock<Int64>(0)

        var wallMilliseconds: Int64 { 1_700_000_000_000 + elapsedMilliseconds }
        var elapsedMilliseconds: Int64 { elapsed.withLock { $0 } }

        func sleep(milliseconds: Int64) async throws { try await Task.sleep(for: .seconds(86_400)) }
    }

    let time = StoppedTime()
    let controller: any DeploymentController
    let target: any ControlTarget
    let close: () async -> Void

    /// Creates the deployment of us, eu and ap, in which a region is suspect after ten seconds.
    init(_ kind: Kind, _ change: (inout FailoverConfiguration) -> Void = { _ in }) async throws {
        var configuration = FailoverConfiguration(
            local: "us",
            regions: Replicas.regions,
            suspectAfterMilliseconds: 10_000
        )
        change(&configuration)
        switch kind {
        case .local:
            let directory = try TemporaryDirectory()
            var options = StoreOptions.small
            options.isPartOfService = false
            let local = try await RegionFailoverController.create(
                at: directory.appending("store"),
                configuration: configuration,
                options: options,
                time: time
            )
            (controller, target) = (local, LocalQueues(local))
            close = {
                await local.close()
                withExtendedLifetime(directory) {}
            }
        case .replicated:
            let replicas = try await Replicas(MemoryLog(), count: 0) { _ in try await Task.sleep(for: .seconds(86_400))
            }
            let replicated = ReplicatedController(try await replicas.start("r0", time: time))
            try await replicated.configure(configuration)
            (controller, target) = (replicated, replicated.target)
            close = { await replicas.stopAll() }
        }
    }

    var primary: RegionID? { target.machine?.actingPrimary }

    /// Lets time pass, in which regions request leases, send heartbeats, or only respond to probes.
    func pass(seconds: Int, asking: [RegionID] = [], beating: [RegionID] = [], probed: [RegionID] = []) async throws {
        for _ in 0..<seconds {
            time.elapsed.withLock { $0 += 1000 }
            // A replica would report these in batches, which takes its own clock.
            for region in asking + beating { try await target.commit(.heartbeat(region)) }
            for region in probed { try await target.commit(.response(region)) }
            for region in asking { _ = try await lease(region) }
            try await target.commit(.observe([]))
            _ = try await target.advanceChangeOfPrimary()
        }
    }

    func lease(_ region: RegionID, waitsForBacklog: Bool = true) async throws -> Lease {
        try await controller.lease(LeaseRequest(region: region, process: 1, waitsForBacklog: waitsForBacklog))
    }

    @discardableResult
    func append(_ sequences: ClosedRange<UInt64>, to region: RegionID) async throws -> [AppendReceipt] {
        let writes = AppendWrites.known(sequences.map { Replicas.write($0) })
        return try await target.append(writes, to: [region], ifEpoch: nil, waitMilliseconds: 0, as: nil)
    }

    /// Appends as the outbox of a region does.
    @discardableResult
    func relay(_ writes: [OutstandingWrite], from sender: RegionID) async throws -> [AppendReceipt] {
        try await target.append(
            .known(writes),
            except: sender,
            commutes: false,
            ifEpoch: nil,
            waitMilliseconds: 0,
            as: nil
        )
    }

    func deliver(to region: RegionID, through position: UInt64) async throws {
        try await target.commit(.acknowledge(region, through: position, batch: nil, ifEpoch: nil))
    }

    func queue(of region: RegionID) async throws -> QueueStatistics { try await target.store.statistics(of: region) }

    /// Turns the first entry of a queue into a dead letter.
    func parkHead(of region: RegionID) async throws {
        let queue = try await queue(of: region)
        let head = queue.headPosition...queue.headPosition
        let entries = ParkedEntries(queue: queue.queue, positions: head, cause: .attempts, attempts: 1, reason: "")
        try await target.commit(.park(region, entries))
    }
}
