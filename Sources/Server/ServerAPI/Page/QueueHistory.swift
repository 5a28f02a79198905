internal import HoldfastCore
internal import HoldfastPlatform
internal import HoldfastTextFormats
internal import RaftApply

/// An in-memory time series of each queue's statistics over the last hour.
final class QueueHistory: Sendable {
    /// The statistics of all queues at one moment.
    struct Sample: Sendable {
        /// When the sample was taken, in milliseconds on the monotonic clock.
        var milliseconds: Int64
        var queues:
            [(region: String, entries: UInt64, oldestMilliseconds: Int64, accepted: UInt64, acknowledged: UInt64)]
    }

    private static let (everySeconds, samplesMax) = (10, 360)
    private let samples = Lock<[Sample]>([])

    func sampleUntilCancelled(_ backend: any Backend, _ observer: StoreObserver) async throws {
        while true {
            let queues = try? await observer.facts().view.queues
            // Take no samples while the replica catches up with the log: it then applies hours of writes in seconds,
            // which would distort the rates.
            if backend.replicated?.replica.catchingUpTo == nil, let queues {
                let sample = sample(queues, at: backend.time)
                samples.withLock { $0 = $0.suffix(Self.samplesMax - 1) + [sample] }
            }
            try await Task.sleep(for: .seconds(Self.everySeconds))
        }
    }

    func sample(_ queues: [QueueStatistics], at now: Timestamp) -> Sample {
        Sample(
            milliseconds: System.elapsedMilliseconds,
            queues: queues.map {
                ($0.region.rawValue, $0.entries, $0.oldestMilliseconds(at: now), $0.accepted, $0.acknowledged)
            }
        )
    }

    /// Returns the stored samples followed by `newest`, oldest first, as one JSON object per queue and sample.
    func json(and newest: Sample) -> JSON {
        let earlier = samples.withLock { $0 }.filter { $0.milliseconds < newest.milliseconds }
        let rows = (earlier + [newest]).flatMap { sample in
            sample.queues.map { queue in
                let members: JSONFields = [
                    "region": queue.region, "agoMs": newest.milliseconds - sample.milliseconds,
                    "entries": queue.entries, "oldestMs": queue.oldestMilliseconds, "accepted": queue.accepted,
                    "acknowledged": queue.acknowledged,
                ]
                return members.json
            }
        }
        return .array(rows)
    }
}
