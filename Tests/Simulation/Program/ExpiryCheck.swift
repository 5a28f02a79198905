import Holdfast

/// A client that appends to a queue with an age limit, and checks that no write expires before its time.
final class ExpiryCheck: @unchecked Sendable {
    static let region: RegionID = "expiring"
    private static let ageMilliseconds: Int64 = 120_000

    private let cluster: Cluster
    private let client: Client
    /// The true time at which each write may expire, from the one with sequence 1 on.
    private var deadlines: [Int64] = []
    private var oldest: UInt64 = 1
    private var task: Task<Void, Never>?
    private var isRunning = true

    init(_ cluster: Cluster) {
        self.cluster = cluster
        client = Client("archiver", of: cluster)
    }

    func start() async throws {
        let limits = QueueLimits(ageMaxMilliseconds: UInt64(Self.ageMilliseconds), overflow: .dropOldest)
        try await client.call { try await $0.setLimits(limits, for: Self.region) }
        task = Task {
            while await pause(1000...5000), isRunning {
                await append()
                await checkOldest()
            }
        }
    }

    private func append() async {
        let sequence = UInt64(deadlines.count + 1)
        let write = OutstandingWrite(origin: "archiver", incarnation: 1, sequence: sequence, key: "k", value: "v")
        deadlines.append(now + Self.ageMilliseconds)
        _ = await client.retrying { [self] controller in
            // The log's time lags until a majority has returned from an outage, and a write that is accepted before
            // then ages by that lag. The manual states this limit.
            let isAfterOutage = cluster.majorityAwayAt.map { now - $0 < 5000 } ?? false
            let lag = isAfterOutage ? max(0, SystemTime().wallMilliseconds - controller.target.now.milliseconds) : 0
            deadlines[Int(sequence) - 1] = min(deadlines[Int(sequence) - 1], now + Self.ageMilliseconds - lag)
            return try await controller.append([write], to: [Self.region])
        }
    }

    private func checkOldest() async {
        let head = await client.retrying { try await $0.head(of: Self.region, entriesMax: 1) }
        let first = head.first?.write.sequence ?? UInt64(deadlines.count + 1)
        guard first > oldest else { return }
        report.count(.expiredWrites)
        oldest = first
        let early = deadlines[Int(first) - 2] - now
        if early > cluster.clockTolerance { report.fail("Early expiry: write \(first - 1), by \(early / 1000) s.") }
    }

    func stop() async {
        isRunning = false
        await task?.value
    }
}
