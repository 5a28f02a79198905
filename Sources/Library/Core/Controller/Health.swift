public import RegionFailover
internal import ReplayFormat
public import ReplayStore

/// The health of the store and of every region at one moment.
public struct Health: Sendable, Hashable, CustomStringConvertible {
    /// The health of one region.
    public struct Region: Sendable, Hashable {
        /// The name of the region.
        public var region: RegionID
        /// The region's role, such as primary or secondary.
        public var role: RegionRole
        /// The region's state according to the failure detector, such as healthy or suspect.
        public var state: RegionState
        /// The number of queued entries that the region has not received.
        public var entries: UInt64
        /// How long the oldest entry in the region's queue has waited, in milliseconds; 0 if the queue is empty.
        public var oldestMilliseconds: Int64
        /// The number of the region's dead letters: writes that were set aside instead of being delivered.
        public var deadLetters: UInt64
        /// Whether the region lacks writes that its queue cannot supply, so that replay alone cannot bring it up to
        /// date.
        public var needsResync: Bool
        /// Whether the replay to the region is paused.
        public var isPaused: Bool
        /// Why the replay to the region is paused; empty if no reason was given.
        public var pauseReason: String
        /// The utilisation of the queue's most heavily used limit, where 1 is full; nil without limits.
        public var limitUse: Double?
        /// For how long this primary has been unable to confirm writes under write-ahead replication, in milliseconds.
        ///
        /// It is nil unless the region is blocked, for example by a lock, and is a concern from ten seconds on.
        public var blockedMilliseconds: Int64?
        /// Whether the last attempt to send a batch to the region has failed.
        package var isFailing = false
        /// Whether the process that sends the queues has no URL for the region.
        package var lacksAddress = false
        /// How the region's rows differ, as the rest of a sentence that begins with "Its rows"; nil if they do not.
        package var rowDifference: String?
        /// What is wrong with the region's database, as the rest of a sentence that begins with "Its database".
        package var databaseFinding: String?
        /// Says that the dead letters exceed a limit, or that the disk has no room for more; nil if neither holds.
        package var deadLetterSpace: String?
        /// Whether the replay waits for room for another dead letter.
        package var waitsToPark = false

        /// A short description of each of the region's problems.
        public var concerns: [String] {
            problems.map { problem in
                switch problem {
                case .needsResync: "needs a resynchronisation"
                case .deadLetters:
                    "\(deadLetters) dead letters"
                        + (waitsToPark ? "; the replay waits for room to park more, so retry or drop them" : "")
                case .paused: pauseReason.isEmpty ? "paused" : "paused: \(pauseReason)"
                case .nearLimit: limitUse ?? 0 >= 1 ? "at its limit" : "above 80 % of its limit"
                case .silent: state.rawValue
                case .awaitsReadmission: "waits for its readmission"
                case .sendsFail: "deliveries are failing"
                case .noAddress: "has no address"
                case .rowsDiffer: "its rows differ from those of other regions"
                case .primaryBlocked: "confirms no writes"
                }
            }
        }
    }

    /// The error after which the store refuses all work; nil while it works.
    public var failure: HoldfastError?
    /// The error of the last tick, the periodic check of the failure detector; nil if it succeeded.
    ///
    /// While ticks fail, no region becomes suspect, and none is promoted.
    public var tickFailure: HoldfastError?
    /// The error of the last append if it ran out of disk space or address space; nil otherwise.
    public var spaceRefusal: HoldfastError?
    /// The utilisation of the most heavily used limit on all queues together, where 1 is full; nil without such limits.
    public var totalUse: Double?
    /// The fencing epoch.
    public var epoch: UInt64
    /// The region that accepts writes.
    public var actingPrimary: RegionID
    /// Every region, in byte order of the names; empty if the store cannot be read.
    public var regions: [Region]
    /// The regions whose databases a reset of the write-ahead log is waiting for; writes are refused until this list is
    /// empty.
    public var awaitedRegions: [RegionID] = []
    /// The writes that an application has committed to its log, and that could not be queued.
    var unqueued: [UnqueuedWrites] = []
    /// The regions that could replace the suspect primary if their requests reached the controller.
    package var skippedSuccessors: [RegionID] = []
    /// How many writes from before its promotion keep the primary from getting a lease.
    package var backlog: UInt64?
    /// How close the total limit is to rejecting a queue's writes, which it does at 1; it can be far above `totalUse`.
    package var totalPressure: Double?
    package var hasWAL = false
    /// Whether the store has gone back, so that an operator must name the primary; a write-ahead log finds it itself.
    package var needsPrimaryNamed = false
    package var outbox: OutboxStatus?
    var isShortOfTables = false
    package var hasIgnoredRestore = false
    package var upgradeNotice: String?

    /// A short description of each step that an operator should take, although nothing is wrong.
    ///
    /// They do not affect ``isGood``, so that a rolling upgrade can wait for that after each member.
    public var notices: [String] { upgradeNotice.map { [$0] } ?? [] }

    /// A short description of each problem that does not belong to a single region.
    public var concerns: [String] {
        var concerns: [String] = []
        if let failure { concerns.append("store: \(failure.code)") }
        if let spaceRefusal { concerns.append("no space for appends: \(spaceRefusal.field ?? "disk")") }
        if !awaitedRegions.isEmpty {
            concerns.append(
                "the write-ahead log is waiting for \(awaitedRegions.map(\.rawValue).joined(separator: ", "))"
            )
        }
        if !skippedSuccessors.isEmpty {
            let names = skippedSuccessors.map(\.rawValue).joined(separator: ", ")
            concerns.append("no automatic failover, because no heartbeats or lease requests arrive from \(names)")
        }
        if needsPrimaryNamed { concerns.append("no region gets a lease until the primary is named") }
        if backlog != nil { concerns.append("the primary has not received the writes from before its promotion") }
        if let totalPressure, totalPressure >= ProblemKind.limitUseMax {
            concerns.append(totalPressure >= 1 ? "at the limit of all queues" : "above 80 % of the limit of all queues")
        }
        return concerns + otherConcerns
    }

    /// The concerns for which a node's status has no field of its own.
    package var otherConcerns: [String] {
        var concerns: [String] = []
        if let tickFailure, failure == nil { concerns.append("the last tick failed: \(tickFailure.code)") }
        if isShortOfTables { concerns.append("many regions were removed; restart to free their tables") }
        if hasIgnoredRestore {
            concerns.append("a restore of an older snapshot was ignored, so the regions may differ; roll back")
        }
        if let failure = outbox?.lease.failure { concerns.append("no lease can be requested: \(failure)") }
        return concerns + unqueued.map(\.description)
    }

    /// Whether this store can accept writes: it has not failed, and it has not run out of space.
    ///
    /// Use this for health checks of a load balancer. It does not depend on other regions, on pauses, or on limits.
    public var canServe: Bool { failure == nil && spaceRefusal == nil }

    /// Whether neither the store nor any region has a problem.
    public var isGood: Bool { concerns.isEmpty && regions.allSatisfy(\.concerns.isEmpty) }

    /// The complete report on one line, for a log.
    public var description: String {
        var parts = [isGood ? "good" : "problems", "epoch \(epoch)", "primary \(actingPrimary)"]
        parts += concerns + notices
        for region in regions {
            var words = "\(region.region) \(region.state.rawValue)"
            if region.entries > 0 { words += " \(region.entries) queued, oldest \(region.oldestMilliseconds / 1000) s" }
            if let age = region.blockedMilliseconds { words += ", blocked for \(age / 1000) s" }
            if !region.concerns.isEmpty { words += " (" + region.concerns.joined(separator: ", ") + ")" }
            parts.append(words)
        }
        return parts.joined(separator: "; ")
    }
}

extension RegionFailoverController {
    /// Reports the health of the store and of every region.
    ///
    /// This never throws: if the store cannot be read, ``Health/failure`` has the error. It also updates the gauges of
    /// the regions' states. ``run()`` calls it before each tick.
    public func health() async -> Health {
        var health = await Health(LocalQueues(self), failover.committed, gauges)
        health.tickFailure = tickFailure
        return health
    }
}

extension Health {
    /// The report of a replica that has no deployment.
    package init(failure: HoldfastError) { self.init(failure: failure, epoch: 0, actingPrimary: "none", regions: []) }

    /// Diagnoses what one commit of a store shows, which is all that the tool can see without a running service.
    package init(_ view: borrowing StoreView, _ machine: FailoverMachine.Snapshot, now: Timestamp) throws(HoldfastError)
    {
        let primary = machine.regions.first(where: \.role.isActingPrimary)?.region
        self.init(epoch: machine.epoch, actingPrimary: primary ?? "none", regions: [])
        let (queues, limits) = (try view.queueStatistics(), try view.totalLimits())
        let (wal, comparison) = (try view.wal(), try view.superblock.comparisonReport())
        (totalUse, totalPressure) = (limits.use(of: queues), limits.pressure(on: queues))
        (hasWAL, unqueued) = (wal != nil, view.superblock.unqueued)
        awaitedRegions = wal?.awaited(among: queues.map(\.region)) ?? []
        needsPrimaryNamed = machine.leases.awaitsPrimary && wal == nil
        backlog = machine.leases.needsClosing ? try view.backlog(of: machine) : nil
        // A damaged dead letter must not take the whole report with it.
        let letters = try? view.excessiveDeadLetters()
        for queue in queues {
            guard let status = machine.regions.first(where: { $0.region == queue.region }) else { continue }
            var region = Region(status, queue, now: now)
            (region.rowDifference, region.deadLetterSpace) = (
                comparison.diagnosis(of: queue.region), letters?[queue.region]
            )
            if queue.needsResync || awaitedRegions.contains(queue.region) {
                region.databaseFinding = wal?.diagnosis(of: queue.region)
            }
            regions.append(region)
        }
    }

    /// Adds what only the process that has the store open knows, and updates the regions' `gauges`.
    package init(_ target: any ControlTarget, _ machine: FailoverMachine, _ gauges: StoreGauges) async {
        let (store, now) = (target.store, target.now)
        do throws(HoldfastError) {
            self = try await target.read { (view) throws(HoldfastError) in try Health(view, machine.snapshot, now: now)
            }
        } catch {
            self.init(failure: error, epoch: machine.epoch, actingPrimary: machine.actingPrimary, regions: [])
            return
        }
        (spaceRefusal, isShortOfTables, outbox) = (store.spaceRefusal, store.isShortOfTables, target.outbox)
        // A keeper can ask for a lease that ignores the backlog.
        if target.leases.isGranted { backlog = nil }
        if machine.needsAutomaticFailover, let choice = try? await target.automaticChoice(machine),
            choice.successors.isEmpty
        {
            skippedSuccessors = choice.skipped
        }
        gauges.report(unqueued)
        for (index, region) in regions.enumerated() {
            let replay = target.consumers.status(of: region.region)
            if replay?.failures ?? 0 > 0 { regions[index].isFailing = true }
            regions[index].blockedMilliseconds = replay?.blockedMilliseconds
            if let error = replay?.storeError, error.isNoRoomToPark {
                regions[index].waitsToPark = true
                regions[index].isFailing = regions[index].isFailing || region.deadLetters == 0
                regions[index].deadLetterSpace = error.message
            }
            guard let status = try? machine.status(of: region.region) else { continue }
            gauges.report(status, rowsDiffer: hasWAL ? region.rowDifference != nil : nil)
        }
    }
}
