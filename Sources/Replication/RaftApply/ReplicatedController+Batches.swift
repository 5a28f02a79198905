internal import HoldfastCore
public import RegionFailover
internal import ReplayFormat
public import ReplayStore

extension ReplicatedController {
    /// The entries of a region's queue, in batches, from the first that is not acknowledged.
    ///
    /// ```swift
    /// for try await batch in controller.batches(for: "eu") {
    ///     try await send(batch.entries)
    ///     try await batch.acknowledge()
    /// }
    /// ```
    ///
    /// The sequence ends only when the cluster has confirmed that the queue is empty. Acknowledgements go through the
    /// log, so in a cancelled task they throw `outcomeUnknown`.
    ///
    /// Unlike a local controller, a cluster does not enforce a single consumer. It refuses a second iterator only on the
    /// same member, until that installs a snapshot, and never refuses a drain or a direct acknowledgement. Two iterators
    /// would deliver the same writes, so iterate on one member, for example in `whileLeading`.
    ///
    /// - Parameters:
    ///   - region: The region that receives them.
    ///   - entriesMax: The maximum number of entries in a batch, at least 1.
    ///   - bytesMax: The maximum size of the keys, values and clocks in a batch; a larger entry gets a batch of its
    ///     own.
    /// - Returns: The batches; iterate over them only once.
    public func batches(for region: RegionID, entriesMax: Int = 256, bytesMax: Int = 1 << 20) -> ReplayBatches {
        let queues = ReplicatedQueues(self)
        @Sendable func readHead() async throws(HoldfastError) -> ReplayStore.Head {
            try await replica.wait(for: .local)
            return try await queues.readHead(region, from: nil, entriesMax: max(1, entriesMax), bytesMax: bytesMax)
                .endingBetweenAppends
        }
        return ReplayBatches(region: region) { () async throws(HoldfastError) in
            // A member that lags would begin with entries that another member has already delivered.
            try await queues.replica.wait(for: .linearizable)
            return try queues.store.claimQueue(region)
        } read: { (claim) async throws(HoldfastError) in
            let rollbacks = queues.replica.rollbacks
            var head = try await readHead()
            if head.entries.isEmpty {
                try await queues.replica.wait(for: .linearizable)
                head = try await readHead()
            }
            return ReplayBatch(region: region, head: head, epoch: queues.store.epoch) {
                (batch) async throws(HoldfastError) in
                try queues.checkNoRollback(since: rollbacks, for: batch.through, of: region)
                return try await queues.acknowledge(batch, claim: claim)
            }
        }
    }
}
