import Holdfast

/// A client that appends to a queue with an age limit, and checks that no write expires before its time.
final class ExpiryCheck: @unchecked Sendable {
    private struct Append {
        let began = now
        var ended = Int64.max
        /// The true time at which the write may expire.
        var deadline = now + ExpiryCheck.ageMilliseconds
    }

    static let region: RegionID = "expiring"
    private static let ageMilliseconds: Int64 = 120_000

    private let cluster: Cluster
    private let client: Client
    /// The appends, from the one with sequence 1 on.
    private var appends: [Append] = []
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
        let index = appends.count
        let sequence = UInt64(index + 1)
        let write = OutstandingWrite(origin: "archiver", incarnation: 1, sequence: sequence, key: "k", value: "v")
        appends.append(Append())
        _ = await client.retrying { [self] controller in
            // A write that is accepted while the log's time lags ages by that lag when the time catches up.
            appends[index].deadline = min(appends[index].deadline, now + Self.ageMilliseconds - cluster.excuses.lagMax)
            return try await controller.append([write], to: [Self.region])
        }
        appends[index].ended = now
    }

    private func checkOldest() async {
        let head = await client.retrying { try await $0.head(of: Self.region, entriesMax: 1) }
        let first = head.first?.write.sequence ?? UInt64(appends.count + 1)
        guard first > oldest else { return }
        report.count(.expiredWrites)
        for sequence in oldest..<first {
            let append = appends[Int(sequence) - 1]
            guard !cluster.mayHaveUndone(append.began...append.ended) else { continue }
            let early = append.deadline - now
            guard early > cluster.excuses.earlinessMax(ofWriteAt: append.began) else { continue }
            report.fail("Early expiry: write \(sequence), by \(early / 1000) s.")
        }
        oldest = first
    }

    func stop() async {
        isRunning = false
        await task?.value
    }
}
