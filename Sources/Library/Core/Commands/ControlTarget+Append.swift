package import RegionFailover
package import ReplayFormat
package import ReplayStore

// Appends by a move, from an outbox, or to the write-ahead log. They use more of the store's state than the queues,
// so they run as a `FailoverCommand` even on a local store, where a plain append bypasses the commands.

extension ControlTarget {
    /// Compresses the writes into frames, builds a command from them with `command`, and executes it.
    func perform(
        appending writes: [OutstandingWrite],
        to regions: [RegionID],
        _ command: ([LogFrame]) -> FailoverCommand
    ) async throws(HoldfastError) -> FailoverOutcome {
        try AppendCall.check(writes, to: regions)
        await waitOutHandover(to: regions)
        return try await withEnqueueTime { (time) throws(HoldfastError) in
            let frames = LogFrame.build(writes, enqueuedAt: time, level: store.options.compressionLevel)
            return try await perform(command(frames), adding: regions.flatMap { _ in frames.map(\.bytes.count) })
        }
    }

    /// Queues old writes by a command, which also records `requeue`.
    package func append(_ writes: [OutstandingWrite], to regions: [RegionID], as requeue: Requeue, ifEpoch: UInt64?)
        async throws(HoldfastError) -> [AppendReceipt]
    {
        let outcome = try await perform(appending: writes, to: regions) { frames in
            FailoverCommand.appendRequeued(regions, frames, requeue).with(FailoverCommand.Context(ifEpoch: ifEpoch))
        }
        guard case .appended(let receipts) = outcome else { throw FailoverOutcome.wrong }
        return receipts
    }
}
