import Glibc
import Holdfast
import HoldfastPlatform
import HoldfastTesting
import ReplayStore

/// A store that a service has open.
enum ServedStore {
    private static let settings = ReplaySettings(attemptsMax: 1, exhaustion: .park)

    /// Creates a store, works with it, prints a line, and closes the store when the standard input ends.
    ///
    /// `work`: `none`, or `all` for a change of every kind; most of them are then in the store's journal. With `open`, the
    /// store exists, and has the system's time; `hold` is the same without a control socket.
    static func run(_ path: String, _ work: String) async throws {
        var options = StoreOptions(logger: .silent)
        options.transactionsBeforeJournal = 0
        // Readers are faster with a small journal, and it needs a checkpoint soon.
        options.journalFileBytes = 64 << 10
        options.listens = work != "hold"
        let configuration = FailoverConfiguration(local: "us", regions: ["us", "eu", "ap", "sa"])
        let controller: RegionFailoverController =
            work == "open" || work == "hold"
            ? try await .open(at: path, options: options)
            : try await .create(at: path, configuration: configuration, options: options, time: StoppedClock())
        if work == "all" { try await self.work(controller) }
        print("ready")
        fflush(nil)
        if let point = await line() { try await end(controller, at: point) }
        await controller.close()
    }

    /// Reads a line on a thread of its own, since the clients of the socket need the others.
    static func line() async -> String? {
        await withCheckedContinuation { waiting in
            try? startThread(name: "input") { waiting.resume(returning: readLine()) }
        }
    }

    private static func work(_ controller: RegionFailoverController) async throws {
        try await controller.setReplaySettings(settings, for: "eu")
        for sequence in 1...20 as ClosedRange<UInt64> { try await append(sequence, to: ["eu", "ap"], controller) }
        for position in [3, 5, 7, 9] as [UInt64] { try await park(position, of: "eu", controller) }
        try await controller.acknowledge("eu", through: 10)
        try await controller.retryDeadLetters("eu", .positions([3]), force: true)
        try await controller.dropDeadLetters("eu", .positions([5]))
        try await controller.setLimits(QueueLimits(entriesMax: 18, overflow: .dropOldest), for: "ap")
        try await append(21, to: ["eu", "ap"], controller)
        try await controller.pause("sa", reason: "moved")
        try await controller.demoteAndPromote("us", to: "eu", force: true)
        try await controller.heartbeat("us")
    }

    private static func append(
        _ sequence: UInt64,
        to regions: [RegionID],
        _ controller: RegionFailoverController
    ) async throws {
        let write = OutstandingWrite(
            origin: "us",
            incarnation: 1,
            sequence: sequence,
            key: "k\(sequence)",
            value: "v\(sequence)"
        )
        try await controller.append([write], to: regions)
    }

    /// Acknowledges the entries before a position, and makes the one there a dead letter.
    private static func park(
        _ position: UInt64,
        of region: RegionID,
        _ controller: RegionFailoverController
    ) async throws {
        try await controller.acknowledge(region, through: position - 1)
        guard let queue = try await controller.statistics().first(where: { $0.region == region })?.queue else { return }
        let entries = ParkedEntries(
            queue: queue,
            positions: position...position,
            cause: .attempts,
            attempts: 1,
            reason: "refused"
        )
        _ = try await LocalQueues(controller).commit(.park(region, entries))
    }

    /// Repeats a change until the process is killed at a named step.
    private static func end(_ controller: RegionFailoverController, at point: String) async throws {
        unsafe setenv("HOLDFAST_FAULT", "\(point):1", 1)
        guard FaultPoint.arm() else { throw HoldfastError(code: .invalidConfiguration, message: "no point '\(point)'") }
        // A client of the socket may have changed the settings.
        let present = try await controller.replaySettings(for: "eu")
        // No number of changes is certain to reach the journal. A reader that opened the store before the journal
        // existed counts as a copy in progress, and commits bypass the journal for one second after it (`CopyWatch`).
        let deadline = ContinuousClock.now + .seconds(60)
        while ContinuousClock.now < deadline { try await controller.setReplaySettings(present, for: "eu") }
        throw HoldfastError(code: .invalidConfiguration, message: "'\(point)' was not reached")
    }
}
