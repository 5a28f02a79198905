import Holdfast
import HoldfastPlatform
import HoldfastTesting
import RaftApply
import TestSupport
import Testing

@Suite("A plug that keeps its region's lease", .throttled) struct OutboxLeaseTests {
    private let directory: TemporaryDirectory
    private let controller: RegionFailoverController
    private let requests = Lock<[LeaseRequest]>([])

    init() async throws {
        var configuration = FailoverConfiguration(
            local: "us",
            regions: ["us", "eu"],
            suspectAfterMilliseconds: 3_600_000
        )
        configuration.leaseMilliseconds = 200
        directory = try TemporaryDirectory()
        controller = try await .create(
            at: directory.appending("store"),
            configuration: configuration,
            options: .testing()
        )
    }

    private func startKeeper(of plug: RaftPlug, in region: RegionID = "us") -> (LeadKeeper, Task<Void, any Error>) {
        let keeper = LeadKeeper(outbox: plug, region: region, controller: "https://controller") { request in
            requests.withLock { $0.append(request) }
            return try await controller.lease(request)
        }
        return (keeper, Task { try await keeper.run() })
    }

    private func awaitRefusal(by keeper: LeadKeeper, containing text: String) async throws {
        try await until {
            do { return try await keeper.write { _ in false } } catch { return "\(error)".contains(text) }
        }
    }

    @Test("it asks only while it has a deployment, and its entries pass through the log") func silence() async throws {
        let plugs = try await Plugs(count: 1, configuration: nil)
        let (keeper, running) = startKeeper(of: plugs[0])
        try await awaitRefusal(by: keeper, containing: "no deployment")
        #expect(requests.withLock { $0.isEmpty })

        try await ReplicatedController(plugs[0]).configure(Replicas.configuration)
        #expect(try await keeper.write(waitMilliseconds: .max) { $0 } == 1)

        // The engine still accepts the proposals, as a leader with a hung disk does, but commits none.
        plugs[0].connect { _ in }
        try await awaitRefusal(by: keeper, containing: "accepted no entry")
        let count = requests.withLock { $0.count }
        try await awaitRefusal(by: keeper, containing: "accepted no entry of member 'm0' for 6")
        #expect(requests.withLock { $0.count } == count)
        running.cancel()
        await plugs.end()
        await controller.close()
    }

    @Test("it does not ask for a region that its deployment lacks") func otherRegion() async throws {
        let plugs = try await Plugs(
            count: 1,
            configuration: FailoverConfiguration(local: "eu", regions: ["eu", "hub"])
        )
        let (keeper, running) = startKeeper(of: plugs[0], in: "us")
        try await awaitRefusal(by: keeper, containing: "the outbox of region 'eu'")
        #expect(requests.withLock { $0.isEmpty })
        running.cancel()
        await plugs.end()
        await controller.close()
    }

    @Test("it confirms a switchover only once its queue is empty, and the successor waits for its backlog")
    func changeOfPrimary() async throws {
        let (old, new) = (try await Plugs(count: 1), try await Plugs(count: 1))
        let ((us, first), (eu, second)) = (startKeeper(of: old[0]), startKeeper(of: new[0], in: "eu"))
        try await us.write(waitMilliseconds: .max) { _ in try await old.append(1...1) }
        let switchover = Task { try await controller.switchover(to: "eu", withinMilliseconds: 600_000) { _ in } }
        try await until { try await controller.lease(LeaseRequest(region: "eu", process: 1)).closing != nil }
        let asked = requests.withLock { $0.count }
        try await until { requests.withLock { $0.count } > asked + 200 }
        #expect(requests.withLock { $0.allSatisfy { $0.drained == nil } })
        try await ReplicatedController(old[0]).acknowledge("eu", through: 1)
        #expect(try await switchover.value.epoch == 2)
        try await until { (try? await eu.write { $0 }) == 2 }

        try await controller.append(key: "k", value: "v", to: "us")
        try await controller.demoteAndPromote("eu")
        try await awaitRefusal(by: us, containing: "must first apply its queue")
        #expect(old[0].isWaitingForBacklog)
        try await controller.acknowledge("us", through: 1)
        try await until { (try? await us.write { $0 }) == 3 }
        #expect(!old[0].isWaitingForBacklog)
        for task in [first, second] { task.cancel() }
        for plugs in [old, new] { await plugs.end() }
        await controller.close()
    }

    @Test("a cluster that is created again gets no lease until its region's mark is cleared") func emptied()
        async throws
    {
        for isFirst in [true, false] {
            let plugs = try await Plugs(count: 1)
            let (keeper, running) = startKeeper(of: plugs[0])
            if !isFirst {
                try await awaitRefusal(by: keeper, containing: "emptied or rolled back")
                #expect(try await controller.clearResync("us").count == 1)
            }
            #expect(try await keeper.write(waitMilliseconds: .max) { $0 } == 1)
            running.cancel()
            await plugs.end()
        }
        await controller.close()
    }

    @Test("it refuses to act as a controller, and names the real one") func refusals() async throws {
        let plugs = try await Plugs(count: 1)
        let (_, running) = startKeeper(of: plugs[0])
        let own = ReplicatedController(plugs[0])
        let errors = [
            await #expect(throws: HoldfastError.self) { try await own.lease(LeaseRequest(region: "us", process: 1)) },
            await #expect(throws: HoldfastError.self) { try await own.demoteAndPromote("us") },
            await #expect(throws: HoldfastError.self) { try await own.switchover(to: "eu") },
        ]
        #expect(errors.allSatisfy { $0?.message.contains("https://controller") == true })
        #expect(try await own.machine().epoch == 1)
        running.cancel()
        await plugs.end()
        await controller.close()
    }
}

extension RaftPlug {
    fileprivate var isWaitingForBacklog: Bool {
        ReplicatedController(self).target.outbox?.lease.waitsForBacklog == true
    }
}
