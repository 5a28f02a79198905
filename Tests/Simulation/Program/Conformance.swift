import Foundation
import HoldfastTesting
import RaftApply

/// Checks that the simulated engines behave as the suites require of real ones.
func checkConformance() async throws {
    let log = ReplicatedLogConformance {
        let service = LogService()
        return ReplicatedLogConformance.Cluster(
            connect: { service.connect(from: Endpoint(Host("member"))) },
            changeLeader: { service.holdElection(milliseconds: 1000) }
        )
    }
    let plugs = [Setup.plug, .plugWithBoth].map { setup in RaftPlugConformance { try EngineUnderTest(setup) } }
    for test in log.cases + plugs.flatMap(\.cases) {
        report.note("\(test)")
        try await test.run()
    }
}

private final class EngineUnderTest: PluggedCluster, @unchecked Sendable {
    private let engine: RaftEngine
    private let directory: TemporaryDirectory
    private var endpoints: [Int: Endpoint] = [:]

    init(_ setup: Setup) throws {
        engine = RaftEngine(voters: 3, setup, snapshotEveryEntries: 1 << 32)
        directory = try TemporaryDirectory()
    }

    func start(_ member: Int, _ plug: RaftPlug) throws {
        let endpoint = Endpoint(Host("m\(member)"))
        let path = directory.appending("m\(member)")
        endpoints[member] = endpoint
        try FileManager.default.createDirectory(atPath: path, withIntermediateDirectories: true)
        try engine.start(member, plug, at: endpoint, in: path)
    }

    func stop(_ member: Int) { endpoints[member]?.isDead = true }

    func wipe(_ member: Int) throws {
        engine.wipe(member)
        try FileManager.default.removeItem(atPath: directory.appending("m\(member)"))
    }

    func takeSnapshot(_ member: Int) { engine.writeSnapshot(of: member) }
    func changeLeader() { engine.holdElection(milliseconds: 1000) }
    func end() { for endpoint in endpoints.values { endpoint.isDead = true } }
}
