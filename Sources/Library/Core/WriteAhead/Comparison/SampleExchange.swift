internal import HoldfastPlatform
internal import RegionFailover
internal import ReplayFormat
internal import ReplayStore

/// Passes the primary's sample to the replays of the other regions, and their responses back.
///
/// A sample rides on the delivery that takes a region to its position, so it needs no room in a queue. That position is
/// unknown until the primary has responded, so the deliveries to the other regions are held back until then.
final class SampleExchange: Sendable {
    /// What a region's last response said about its database.
    struct Peer: Sendable {
        /// The database engine; nil if the region does not take part in the comparison.
        var engine: String?
    }

    /// A sample for a region, and the number of its round.
    typealias PendingSample = (round: UInt64, sample: RowSample)

    private struct State: Sendable {
        var peers: [RegionID: Peer] = [:]
        var round: UInt64 = 0
        var holdsUntil: Deadline?
        var sample: RowSample?
        var awaited: Set<RegionID> = []
        var responses: [RegionID: RowSample] = [:]
    }

    /// The longest delay of a delivery; a slower primary can be compared only while there are no writes.
    private static let holdMilliseconds: Int64 = 2000
    private static let responseMilliseconds: Int64 = 15_000

    /// Whether a region has lost a transaction since the last urgent pass began.
    let needsUrgentPass = Lock(false)
    /// Keeps the rounds of an old and a new primary apart.
    let roundLock = AsyncSemaphore(1)
    /// The pass in progress, which continues after a failover.
    let pass = Lock<ComparisonPass?>(nil)
    private let state = Lock(State())
    private let changes = QueueSignal()

    /// The regions whose last exchange succeeded, and whose databases follow the log.
    var peers: [RegionID: Peer] { state.withLock { $0.peers } }

    /// Gets a sample from `scan`, has `regions` compute it too, and returns it with their responses.
    func collect(
        from regions: Set<RegionID>,
        waking queues: QueueSignal,
        by time: any TimeSource,
        _ scan: () async -> RowSample?
    ) async
        -> (primary: RowSample, others: [RegionID: RowSample])?
    {
        let holdsUntil = Deadline(after: Self.holdMilliseconds, on: time)
        update { $0 = State(peers: $0.peers, round: $0.round + 1, holdsUntil: holdsUntil, awaited: regions) }
        defer { update { $0.awaited = [] } }
        guard let sample = await scan() else { return nil }
        update { $0.sample = sample }
        for region in regions { queues.wake(region) }
        await wait(until: Deadline(after: Self.responseMilliseconds, on: time), by: time) { $0.awaited.isEmpty }
        return (sample, state.withLock { $0.responses })
    }

    func waitUntilDeliveryAllowed(to region: RegionID, by time: any TimeSource) async {
        guard let deadline = state.withLock({ $0.holdsUntil }) else { return }
        await wait(until: deadline, by: time) { $0.sample != nil || !$0.awaited.contains(region) }
    }

    /// The sample to send with a message that takes a region to a log index; nil if none is due.
    func pendingSample(for region: RegionID, reaching index: UInt64) -> PendingSample? {
        state.withLock { state in
            guard let sample = state.sample, state.awaited.contains(region), sample.position.index <= index else {
                return nil
            }
            return (state.round, sample)
        }
    }

    /// Records the outcome of any exchange with a region; `response` is nil if it has failed.
    func record(_ response: WALResponse?, from region: RegionID, for pending: PendingSample?) {
        if response?.hasLostTransaction == true { needsUrgentPass.withLock { $0 = true } }
        let wasAwaited = state.withLock { state in
            state.peers[region] = response?.matchesLog == true ? Peer(engine: response?.engine) : nil
            guard pending?.round == state.round || state.peers[region] == nil, state.awaited.remove(region) != nil
            else {
                return false
            }
            if pending?.round == state.round { state.responses[region] = response?.sample }
            return true
        }
        if wasAwaited { changes.wakeAll() }
    }

    private func update(_ body: (inout State) -> Void) {
        state.withLock { body(&$0) }
        changes.wakeAll()
    }

    private func wait(until deadline: Deadline, by time: any TimeSource, _ isDone: (State) -> Bool) async {
        while !Task.isCancelled {
            let (version, left) = (changes.version(of: nil), deadline.millisecondsLeft)
            guard left > 0, !isDone(state.withLock { $0 }) else { return }
            await changes.wait(for: nil, after: version, atMost: left, by: time)
        }
    }
}
