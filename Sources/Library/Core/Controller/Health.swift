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

        /// A short description of each of the region's problems.
        public var concerns: [String] {
            problems.map { problem in
                switch problem {
                case .needsResync: "needs a resynchronisation"
                case .deadLetters: "\(deadLetters) dead letters"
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
        if let tickFailure, failure == nil { concerns.append("the last tick failed: \(tickFailure.code)") }
        if let spaceRefusal { concerns.append("no space for appends: \(spaceRefusal.field ?? "disk")") }
        if isShortOfTables { concerns.append("many regions were removed; restart to free their tables") }
        if hasIgnoredRestore {
            concerns.append("a restore of an older snapshot was ignored, so the regions may differ; roll back")
        }
        if !awaitedRegions.isEmpty {
            concerns.append(
                "the write-ahead log is waiting for \(awaitedRegions.map(\.rawValue).joined(separator: ", "))"
            )
        }
        if !skippedSuccessors.isEmpty {
            let names = skippedSuccessors.map(\.rawValue).joined(separator: ", ")
            concerns.append("no automatic failover, because no heartbeats or lease requests arrive from \(names)")
        }
        if backlog != nil { concerns.append("the primary has not received the writes from before its promotion") }
        if let failure = outbox?.lease.failure { concerns.append("no lease can be requested: \(failure)") }
        if let totalUse, totalUse >= 0.8 {
            concerns.append(totalUse >= 1 ? "at the limit of all queues" : "above 80 % of the limit of all queues")
        }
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
        let machine = failover.committed
        var health = await Health(store, machine, consumers, gauges, now: now)
        health.tickFailure = tickFailure
        health.backlog = await store.backlogBeforeLease(machine, leases)
        health.skippedSuccessors = await store.skippedSuccessors(
            machine,
            leaseRequestAges: leases.requestAges,
            now: now
        )
        return health
    }
}

extension Health {
    /// The report of a replica that has no deployment.
    package init(failure: HoldfastError) { self.init(failure: failure, epoch: 0, actingPrimary: "none", regions: []) }

    /// Builds the report from the store's queue statistics, the regions' states in `machine`, and the status of the
    /// replays in `consumers`, and updates the regions' `gauges`.
    package init(
        _ store: ReplayStore,
        _ machine: FailoverMachine,
        _ consumers: ConsumerRegistry,
        _ gauges: StoreGauges,
        now: Timestamp
    ) async {
        self.init(epoch: machine.epoch, actingPrimary: machine.actingPrimary, regions: [])
        do throws(HoldfastError) {
            try store.checkUsable()
            spaceRefusal = store.spaceRefusal
            isShortOfTables = store.isShortOfTables
            let queues = try await store.statistics()
            totalUse = try await store.totalLimits().use(of: queues)
            let (wal, comparison, unqueued) = try await store.read { (view) throws(HoldfastError) in
                (try view.wal(), try view.superblock.comparisonReport(), view.superblock.unqueued)
            }
            self.unqueued = unqueued
            gauges.report(unqueued)
            awaitedRegions = wal?.awaited(among: queues.map(\.region)) ?? []
            for queue in queues {
                guard let status = machine.statuses.first(where: { $0.region == queue.region }) else { continue }
                var region = Region(status, queue, now: now)
                if consumers.status(of: queue.region)?.failures ?? 0 > 0 { region.isFailing = true }
                region.blockedMilliseconds = consumers.blockedMilliseconds(of: queue.region)
                region.rowDifference = comparison.diagnosis(of: queue.region)
                gauges.report(status, rowsDiffer: wal == nil ? nil : region.rowDifference != nil)
                regions.append(region)
            }
        } catch {
            failure = error
        }
    }
}
