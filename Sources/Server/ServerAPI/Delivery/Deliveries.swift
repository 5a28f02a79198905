internal import HoldfastCore
internal import HoldfastPlatform
internal import HoldfastTextFormats
package import Logging

/// The results of this process's sends to each region, for the log, the metrics and the status.
package final class Deliveries: Sendable {
    enum Reason: String, CaseIterable, Sendable {
        /// The receiver refused the writes.
        case refused
        /// The receiver did not respond, or is overloaded.
        case unavailable
        /// The send took longer than the settings allow.
        case timeout
        /// A retry cannot help, for example because the region's address has changed.
        case misdirected
    }

    /// A send that failed.
    struct Failure: Sendable {
        var reason: Reason
        /// The error, including the receiver's own message if it sent one.
        var text: String
        /// The queue positions of the entries in the failed batch.
        var positions: ClosedRange<UInt64>
        /// The identity of the first write that was sent.
        var write: WriteIdentity?
        var attempt: Int
        /// When the send failed, in milliseconds since 1970.
        var at: Int64
        /// Whether the batch was a single append, which the replay does not split to find the write that is at fault.
        var isOneAppend = false

        /// The position of the refused write or append; nil until the replay has isolated it in a batch of its own.
        var refusedPosition: UInt64? { reason == .refused && isOneAppend ? positions.lowerBound : nil }
    }

    private struct Region: Sendable {
        var failed: [Reason: UInt64] = [:]
        /// The last failure; nil after a successful send.
        var failure: Failure?
        /// The last refusal that was logged, used to suppress repeated log messages.
        ///
        /// It consists of the batch's first position, whether the batch had only one append, and the time of logging.
        var logged: (position: UInt64, isAlone: Bool, at: Int64)?
    }

    private let regions = Lock<[RegionID: Region]>([:])
    /// The regions to which this process delivers, if it is a local node or the leader.
    package let receivers: Receivers
    private let logger: Logger
    private static let logEveryMilliseconds: Int64 = 60_000

    package init(_ receivers: Receivers, _ logger: Logger) { (self.receivers, self.logger) = (receivers, logger) }

    /// Wraps `target` so that the result of each send is recorded in this object.
    func recordingResults(of target: any NegotiatingTarget, _ store: ReplayStore) -> any ReplayTarget {
        WatchedTarget(target: target, deliveries: self, store: store)
    }

    private struct WatchedTarget: NegotiatingTarget {
        var target: any NegotiatingTarget
        var deliveries: Deliveries
        var store: ReplayStore

        func send(_ batch: ReplayBatch) async throws {
            try await deliveries.record(batch, store) { try await target.send(batch) }
        }

        func send(_ batch: ReplayBatch, _ options: SendOptions) async throws -> ReceiverFeatures {
            try await deliveries.record(batch, store) { try await target.send(batch, options) }
        }

        func exchange(_ message: [UInt8], for batch: ReplayBatch?) async throws -> [UInt8] {
            guard let batch else { return try await target.exchange(message, for: nil) }
            return try await deliveries.record(batch, store) { try await target.exchange(message, for: batch) }
        }

        func probe() async throws { try await target.probe() }

        func probe(naming confirmed: WriteIdentity?) async throws -> ProbeResponse {
            try await target.probe(naming: confirmed)
        }
    }

    private func record<Value>(
        _ batch: ReplayBatch,
        _ store: ReplayStore,
        _ send: () async throws -> Value
    )
        async throws -> Value
    {
        let begun = System.elapsedMilliseconds
        do {
            let value = try await send()
            regions.withLock { $0[batch.region]?.failure = nil }
            return value
        } catch {
            let milliseconds = System.elapsedMilliseconds - begun
            if let (reason, text) = await classify(error, after: milliseconds, batch, store) {
                recordFailure(reason, text, batch, summary: SendFailure(error).summary)
            }
            throw error
        }
    }

    /// Classifies a send error; returns nil if the replay cancelled the send or is only renegotiating the protocol.
    private func classify(
        _ error: any Error,
        after milliseconds: Int64,
        _ batch: ReplayBatch,
        _ store: ReplayStore
    ) async -> (Reason, String)? {
        switch error {
        case let error as RegionUnavailable: return (.unavailable, error.description)
        case let error as ReplayMisdirected: return (.misdirected, error.description)
        case is BatchDeclined: return nil
        case is CancellationError:
            // The current task is cancelled and cannot read from the store, so read the send timeout in a new task.
            let settings = await Task { try? await store.replaySettings(for: batch.region) }.value
            guard let most = settings?.timeoutMilliseconds, milliseconds >= Int64(most) else { return nil }
            return (.timeout, RegionUnavailable.timeout(milliseconds: Int64(most), sending: batch).description)
        default: return (.refused, "\(error)")
        }
    }

    private func recordFailure(_ reason: Reason, _ text: String, _ batch: ReplayBatch, summary: String) {
        let failure = Failure(
            reason: reason,
            text: text,
            positions: batch.first...max(batch.first, batch.through),
            write: batch.entries.first?.write.identity,
            attempt: batch.attempt,
            at: System.wallMilliseconds,
            isOneAppend: batch.entries.dropLast().allSatisfy(\.continues)
        )
        let isNews = regions.withLock { regions -> Bool in
            var region = regions[batch.region] ?? Region()
            defer { regions[batch.region] = region }
            region.failed[reason, default: 0] += 1
            region.failure = failure
            let (now, isAlone) = (System.elapsedMilliseconds, failure.refusedPosition != nil)
            if let logged = region.logged, logged.position == batch.first, logged.isAlone == isAlone,
                now - logged.at < Self.logEveryMilliseconds
            {
                return false
            }
            if reason == .refused { region.logged = (batch.first, isAlone, now) }
            return true
        }
        // Log only refusals here, because `ReplayService` logs all other kinds of failure.
        if reason == .refused, isNews { log(failure, summary, batch.region) }
    }

    private func log(_ failure: Failure, _ summary: String, _ region: RegionID) {
        var metadata: Logger.Metadata = [
            "holdfast.region": "\(region)", "holdfast.position": "\(failure.positions.lowerBound)",
            "holdfast.attempt": "\(failure.attempt)", "holdfast.error": "\(summary)",
        ]
        if failure.positions.count > 1 { metadata["holdfast.last"] = "\(failure.positions.upperBound)" }
        guard failure.refusedPosition != nil else {
            logger.warning("The region refused a batch; GET /deliveries has its response", metadata: metadata)
            return
        }
        if let write = failure.write {
            metadata["holdfast.origin"] = "\(write.origin)"
            metadata["holdfast.incarnation"] = "\(write.incarnation)"
            metadata["holdfast.sequence"] = "\(write.sequence)"
        }
        let what = failure.positions.count > 1 ? "an append" : "a write"
        logger.warning("The region refused \(what); later writes are blocked behind it", metadata: metadata)
    }

    // MARK: Reporting

    /// Returns the last failure and the failure counts of each region that has a receiver.
    ///
    /// A failure is reported until the failed batch's first write leaves the queue, for example as a dead letter.
    func failuresByRegion(_ queues: [QueueStatistics]) -> [(
        region: RegionID, failure: Failure?, failed: [Reason: UInt64]
    )] {
        let heads = Dictionary(queues.map { ($0.region, $0.headPosition) }) { first, _ in first }
        let names = receivers.current.keys.sorted()
        return regions.withLock { regions in
            names.map { name in
                let region = regions[name] ?? Region()
                let isOpen = heads[name].map { $0 <= region.failure?.positions.lowerBound ?? 0 } ?? false
                return (name, isOpen ? region.failure : nil, region.failed)
            }
        }
    }

    func json(_ queues: [QueueStatistics], registry: ConsumerRegistry?) -> JSON {
        .array(
            failuresByRegion(queues).map { region, failure, failed in
                let counts = Reason.allCases.map { ($0.rawValue, JSON.unsigned(failed[$0, default: 0])) }
                let fields: JSONFields = [
                    "region": region, "failed": JSON.object(counts), "failure": failure?.json ?? JSON.null,
                    "blockedMs": registry?.blockedMilliseconds(of: region),
                ]
                return fields.json
            }
        )
    }
}

extension Deliveries.Failure {
    fileprivate var json: JSON {
        .object(
            JSON.members([
                "reason": .string(reason.rawValue), "message": .string(text), "first": .unsigned(positions.lowerBound),
                "last": .unsigned(positions.upperBound), "origin": write.map { .string($0.origin.rawValue) },
                "incarnation": write.map { .unsigned($0.incarnation) },
                "sequence": write.map { .unsigned($0.sequence) },
                "attempt": .unsigned(UInt64(attempt)), "atMs": .integer(at),
            ])
        )
    }
}
