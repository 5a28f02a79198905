import Holdfast
import HoldfastTesting

/// A client of a queue that has no receiver.
protocol Consumer: Sendable {
    func start()
    func stop() async
}

/// A client that appends to a queue without a receiver, reads it, and acknowledges part of it.
///
/// A `ConservationOracle` follows it, and compares each member's store with the result.
final class PullConsumer: Consumer, @unchecked Sendable {
    static let region: RegionID = "pulled"
    private static let batchEntries = 4

    private let client: Client
    private var oracle = ConservationOracle(
        seed: .random(in: 0...(.max)),
        regions: [region],
        windowEntries: batchEntries
    )
    private var task: Task<Void, Never>?
    private var isRunning = true

    init(_ cluster: Cluster) { client = Client("consumer", of: cluster) }

    func start() {
        task = Task {
            while await pause(500...8000), isRunning {
                let call = oracle.issue(.random(in: 1...Self.batchEntries), to: [Self.region])
                oracle.appended(call, await client.retrying { try await $0.append(call.writes, to: call.regions) })
                // Another member must see the append too.
                client.moveOn()
                let entries = await client.retrying {
                    try await $0.head(of: Self.region, entriesMax: Self.batchEntries)
                }
                guard let last = entries.last?.position else { report.fail("Stale read: an append is not visible.") }
                oracle.received(entries, from: Self.region)
                _ = await client.retrying {
                    try await $0.deployment.acknowledge(Self.region, through: last, ifEpoch: nil)
                }
                oracle.apply(.acknowledged(Self.region, through: last))
            }
        }
    }

    func stop() async {
        isRunning = false
        await task?.value
    }

    func check(storeAt path: String) throws {
        var oracle = oracle
        if let violation = try oracle.violations(storeAt: path).first { report.fail("Wrong store: \(violation)") }
    }
}
