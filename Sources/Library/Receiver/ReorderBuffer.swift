internal import HoldfastPlatform
internal import ReplayStore

/// The reorder buffer for pipelined batches: it holds each batch until its predecessor has been applied.
///
/// It tracks in memory how far this process has applied each stream. A position is recorded only after its batch has
/// committed, so this state can lag behind the database but never run ahead of it. After a restart, or in another
/// process behind a load balancer, the worst case is therefore that a batch is declined and resent.
final class ReorderBuffer: Sendable {
    private struct Stream: Sendable {
        var appliedThrough: UInt64 = 0
        var batchesInProgress = 0
        /// When this process first saw the stream, or last committed one of its batches, in milliseconds.
        var changedAt: Int64
    }

    private struct State: Sendable {
        var streams: [String: Stream] = [:]
        var held = (batches: 0, bytes: 0)
    }

    private let state = Lock(State())
    private let changes = QueueSignal()
    private let heldBytesMax: Int
    let time: any TimeSource

    /// The maximum number of streams that are tracked.
    ///
    /// A sender begins a new stream after each failure, so the least recently active ones are evicted.
    private static let streamsMax = 1024
    private static let heldBatchesMax = 1024
    /// How long a batch may wait for its predecessor: while its stream makes no progress, and in total.
    static let (idleMilliseconds, heldMilliseconds): (Int64, Int64) = (2000, 20_000)

    init(heldBytesMax: Int, time: any TimeSource) { (self.heldBytesMax, self.time) = (heldBytesMax, time) }

    /// The number of batches that are now waiting for their predecessors to be applied.
    var heldBatches: Int { state.withLock { $0.held.batches } }

    /// Waits until the stream `name` has been applied through `position`; false if the waiting batch must be refused.
    ///
    /// That happens if the stream is unknown, the buffer has no room for a batch of size `bytes`, or the wait times
    /// out.
    func wait(for position: UInt64, of name: String, bytes: Int) async -> Bool {
        let (isDue, isHeld) = state.withLock { state in
            // A sender pipelines only after a response in the same stream. So if the stream is unknown here, its
            // earlier batches went to another process.
            guard let stream = state.streams[name] else { return (false, false) }
            guard stream.appliedThrough < position else { return (true, false) }
            guard state.held.batches < Self.heldBatchesMax, bytes <= heldBytesMax - state.held.bytes else {
                return (false, false)
            }
            state.held = (state.held.batches + 1, state.held.bytes + bytes)
            return (false, true)
        }
        guard isHeld else { return isDue }
        defer { state.withLock { $0.held = ($0.held.batches - 1, $0.held.bytes - bytes) } }
        let arrival = time.elapsedMilliseconds
        while !Task.isCancelled {
            let version = changes.version(of: nil)
            guard let stream = state.withLock({ $0.streams[name] }) else { return false }
            if stream.appliedThrough >= position { return true }
            let idleEnd = stream.batchesInProgress > 0 ? .max : max(arrival, stream.changedAt) + Self.idleMilliseconds
            let left = min(idleEnd, arrival + Self.heldMilliseconds) - time.elapsedMilliseconds
            guard left > 0 else { return false }
            await changes.wait(for: nil, after: version, atMost: left, by: time)
        }
        return false
    }

    /// Records that a batch is being applied; ``endBatch(of:through:)`` must follow.
    func beginBatch(of name: String) {
        let now = time.elapsedMilliseconds
        state.withLock { state in
            if state.streams[name] == nil, state.streams.count >= Self.streamsMax,
                let oldest = state.streams.min(by: { $0.value.changedAt < $1.value.changedAt })
            {
                state.streams[oldest.key] = nil
            }
            state.streams[name, default: Stream(changedAt: now)].batchesInProgress += 1
        }
    }

    /// Records the last position of a committed batch; nil means that the batch failed.
    func endBatch(of name: String, through position: UInt64?) {
        let now = time.elapsedMilliseconds
        state.withLock { state in
            // The sender abandons a stream after a failure, so refuse its held batches at once.
            guard let position else {
                state.streams[name] = nil
                return
            }
            var stream = state.streams[name] ?? Stream(changedAt: now)
            (stream.appliedThrough, stream.batchesInProgress) = (
                max(stream.appliedThrough, position), max(0, stream.batchesInProgress - 1)
            )
            stream.changedAt = now
            state.streams[name] = stream
        }
        changes.wakeAll()
    }
}
