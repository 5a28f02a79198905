import Holdfast
import HoldfastPlatform
import HoldfastTesting
import TestSupport

/// The queue of `eu`, with what an operator and a replay do to its keys.
///
/// A sink may use it, because only the test itself calls `close`.
struct KeyedQueue: @unchecked Sendable {
    let target: any ControlTarget
    let close: () async -> Void

    init(_ target: any ControlTarget, _ policy: ReplaySettings.Exhaustion, close: @escaping () async -> Void)
        async throws
    {
        self.target = target
        self.close = close
        _ = try await target.perform(.setReplaySettings("eu", ReplaySettings(exhaustion: policy)), adding: [])
    }

    init(_ kind: EitherController.Kind, _ policy: ReplaySettings.Exhaustion) async throws {
        let either = try await EitherController(kind)
        try await self.init(either.target, policy, close: either.close)
    }

    func statistics() async throws -> QueueStatistics { try await target.store.statistics(of: "eu") }

    func letters() async throws -> [UInt64] {
        try await target.store.deadLetters(of: "eu", from: 0, limit: .max).map(\.position)
    }

    /// Appends one write for each key.
    func append(_ keys: [String]) async throws {
        let writes = keys.map { NewWrite.put($0, "v") }
        _ = try await target.append(.new(writes), to: ["eu"], ifEpoch: nil, waitMilliseconds: 0, as: nil)
    }

    func park(_ positions: [UInt64]) async throws {
        let (queue, cause) = (try await statistics().queue, LeadCause(by: "an operator", reason: ""))
        for position in positions {
            let intent = Removal.Intent(.park, "eu", queue: queue, positions: position...position, cause: cause)
            _ = try await target.perform(.remove(RemovalStep(intent, [position...position])), adding: [])
        }
    }

    func discard(_ positions: Set<UInt64>) async throws {
        _ = try await target.perform(.dropDead("eu", .positions(positions), below: .max), adding: [])
    }

    func retry(_ selection: DeadLetterSelection = .all) async throws -> UInt64 {
        try await target.retryDeadLetters("eu", selection, force: false)
    }

    /// Runs a replay, by default until the queue is empty, and returns the positions of each batch.
    @discardableResult
    func deliver(until isDone: (() async throws -> Bool)? = nil, duringSend: @escaping ReplaySink = { _ in })
        async throws -> [[UInt64]]
    {
        let batches = Lock<[[UInt64]]>([])
        let sink: ReplaySink = { batch in
            try await duringSend(batch)
            batches.withLock { $0.append(batch.entries.map(\.position)) }
        }
        let service = ReplayService(target, sinks: ["eu": sink], probes: [:], targets: [:], graceMilliseconds: 10_000)
        let running = Task { try await service.run() }
        defer { running.cancel() }
        try await until { if let isDone { try await isDone() } else { try await statistics().entries == 0 } }
        service.shutDown()
        try await running.value
        return batches.withLock { $0 }
    }
}
