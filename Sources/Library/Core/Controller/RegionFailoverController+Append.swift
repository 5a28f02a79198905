private import HoldfastPlatform
public import RegionFailover
public import ReplayFormat
public import ReplayStore
internal import Synchronization

// The calls that queue writes for regions that have not received them.

// MARK: - Writes whose identity the store assigns

extension RegionFailoverController {
    /// Queues a write for a region: sets `key` to `value`.
    ///
    /// On return, the write survives a crash of the process, a crash of the system and a power loss.
    ///
    /// ```swift
    /// try await controller.append(key: "user:7", value: "blue", to: "eu")
    ///
    /// // If the queue is full, this call waits up to a second for space.
    /// try await controller.append(key: "user:8", value: "red", to: "eu", waitMilliseconds: 1000)
    /// ```
    ///
    /// The store assigns the write's identity, so this call is not idempotent: repeating it after an unknown outcome
    /// can queue the write twice. To retry safely, assign identities yourself and use
    /// ``append(_:to:ifEpoch:waitMilliseconds:)-([OutstandingWrite],RegionID,_,_)``.
    ///
    /// For binary keys, deletions and several writes, use
    /// ``append(new:to:ifEpoch:waitMilliseconds:)-([NewWrite],RegionID,_,_)``.
    ///
    /// - Returns: The position of the write.
    /// - Throws: ``HoldfastError``, as for a write with an identity.
    @discardableResult
    public func append(
        key: String,
        value: String,
        to region: RegionID,
        ifEpoch: UInt64? = nil,
        waitMilliseconds: Int64 = 0
    ) async throws(HoldfastError) -> AppendReceipt {
        try await append(new: [.put(key, value)], to: region, ifEpoch: ifEpoch, waitMilliseconds: waitMilliseconds)
    }

    /// Queues a write for several regions atomically: for all of them, or for none.
    ///
    /// - Returns: A receipt for each region, in the order given.
    /// - Throws: ``HoldfastError``, as for one region.
    @discardableResult
    public func append(
        key: String,
        value: String,
        to regions: [RegionID],
        ifEpoch: UInt64? = nil,
        waitMilliseconds: Int64 = 0
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try await append(new: [.put(key, value)], to: regions, ifEpoch: ifEpoch, waitMilliseconds: waitMilliseconds)
    }

    /// Queues a write for a region, with `Data` or another sequence of bytes as its value.
    ///
    /// The guarantees and errors are those for a value that is text.
    @discardableResult
    @_disfavoredOverload  // So that an application's own overload for `Data` stays unambiguous.
    public func append(
        key: String,
        value: some Sequence<UInt8>,
        to region: RegionID,
        ifEpoch: UInt64? = nil,
        waitMilliseconds: Int64 = 0
    ) async throws(HoldfastError) -> AppendReceipt {
        try await append(new: [.put(key, value)], to: region, ifEpoch: ifEpoch, waitMilliseconds: waitMilliseconds)
    }

    /// Queues a write for several regions atomically, with `Data` or another sequence of bytes as its value.
    ///
    /// The guarantees and errors are those for a value that is text.
    @discardableResult
    @_disfavoredOverload  // So that an application's own overload for `Data` stays unambiguous.
    public func append(
        key: String,
        value: some Sequence<UInt8>,
        to regions: [RegionID],
        ifEpoch: UInt64? = nil,
        waitMilliseconds: Int64 = 0
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try await append(new: [.put(key, value)], to: regions, ifEpoch: ifEpoch, waitMilliseconds: waitMilliseconds)
    }

    /// Queues writes for a region, and assigns each an identity.
    ///
    /// This call is not idempotent: repeating it queues the writes again.
    ///
    /// - Parameters:
    ///   - writes: The writes, such as `[.put("user:7", "blue"), .delete("user:8")]`; the limits are those of writes
    ///     with an identity.
    ///   - region: The region that has not received them.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - waitMilliseconds: How long to wait for space if the queue is full; with 0, the call fails at once.
    /// - Returns: The positions of the writes.
    /// - Throws: ``HoldfastError``, as for writes with an identity.
    @discardableResult
    public func append(
        new writes: [NewWrite],
        to region: RegionID,
        ifEpoch: UInt64? = nil,
        waitMilliseconds: Int64 = 0
    ) async throws(HoldfastError) -> AppendReceipt {
        var receipts = try await append(
            .new(writes),
            to: [region],
            ifEpoch: ifEpoch,
            waitMilliseconds: waitMilliseconds
        )
        // `removeLast()` moves the receipt out of the array, whereas a subscript would copy it.
        return receipts.removeLast()
    }

    /// Queues writes for several regions atomically; each write gets the same identity in every queue.
    ///
    /// ```swift
    /// // Both regions get both writes, or nothing is queued.
    /// let writes: [NewWrite] = [.put("user:7", "blue"), .delete("user:8")]
    /// try await controller.append(new: writes, to: ["eu", "ap"])
    /// ```
    ///
    /// - Returns: A receipt for each region, in the order given.
    /// - Throws: ``HoldfastError``, as for one region.
    @discardableResult
    public func append(
        new writes: [NewWrite],
        to regions: [RegionID],
        ifEpoch: UInt64? = nil,
        waitMilliseconds: Int64 = 0
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try await append(.new(writes), to: regions, ifEpoch: ifEpoch, waitMilliseconds: waitMilliseconds)
    }
}

// MARK: - Writes with an identity

extension RegionFailoverController {
    /// Appends writes to the queue of a region.
    ///
    /// On return, the writes survive a crash of the process, a crash of the system and a power loss. The call is
    /// idempotent: the queue deduplicates writes by their identity, even after they have been acknowledged. A caller
    /// that does not know the outcome of a call can therefore repeat it.
    ///
    /// ```swift
    /// // Take the sequence number from your own log, so that a retry has the same identity.
    /// let write = OutstandingWrite(origin: "us", incarnation: 1, sequence: 42, key: "user:7", value: "blue")
    /// try await controller.append([write], to: "eu")
    /// try await controller.append([write], to: "eu")  // This queues nothing.
    /// ```
    ///
    /// If this throws, none of the writes is queued. The exceptions are `poisoned` and `ioFailed`, after which the
    /// outcome is unknown until the store has been reopened.
    ///
    /// - Parameters:
    ///   - writes: At most ``StoreLimits/callEntriesMax`` writes with at most ``StoreLimits/callBytesMax`` bytes in
    ///     total.
    ///   - region: The region that has not received them.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - waitMilliseconds: How long to wait for space if the queue is full; with 0, the call fails at once. Calls
    ///     that wait for the same queue are served in order, but calls that do not wait can overtake them. A call that
    ///     needs no space, because all its writes are duplicates, returns at once. A call that is larger than the limit
    ///     itself fails at once; see ``HoldfastError/neverFits``.
    /// - Returns: The positions of the queued writes, and which writes were duplicates.
    /// - Throws: ``HoldfastError``, with `unknownRegion`, `staleEpoch`, `full`, `tooLarge`, `identityConflict`,
    ///   `identityBelowFloor`, `cancelled`, `closed`, `poisoned`, `forkedChild` or `ioFailed`.
    /// - Complexity: One page write for each 4 KiB of compressed entries, and one sync, which concurrent calls share.
    @discardableResult
    public func append(
        _ writes: [OutstandingWrite],
        to region: RegionID,
        ifEpoch: UInt64? = nil,
        waitMilliseconds: Int64 = 0
    ) async throws(HoldfastError) -> AppendReceipt {
        var receipts = try await append(
            .known(writes),
            to: [region],
            ifEpoch: ifEpoch,
            waitMilliseconds: waitMilliseconds
        )
        return receipts.removeLast()
    }

    /// Appends writes to the queues of several regions atomically: to all of them, or to none.
    ///
    /// This takes one transaction, and the entries are compressed only once.
    ///
    /// - Parameters:
    ///   - writes: The writes, as for one region; their bytes count once for each region.
    ///   - regions: The regions that have not received the writes, each listed once.
    ///   - ifEpoch: The epoch that the caller expects; nil skips the check.
    ///   - waitMilliseconds: How long to wait for space, as for one region.
    /// - Returns: A receipt for each region, in the order given.
    /// - Throws: ``HoldfastError``, as for one region.
    @discardableResult
    public func append(
        _ writes: [OutstandingWrite],
        to regions: [RegionID],
        ifEpoch: UInt64? = nil,
        waitMilliseconds: Int64 = 0
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try await append(.known(writes), to: regions, ifEpoch: ifEpoch, waitMilliseconds: waitMilliseconds)
    }

    /// The path that every append takes; `requeue` is set for writes that have been in a queue before.
    @inline(__always) func append(
        _ writes: AppendWrites,
        to regions: [RegionID],
        ifEpoch: UInt64?,
        waitMilliseconds: Int64,
        as requeue: Requeue? = nil
    ) async throws(HoldfastError) -> [AppendReceipt] {
        try AppendCall.checkRegions(regions)
        let ifEpoch = ifEpoch ?? leases.epochOfWrite
        if leases.handovers.load(ordering: .relaxed) > 0 { await LocalQueues(self).waitOutHandover(to: regions) }
        guard waitMilliseconds > 0 else {
            return try await store.append(writes, to: regions, ifEpoch: ifEpoch, at: clock.now, requeue: requeue)
        }
        let (store, clock) = (store, clock)
        let attempt = { @Sendable (turn: AppendRound.Turn?) async throws(HoldfastError) -> [AppendReceipt] in
            try await store.append(
                writes,
                to: regions,
                ifEpoch: ifEpoch,
                at: clock.now,
                waits: true,
                turn: turn,
                requeue: requeue
            )
        }
        return try await backpressure.append(to: regions, bytes: writes.rawBytes, within: waitMilliseconds, attempt)
    }
}
