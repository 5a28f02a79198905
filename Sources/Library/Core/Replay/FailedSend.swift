private import HoldfastPlatform
private import Logging
internal import RegionFailover
package import ReplayFormat
internal import ReplayStore

/// A batch that a region has not taken, as the status and the metrics report it.
package struct FailedSend: Sendable, Hashable {
    package enum Reason: String, CaseIterable, Sendable, Codable {
        /// The receiver refused the writes.
        case refused
        /// The receiver did not respond, or is overloaded.
        case unavailable
        /// The send took longer than the settings allow.
        case timeout
        /// The sink has thrown ``ReplayMisdirected``, which pauses the replay.
        case misdirected
    }

    package let reason: Reason
    /// The error, including the receiver's own message if it sent one.
    package let text: String
    package let positions: ClosedRange<UInt64>
    /// The identity of the first write that was sent.
    package let write: WriteIdentity?
    package let attempt: Int
    package let at = Timestamp(milliseconds: System.wallMilliseconds)
    /// The position of the refused write or append; nil until the replay has isolated it in a batch of its own.
    package let refusedPosition: UInt64?

    /// Describes a failure; nil if the send has succeeded, was cancelled, or only renegotiates the protocol.
    fileprivate init?(_ outcome: ReplaySend.Outcome, _ batch: ReplayBatch) {
        switch outcome {
        case .refused: reason = .refused
        case .unavailable(let cause): reason = cause.isTimeout ? .timeout : .unavailable
        case .misdirected: reason = .misdirected
        case .delivered, .declined, .interrupted, .givenBack: return nil
        }
        (text, positions) = (outcome.failure?.text ?? "", batch.first...max(batch.first, batch.through))
        (write, attempt) = (batch.entries.first?.write.identity, batch.attempt)
        refusedPosition = reason == .refused && batch.entries.dropLast().allSatisfy(\.continues) ? batch.first : nil
    }
}

extension RegionReplay {
    /// Publishes the outcome of a send, and logs a write that has begun to block the queue.
    func record(_ outcome: ReplaySend.Outcome, of batch: ReplayBatch) {
        let failure = FailedSend(outcome, batch)
        guard failure != nil || outcome.isDelivered else { return }
        let previous = status.withLock { exchange(&$0.lastFailure, with: failure) }
        guard let failure else { return }
        queues.consumers.countFailedSend(to: region, failure.reason)
        guard let position = failure.refusedPosition, position != previous?.refusedPosition, let write = failure.write
        else { return }
        log(
            .warning,
            "The region refused \(failure.positions.count > 1 ? "an append" : "a write"); later writes are blocked behind it",
            [
                "holdfast.position": "\(position)", "holdfast.error": "\(outcome.failure?.summary ?? "")",
                "holdfast.origin": "\(write.origin)", "holdfast.incarnation": "\(write.incarnation)",
                "holdfast.sequence": "\(write.sequence)",
            ]
        )
    }
}
