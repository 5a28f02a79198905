import Holdfast

/// A client that reads a queue, and acknowledges the position only seconds later, while another one appends.
///
/// It takes the place of ``PullConsumer`` in runs with restores, which a `ConservationOracle` cannot follow.
final class SlowConsumer: Consumer, @unchecked Sendable {
    private let region = PullConsumer.region
    private let cluster: Cluster
    private let inbox: Inbox
    private var tasks: [Task<Void, Never>] = []
    private var isRunning = true

    init(_ cluster: Cluster) {
        self.cluster = cluster
        inbox = Inbox(region, cluster)
    }

    func start() { tasks = [Task { await produce() }, Task { await consume() }] }

    private func produce() async {
        let client = Client("producer", of: cluster)
        for sequence in UInt64(1)... {
            guard await pause(100...2000), isRunning else { return }
            let write = OutstandingWrite(origin: "producer", incarnation: 1, sequence: sequence, key: "k", value: "v")
            inbox.willAppend(write)
            let start = await client.retrying { [region] controller in
                let start = now
                _ = try await controller.append([write], to: [region])
                return start
            }
            inbox.didAppend(write, since: start)
        }
    }

    private func consume() async {
        let client = Client("consumer", of: cluster)
        while await pause(1...500), isRunning {
            guard let position = await read(client) else { continue }
            let history = cluster.history
            await pause(0...15_000)
            if history != cluster.history { report.count(.lateAcknowledgement) }
            _ = try? await client.call { [region] in
                try await $0.deployment.acknowledge(region, through: position, ifEpoch: nil)
            }
        }
    }

    /// Reads the whole queue, and returns its last position.
    private func read(_ client: Client) async -> UInt64? {
        let entries = await client.retrying { [region] in try await $0.head(of: region, entriesMax: 4096) }
        inbox.receive(entries)
        return entries.last?.position
    }

    func stop() async {
        isRunning = false
        for task in tasks { await task.value }
        _ = await read(Client("consumer", of: cluster))
        if let time = inbox.waitingSince {
            report.fail("Lost: the write to \(region) at \(time / 1000) s was never read.")
        }
    }
}
