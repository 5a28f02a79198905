import HoldfastCore

/// A controller call that changes roles, states, the configuration or a queue's settings.
enum ControllerCall: Sendable {
    case heartbeat(RegionID)
    case tick
    case demoteAndPromote(RegionID)
    case switchover(RegionID)
    case readmit(RegionID)
    case configure(FailoverConfiguration)
    case pause(RegionID)
    case resume(RegionID)
    case clearResync(RegionID)
    case limit(RegionID, QueueLimits)

    private static let reason = "a crash test"

    /// The error codes with which the controller may refuse one of these calls without changing anything.
    static let refusals: [HoldfastError.Code] = [
        .illegalTransition, .noSecondaryAvailable, .replayPending, .needsResync,
    ]

    /// Calls the corresponding method of `controller`, and returns the failover events that it caused.
    func perform(on controller: RegionFailoverController) async throws(HoldfastError) -> [FailoverEvent] {
        switch self {
        case .heartbeat(let region): return try await controller.heartbeat(region)
        case .tick: return try await controller.tick()
        case .demoteAndPromote(let region): return try await controller.demoteAndPromote(region).events
        case .switchover(let region): return try await controller.switchover(to: region).events
        case .readmit(let region): return try await controller.readmit(region, force: true)
        case .configure(let wanted): return try await controller.configure(wanted, force: true)
        case .pause(let region): return try await controller.pause(region, reason: Self.reason)
        case .resume(let region): return try await controller.resume(region)
        case .clearResync(let region): return try await controller.clearResync(region)
        case .limit(let region, let limits):
            try await controller.setLimits(limits, for: region)
            return []
        }
    }

    /// Returns the current state of `controller`, and predicts the state and the events that this call will produce.
    ///
    /// No other call may run on the controller meanwhile. The prediction comes from `FailoverMachine`, a value that is
    /// independent of the store, so the test detects a store that loses part of the state.
    func predict(
        on controller: RegionFailoverController
    ) async throws(HoldfastError) -> (before: ExpectedController, after: ExpectedController, words: [String]) {
        let statistics = try await controller.statistics()
        var settings = ExpectedController.settings(statistics)
        let pending = [RegionID: QueueSummary](
            uniqueKeysWithValues: statistics.map { queue in
                let summary = QueueSummary(
                    entries: queue.entries,
                    dead: queue.dead,
                    needsResync: queue.needsResync,
                    isPaused: queue.isPaused
                )
                return (queue.region, summary)
            }
        )
        let snapshot = FailoverMachine.Snapshot(
            configuration: controller.configuration,
            epoch: controller.epoch,
            time: controller.now,
            lastTick: nil,
            regions: controller.statuses
        )
        do throws(FailoverError) {
            var machine = try FailoverMachine(restoring: snapshot)
            let before = ExpectedController(machine, settings)
            do throws(FailoverError) {
                let events = try apply(to: &machine, settings: &settings, pending: pending, now: controller.now)
                return (before, ExpectedController(machine, settings), ExpectedController.tokens(for: events))
            } catch {
                return (before, before, [])
            }
        } catch {
            throw HoldfastError(code: .damaged, message: "The controller's state violates an invariant: \(error)")
        }
    }

    private func apply(
        to machine: inout FailoverMachine,
        settings: inout [RegionID: ExpectedController.Settings],
        pending: [RegionID: QueueSummary],
        now: Timestamp
    ) throws(FailoverError) -> [FailoverEvent] {
        switch self {
        case .heartbeat(let region): return try machine.heartbeat(region, now: now)
        case .tick: return machine.tick(now: now)
        case .demoteAndPromote(let region):
            return try machine.demoteAndPromote(region, pending: pending, now: now).events
        case .switchover(let region): return try machine.switchover(to: region, pending: pending, now: now).events
        case .readmit(let region): return try machine.readmit(region, force: true, pending: pending, now: now)
        case .configure(let wanted):
            let events = try machine.configure(wanted, force: true, pending: pending, now: now)
            var kept: [RegionID: ExpectedController.Settings] = [:]
            for region in wanted.regions { kept[region] = settings[region] ?? ExpectedController.Settings() }
            settings = kept
            return events
        case .pause(let region):
            settings[region]?.pause = Self.reason
            return try machine.pauseReplay(region, pending: pending, now: now)
        case .resume(let region):
            settings[region]?.pause = nil
            return try machine.resumeReplay(region, pending: pending, now: now)
        case .clearResync(let region): return try machine.clearResync(region, pending: pending, now: now)
        case .limit(let region, let limits):
            settings[region]?.limits = limits
            return []
        }
    }
}
