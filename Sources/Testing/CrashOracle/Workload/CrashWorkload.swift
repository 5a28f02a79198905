package import HoldfastCore

/// A random workload with all operations of a store, for a process that will be killed.
///
/// The `CrashJournal` records each operation before it begins, and its result before the next operation begins.
package struct CrashWorkload: Sendable {
    /// The regions whose queues the oracle tracks; the controller runs in the first one.
    package static let regions: [RegionID] = ["us", "eu", "ap"]
    /// A region that the workload adds and removes.
    static let spare: RegionID = "spare"
    /// The maximum number of entries in a delivered batch.
    package static let windowEntries = 64

    /// The workload's backlogs are too small to trigger an automatic compaction, so it requests one at this interval.
    private static let operationsPerCompaction = 30

    /// A heartbeat timeout of one day, so that no region becomes suspect, which the oracle could not predict.
    private static let suspectAfterMilliseconds: Int64 = 86_400_000

    package var store: String
    package var journal: String
    package var seed: UInt64
    /// The ordinal number of this process among those that run the workload on one store, one after another.
    ///
    /// It is mixed into the seed, so that each process performs different operations.
    package var life: UInt64
    /// The maximum number of operations for this process.
    package var operations: Int
    /// Whether the process delivers all queued entries after its last operation.
    package var empties: Bool
    /// Whether the process only performs operations that change roles, configuration, limits and pauses.
    package var isControl: Bool

    package init(
        store: String,
        journal: String,
        seed: UInt64,
        life: UInt64,
        operations: Int,
        empties: Bool = false,
        isControl: Bool = false
    ) {
        (self.store, self.journal, self.seed, self.life) = (store, journal, seed, life)
        (self.operations, self.empties, self.isControl) = (operations, empties, isControl)
    }

    /// Returns the oracle for a store on which the workload has not run yet.
    package static func oracle(seed: UInt64) -> ConservationOracle {
        ConservationOracle(seed: seed, regions: regions, windowEntries: windowEntries)
    }

    /// Opens or creates the store, runs the operations, and closes the store.
    package func run() async throws {
        var oracle = Self.oracle(seed: seed)
        let journal = try CrashJournal(journal)
        for event in try CrashJournal.read(self.journal).0 { oracle.apply(event) }
        let controller = try await open()
        try journal.append([.opened])
        let random = SplitMix64(seed: seed &+ life &* 0x9E6C_63D0_876A_68EE)
        var worker = CrashWorker(controller: controller, journal: journal, oracle: oracle, random: random)
        try await worker.begin()
        var left: [CrashWorker.Operation] = []
        for number in 0..<operations {
            if number % Self.operationsPerCompaction == Self.operationsPerCompaction - 1 {
                _ = try await LocalQueues(controller).store.compact()
            }
            if left.isEmpty {
                let share = isControl ? CrashWorker.Operation.controlShare : CrashWorker.Operation.share
                left = share.shuffled(using: &worker.random)
            }
            try await worker.perform(left.removeLast())
        }
        if empties { try await worker.deliverAll() }
        await controller.close()
        try journal.append([.closed])
    }

    /// Opens the store; creates it if there is none, or if its creation was interrupted.
    private func open() async throws -> RegionFailoverController {
        // Logging is off, because the receiver refuses entries on purpose.
        var options = StoreOptions(acknowledgeReserveBytes: 64 << 10, logger: .silent)
        // Small journal files are reused sooner, which exercises overwriting old records.
        options.journalFileBytes = [8 << 10, 64 << 10, options.journalFileBytes][Int(life % 3)]
        do throws(HoldfastError) {
            return try await RegionFailoverController.open(at: store, options: options)
        } catch {
            guard error.code == .notFound else { throw error }
        }
        let configuration = FailoverConfiguration(
            local: Self.regions[0],
            regions: Self.regions,
            suspectAfterMilliseconds: Self.suspectAfterMilliseconds
        )
        return try await RegionFailoverController.create(at: store, configuration: configuration, options: options)
    }
}

/// Verifies the store after a workload process has exited or been killed, against the events in the `CrashJournal`.
package struct CrashVerifier: Sendable {
    package let store: String
    package let journal: String
    package private(set) var oracle: ConservationOracle
    /// Whether any process has opened the store; from then on it must exist.
    package private(set) var wasOpened = false
    /// Whether the last process closed the store and was not killed.
    package private(set) var wasClosed = false
    private var controller = ControllerAccount()
    private var read: Int64 = 0

    package init(store: String, journal: String, seed: UInt64) {
        (self.store, self.journal) = (store, journal)
        oracle = CrashWorkload.oracle(seed: seed)
    }

    /// The numbers of controller calls that were interrupted by a crash, by their result.
    ///
    /// `old` counts those that left the stored state unchanged, and `new` counts those that took effect.
    package var interruptedCalls: (old: Int, new: Int) { controller.interrupted }

    /// Verifies the store, and returns every violation so far.
    package mutating func verify() throws(HoldfastError) -> [ConservationViolation] {
        let (events, end) = try CrashJournal.read(journal, from: read)
        read = end
        if !events.isEmpty { wasClosed = false }
        for event in events {
            oracle.apply(event)
            controller.apply(event)
            if event == .opened { wasOpened = true }
            if event == .closed { wasClosed = true }
        }
        do throws(HoldfastError) {
            let violations = try oracle.violations(storeAt: store)
            controller.compare(try StoredController(storeAt: store))
            return violations + controller.violations.all
        } catch {
            if error.code == .notFound, !wasOpened { return [] }
            return [ConservationViolation(kind: .damaged, region: nil, positions: nil, detail: "\(error)")]
        }
    }
}
