private import Logging
package import RegionFailover
internal import ReplayFormat
package import ReplayStore

extension ControlTarget {
    /// Retries dead letters for a caller of the library, and returns their number.
    package func retryDeadLetters(_ region: RegionID, _ selection: DeadLetterSelection, force: Bool)
        async throws(HoldfastError) -> UInt64
    {
        guard !force else {
            return try await perform(.retryDead(region, selection, below: .max), adding: []).processed.count
        }
        if isReplica { _ = try await linearizableMachine() }
        let outcome: GuardedRetry.Outcome
        do throws(HoldfastError) {
            outcome = try await GuardedRetry(region, selection, .refuse).run(store) {
                (command) async throws(HoldfastError) in try await perform(command, adding: [])
            }
        } catch {
            // The library has one code for every refusal because of the order.
            var error = error
            if error.code == .orderUnknown { (error.code, error.attempted) = (.illegalTransition, "retryDeadLetters") }
            throw error
        }
        switch outcome {
        case .done(let result):
            if let warning = result.warning { logger.warning("\(warning)", metadata: ["holdfast.region": "\(region)"]) }
            return result.retried
        case .refused(let refusal):
            let flags = ("a call that drops the replacedDeadLetters", "'force: true'")
            var error = HoldfastError(
                code: .illegalTransition,
                message: refusal.message(region, flags: flags),
                region: region
            )
            error.attempted = "retryDeadLetters"
            throw error
        }
    }

    /// Retries or drops the selected dead letters in batches, and returns their number.
    ///
    /// `body` processes one batch of a part of the selection. Its `end` excludes the writes that are parked during the
    /// call, so that a retry cannot go on forever.
    package func resolveDeadLetters(
        _ region: RegionID,
        _ selection: DeadLetterSelection,
        _ body: (_ part: DeadLetterSelection, _ end: UInt64) async throws(HoldfastError) -> StoreTransaction.Processed
    ) async throws(HoldfastError) -> UInt64 {
        if isReplica { _ = try await linearizableMachine() }
        let end = try await store.statistics(of: region).nextPosition
        // Only an entry of a replicated log limits the size of a selection.
        var left = (isReplica ? selection.parts : [selection])[...]
        return try await StoreTransaction.Processed.processAllBatches { () async throws(HoldfastError) in
            guard let part = left.first else { return StoreTransaction.Processed(count: 0, isLast: true) }
            let processed = try await body(part, end)
            if processed.isLast { left.removeFirst() }
            return StoreTransaction.Processed(count: processed.count, isLast: left.isEmpty)
        }
    }
}
