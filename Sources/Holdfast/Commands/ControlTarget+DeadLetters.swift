package import RegionFailover
internal import ReplayFormat
package import ReplayStore

extension ControlTarget {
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
