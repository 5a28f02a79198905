import Holdfast
import HoldfastPlatform
import HoldfastTesting
import Logging
import ServiceLifecycle
import TestSupport
import Testing

@Suite("The service of a region", .timeout(minutes: 20), .throttled, .needsPython) struct RegionServiceTests {
    /// A link that a test can cut.
    private final class Link: ControllerLink {
        let home: RegionService
        /// The kinds of the messages that are lost.
        let lost = Lock<[String]>([])

        init(_ home: RegionService) { self.home = home }

        func send(_ message: [UInt8]) async throws -> [UInt8] {
            guard !lost.withLock({ $0.contains { message.starts(with: $0.utf8) } }) else {
                throw RegionUnavailable("cut")
            }
            return await home.answer(message)
        }
    }

    /// A region that never answers a batch.
    private struct Stuck: ReplayTarget {
        let isSending: Lock<Bool>

        func send(_ batch: ReplayBatch) async throws {
            isSending.withLock { $0 = true }
            try await Task.sleep(for: .seconds(3600))
        }

        func probe() {}
    }

    private let directory: TemporaryDirectory
    private let (us, eu): (RegionDatabase, RegionDatabase)
    private let controller: RegionFailoverController

    /// The store is in eu, and us leads.
    init() async throws {
        directory = try TemporaryDirectory()
        (us, eu) = (try RegionDatabase(directory.appending("us")), try RegionDatabase(directory.appending("eu")))
        var configuration = FailoverConfiguration(local: "eu", firstPrimary: "us", regions: ["us", "eu"])
        (configuration.leaseMilliseconds, configuration.suspectAfterMilliseconds) = (1000, 3_600_000)
        controller = try await .create(
            at: directory.appending("store"),
            configuration: configuration,
            options: .testing(logger: .silent)
        )
    }

    private func services(writesCommute: Bool = true) -> (home: RegionService, link: Link, away: RegionService) {
        let home = RegionService(controller, sinks: ["us": us, "eu": eu], outbox: eu.outbox)
        let link = Link(home)
        return (
            home, link,
            RegionService(
                "us",
                regions: ["us", "eu"],
                controller: link,
                outbox: us.outbox,
                writesCommute: writesCommute,
                logger: .silent
            )
        )
    }

    private func end(_ tasks: [Task<Void, any Error>]) async throws {
        for task in tasks {
            task.cancel()
            try await task.value
        }
    }

    @Test("a planned move waits for the outbox of the old primary") func move() async throws {
        let (home, link, away) = services()
        let running = [away, home].map { service in Task { try await service.run() } }
        link.lost.withLock { $0 = ["append"] }
        try await away.write(waitMilliseconds: 600_000) { _ in try await us.take("a") }
        try await until { away.outboxFailure != nil }
        let early = await code { try await controller.switchover(to: "eu", withinMilliseconds: 1000) { _ in } }
        #expect(early == .illegalTransition && controller.epoch == 1)
        link.lost.withLock { $0 = [] }
        try await until { await code { try await controller.switchover(to: "eu") } == nil }
        #expect(try eu.effects() == ["a"] && away.outboxFailure == nil)
        try await until { (try? await home.write { _ in try await eu.take("b") }) != nil }
        try await until { try us.effects() == ["a", "b"] && away.lead == Lead(region: "eu", epoch: 2) }
        #expect(await code { try await away.write { _ in } } == .notLeader)
        try await end(running)
    }

    @Test("a request that is repeated after a failover has one effect, and the old primary is readmitted")
    func failover() async throws {
        let (home, link, away) = services()
        let running = [away, home].map { service in Task { try await service.run() } }
        link.lost.withLock { $0 = ["append"] }
        for request in ["a", "b"] {
            try await away.write(waitMilliseconds: 600_000) { _ in try await us.take(request) }
        }
        try await controller.demoteAndPromote("us")
        try await until { (try? await home.write { _ in try await eu.take("a") }) == true }
        link.lost.withLock { $0 = [] }
        try await until { try us.saved() + eu.saved() == 0 }
        try await until { try await controller.statistics().allSatisfy { $0.entries == 0 } }
        #expect(try [us.effects(), eu.effects()] == [["a", "b"], ["a", "b"]])
        try await until { try controller.role(of: "us") == .secondary }
        try await end(running)
    }

    @Test("the writes that a former primary relays become its dead letters, unless they commute") func late()
        async throws
    {
        let (home, link, away) = services(writesCommute: false)
        let running = [away, home].map { service in Task { try await service.run() } }
        link.lost.withLock { $0 = ["append"] }
        try await away.write(waitMilliseconds: 600_000) { _ in try await us.take("old") }
        try await controller.demoteAndPromote("us")
        try await until { (try? await home.write { _ in try await eu.take("new") }) == true }
        link.lost.withLock { $0 = [] }
        try await until { try us.saved() + eu.saved() == 0 }
        try await until { try await controller.statistics().allSatisfy { $0.entries == 0 } }
        #expect(try eu.effects() == ["new"])
        #expect(try await controller.deadLetters(for: "us").map(\.write.request) == ["old"])
        // The service may have readmitted us before its write arrived, so only the mark is certain.
        #expect(await controller.health().regions.filter(\.needsResync).map(\.region) == ["us"])
        try await end(running)
    }

    @Test("a region waits for its own writes, and an emptied database is marked") func delivery() async throws {
        let (home, link, away) = services()
        let running = [away, home].map { service in Task { try await service.run() } }
        link.lost.withLock { $0 = ["append"] }
        try await away.write(waitMilliseconds: 600_000) { _ in try await us.take("a") }
        #expect(await code { try await away.waitForDelivery(to: "eu", atMost: 0) } == .replayPending)
        link.lost.withLock { $0 = [] }
        #expect(try await away.waitForDelivery(to: "eu", atMost: 600_000).isComplete && eu.effects() == ["a"])
        try eu.clear()
        try await away.write(waitMilliseconds: 600_000) { _ in try await us.take("b") }
        #expect(try await away.waitForDelivery(to: "eu", atMost: 600_000).needsResync && eu.effects() == ["b"])
        try await end(running)
    }

    @Test("with the default settings, a request that is repeated after a failover has one effect", .defaultSettings)
    func failoverWithDefaults() async throws { try await failover() }

    @Test(
        "at the end it refuses writes, empties the outbox, gives up a send, and closes the store",
        arguments: Rounds.quarter([false, true])
    )
    func ending(isInGroup: Bool) async throws {
        let isSending = Lock(false)
        let service = RegionService(
            controller,
            sinks: ["us": Stuck(isSending: isSending)],
            outbox: eu.outbox,
            writesCommute: true
        )
        let group = ServiceGroup(services: [service], logger: .silent)
        let running = Task { if isInGroup { try await group.run() } else { try await service.run() } }
        try await eu.take("a")
        try await until { isSending.withLock { $0 } }
        try await eu.take("b")
        if isInGroup { await group.triggerGracefulShutdown() } else { running.cancel() }
        try await running.value
        let refusal = await #expect(throws: HoldfastError.self) { try await service.write { _ in } }
        #expect(refusal?.message.contains("is shutting down") == true)
        let reopened = try await RegionFailoverController.open(at: directory.appending("store"), options: .testing())
        // On a slow machine the relay's time can be over; the write is then still in the outbox.
        #expect(try await Int(reopened.pendingCount(for: "us")) + eu.saved() >= 2)
        await reopened.close()
    }

    @Test("an error of one part ends all parts") func failing() async throws {
        let service = RegionService(controller, sinks: ["mars": us], outbox: nil)
        #expect(await code { try await service.run() } == .unknownRegion)
        #expect(await code { try await controller.statistics() } == .closed)
    }

    @Test(
        "a link can neither operate the store, nor take the answer of another server for a receipt",
        arguments: ["ok", #"ok {"queued":false}"#]
    )
    func link(answer: String) async throws {
        struct Stranger: ControllerLink {
            let answer: String
            func send(_ message: [UInt8]) -> [UInt8] { Array(answer.utf8) }
        }
        let (home, _, away) = services()
        for (service, message) in [
            (home, #"fail {"region":"us"}"#), (home, "\u{0}"), (away, #"lease {"region":"us"}"#),
        ] {
            #expect(await service.answer(message.utf8).starts(with: "error ".utf8), "\(message)")
        }
        #expect(controller.closing == nil && controller.epoch == 1)
        try await us.take("a")
        let stranger = Stranger(answer: answer)
        let misled = RegionService("us", regions: ["eu"], controller: stranger, outbox: us.outbox, logger: .silent)
        let running = Task { try await misled.run() }
        try await until { try misled.outboxFailure != nil || us.saved() == 0 }
        #expect(try us.saved() == 1)
        try await end([running])
        await controller.close()
    }
}
