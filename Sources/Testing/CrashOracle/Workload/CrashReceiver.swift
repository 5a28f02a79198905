import HoldfastCore
internal import HoldfastPlatform

/// A receiver that accepts every second entry and refuses the others.
final class CrashReceiver: Sendable {
    /// The deliveries that this receiver has accepted, which the worker passes to its oracle after the replay.
    let events = Lock<[CrashEvent]>([])
    let service = Lock<ReplayService?>(nil)
    private let region: RegionID
    private let journal: CrashJournal
    private let source: WriteSource
    private let left: Lock<Int>

    /// Creates a receiver that shuts the service down after `sends` batches.
    init(_ region: RegionID, _ journal: CrashJournal, _ source: WriteSource, sends: Int) {
        self.region = region
        self.journal = journal
        self.source = source
        left = Lock(sends)
    }

    private struct Refused: Error {}

    func receive(_ batch: ReplayBatch) async throws {
        let left = left.withLock { left in
            left -= 1
            return left
        }
        if left <= 0 { service.withLock { $0 }?.shutDown() }
        // Refuse a batch if an odd number of batches remains. None remains at the batch that triggers the shutdown, so
        // that batch is never refused: it is either received or stays queued.
        guard left.isMultiple(of: 2) else { throw Refused() }
        let received = CrashEvent.deliveries(batch.entries, from: region, source, isDrain: false)
        try journal.append(received)
        events.withLock { $0 += received }
    }
}
