private import HoldfastBytes
package import HoldfastPlatform
public import RegionFailover
public import ReplayFormat

/// Entries from the head of one region's queue, in order, to be sent to the region.
public struct ReplayBatch: Sendable {
    /// The region to which the entries are to be sent.
    public var region: RegionID
    /// The entries: at least one.
    public var entries: QueueEntries
    /// The delivery attempt: 1 the first time that the iterator returns this position, and one more for each repeat.
    public var attempt: Int
    /// The sender's fencing epoch when the entries were read.
    ///
    /// Send it with the batch as a fencing token, so that the receiver can reject a demoted primary.
    public let epoch: UInt64
    /// The first entry's position.
    public var first: UInt64 { entries.firstPosition }
    /// The last entry's position.
    public var through: UInt64 { entries.lastPosition }

    package let queue: UInt32
    /// The total number of the queue's entries that had been dropped or lost when the batch was read.
    package let gone: UInt64
    private let acknowledging: Acknowledging

    /// The last write that the region has confirmed to a `ReplayService`; nil if none is known.
    ///
    /// A region that lacks it was restored or emptied. Send it with the batch, and call ``reportMissing()`` if the
    /// receiver says so.
    public var confirmed: WriteIdentity? { deliveries.confirmed }
    /// The record of the region's deliveries, and the setting for receipts, when the batch was read.
    package var deliveries = DeliveryRecord()
    package var receipts = ReplaySettings.Receipts.auto
    /// See ``DeliveryReport/heldBackAt``.
    package var heldBackAt: UInt64?
    /// The entries that the acknowledgement parks instead; see ``SentBatch/heldBack``.
    package var heldBack: [QueueEntry]
    /// See ``SentBatch/isRoutine``.
    package var isRoutine = false
    /// The number of entries that the limits have allowed, before the batch was cut at the end of an append.
    package let allowedCount: Int
    /// What the transport has learned from the response; nil unless a replay sends the batch.
    package var response: Lock<Response>?

    package struct Response: Sendable {
        /// Whether the region lacks ``ReplayBatch/confirmed``.
        package var isMissing = false
        /// The highest epoch that the receiver has seen, if it says so.
        package var epoch: UInt64?
        /// Whether the HTTP response had a receipt; nil for another transport, which confirms a batch by returning.
        package var hasReceipt: Bool?

        package init() {}
    }

    /// The value of `Holdfast-Applied` that confirms this batch.
    package var receipt: String { "\(region)/\(through)" }

    /// Reports that the region lacks ``confirmed``, so that the replay marks it as needing a resync.
    ///
    /// Call it before your sink returns. Do not call it if the receiver has merely forgotten that identity.
    public func reportMissing() { response?.withLock { $0.isMissing = true } }

    /// Removes a batch from the queue that it was read from.
    package typealias Acknowledging = @Sendable (ReplayBatch) async throws(HoldfastError) -> AcknowledgeReceipt

    package init(
        region: RegionID,
        attempt: Int = 1,
        head: ReplayStore.Head,
        epoch: UInt64,
        acknowledging: @escaping Acknowledging
    ) {
        self.region = region
        entries = head.entries
        heldBack = head.heldBack
        allowedCount = max(head.allowedCount, head.entries.count)
        self.attempt = attempt
        queue = head.queue
        gone = head.gone
        self.epoch = epoch
        self.acknowledging = acknowledging
    }

    /// Confirms that the region has received every entry of the batch, and removes them from the queue.
    ///
    /// On return the acknowledgement is durable: even after a crash, the next batch begins after this one. If the call
    /// throws, the entries may still be queued, in which case they are delivered again. Delivery is therefore at least
    /// once, and a receiver that must not apply a write twice has to deduplicate by its identity.
    ///
    /// ```swift
    /// for try await batch in controller.batches(for: "eu") {
    ///     do {
    ///         try await send(batch.entries)
    ///         try await batch.acknowledge()
    ///     } catch _ where batch.attempt < 3 {
    ///         try await Task.sleep(for: .milliseconds(100))  // The next batch repeats these entries.
    ///     }
    /// }
    /// ```
    ///
    /// - Throws: ``HoldfastError``, with `closed` or `poisoned`, or with ``HoldfastError/Code-swift.struct/staleToken``
    ///   if the region was removed after the batch had been read. A replicated controller can also throw an error of
    ///   its proposal, such as `outcomeUnknown`.
    /// - Complexity: One transaction and one sync, which concurrent calls share through group commit.
    @discardableResult
    public func acknowledge() async throws(HoldfastError) -> AcknowledgeReceipt { try await acknowledging(self) }

    /// The batch's queue number and entry counts, which the transaction that acknowledges it needs.
    package var sent: SentBatch {
        var sent = SentBatch(queue: queue, entries: UInt32(clamping: entries.count), goneBefore: gone)
        for entry in heldBack { sent.heldBack.extend(by: entry.position) }
        (sent.report, sent.isRoutine) = (report, isRoutine && heldBack.isEmpty)
        return sent
    }

    /// What the response has shown; nil unless a replay has sent the batch.
    package var report: DeliveryReport? {
        response?.withLock { response in
            DeliveryReport(
                confirmed: response.hasReceipt == false ? nil : entries.lastIdentity,
                resyncs: deliveries.resyncs,
                // Under command version 12, another address would restart the probation that older members rely on.
                address: response.hasReceipt == true ? deliveries.receipts?.address ?? 0 : nil,
                heldBackAt: heldBackAt
            )
        }
    }
}

/// The batches of one region's queue, from the first entry that is not acknowledged.
///
/// A batch ends between two appends, unless one append alone exceeds the limits of a batch.
///
/// Only one batch is in flight. If it is not acknowledged, the next batch starts with the same entries again, with a
/// higher ``ReplayBatch/attempt``. The sequence ends when the queue is empty.
///
/// A cancelled task can still flush the queue, but a retry loop must end. So the sequence then throws
/// ``HoldfastError/Code-swift.struct/cancelled`` instead of repeating a batch.
///
/// A region can have only one iterator at a time. As long as it exists, a second iterator, a drain or a direct
/// acknowledgement throws ``HoldfastError/Code-swift.struct/replayerActive``.
public struct ReplayBatches: AsyncSequence, Sendable {
    /// A batch of entries.
    public typealias Element = ReplayBatch

    private let region: RegionID
    private let claim: @Sendable () async throws(HoldfastError) -> QueueClaim
    private let read: @Sendable (_ claim: UInt64) async throws(HoldfastError) -> ReplayBatch

    /// `read`: Returns the entries at the head of the queue, which are none if it is empty.
    package init(
        region: RegionID,
        claim: @escaping @Sendable () async throws(HoldfastError) -> QueueClaim,
        read: @escaping @Sendable (_ claim: UInt64) async throws(HoldfastError) -> ReplayBatch
    ) {
        self.region = region
        self.claim = claim
        self.read = read
    }

    /// Creates the iterator, which claims the queue when it reads its first batch.
    public func makeAsyncIterator() -> Iterator { Iterator(batches: self) }

    /// Reads the batches one after the other.
    public struct Iterator: AsyncIteratorProtocol {
        let batches: ReplayBatches
        private var claim: QueueClaim?
        private var attempt = 0
        private var lastFirst: UInt64 = 0

        init(batches: ReplayBatches) { self.batches = batches }

        /// The entries at the head of the queue; nil when it is empty.
        public mutating func next() async throws(HoldfastError) -> ReplayBatch? {
            let claim = if let held = self.claim { held } else { try await batches.claim() }
            self.claim = claim
            var batch = try await batches.read(claim.number)
            guard !batch.entries.isEmpty else { return nil }
            let first = batch.first
            // Returning nil would tell the caller that the queue is empty.
            if first == lastFirst, Task.isCancelled {
                throw HoldfastError(
                    code: .cancelled,
                    message: "The task was cancelled. The entries that were not acknowledged stay queued.",
                    region: batches.region
                )
            }
            attempt = first == lastFirst ? attempt + 1 : 1
            lastFirst = first
            batch.attempt = attempt
            return batch
        }

        /// The entries at the head of the queue; nil when it is empty.
        public mutating func next(isolation actor: isolated (any Actor)?) async throws(HoldfastError) -> ReplayBatch? {
            try await next()
        }
    }
}

/// An exclusive claim to read and acknowledge a region's queue, which lasts until this object is released.
package final class QueueClaim: Sendable {
    package let number: UInt64
    private let store: ReplayStore
    private let region: RegionID

    init(_ number: UInt64, _ store: ReplayStore, _ region: RegionID) {
        self.number = number
        self.store = store
        self.region = region
    }

    deinit {
        store.claims.withLock { if $0[region] == number { $0[region] = nil } }
    }
}

extension ReplayStore {
    /// Claims a region's queue; throws `replayerActive` if another replay has it.
    package func claimQueue(_ region: RegionID) throws(HoldfastError) -> QueueClaim {
        let number = claims.withLock { claims -> UInt64? in
            guard claims[region] == nil else { return nil }
            let number = UInt64.random(in: 1...(.max))
            claims[region] = number
            return number
        }
        guard let number else { throw Self.replayerActive(region) }
        return QueueClaim(number, self, region)
    }

    /// Runs `body` in a transaction, while nothing else can claim the region's queue.
    package func transactWithClaim<Value: Sendable>(
        on region: RegionID,
        _ body: @escaping @Sendable (inout StoreTransaction) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        let claim = try claimQueue(region)
        defer { withExtendedLifetime(claim) {} }
        return try await transact(body)
    }

    /// Throws `replayerActive` if the region's queue is claimed, unless the claim is the one identified by `number`.
    package func checkClaim(_ region: RegionID, _ number: UInt64? = nil) throws(HoldfastError) {
        let active = claims.withLock { $0[region] }
        guard active == nil || active == number else { throw Self.replayerActive(region) }
    }

    private static func replayerActive(_ region: RegionID) -> HoldfastError {
        HoldfastError(
            code: .replayerActive,
            message: "Another replay is reading the queue of region '\(region)'. End it, or acknowledge its batches.",
            region: region
        )
    }

    /// Returns an asynchronous sequence that reads a region's queue in batches, starting at its head.
    ///
    /// `entriesMax`: The maximum number of entries in a batch, at least 1.
    /// `bytesMax`: The maximum number of raw bytes in a batch; a larger entry is a batch of its own.
    package func batches(
        for region: RegionID,
        entriesMax: Int,
        bytesMax: Int,
        now: @escaping @Sendable () -> Timestamp
    ) -> ReplayBatches {
        ReplayBatches(region: region) { () throws(HoldfastError) in
            try self.claimQueue(region)
        } read: { (claim) async throws(HoldfastError) in
            let head = try await self.readHead(region, entriesMax: max(1, entriesMax), bytesMax: bytesMax, now: now)
                .endingBetweenAppends
            return ReplayBatch(region: region, head: head, epoch: self.epoch) { (batch) async throws(HoldfastError) in
                try self.checkClaim(region, claim)
                let (region, through, sent) = (batch.region, batch.through, batch.sent)
                return try await self.transact(isShort: true) { (transaction) throws(HoldfastError) in
                    try transaction.acknowledge(region, through: through, of: sent, now: now())
                }
            }
        }
    }
}
