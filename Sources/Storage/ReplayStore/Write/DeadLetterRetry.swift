internal import HoldfastZstd
package import RegionFailover
package import ReplayFormat

/// As many of the selected dead letters as one transaction can retry or discard, in the order of their positions.
struct DeadLetterBatch {
    /// The maximum number of dead letters in one transaction.
    fileprivate static let countMax = 16_384
    /// A transaction takes no more dead letters once it has this many raw bytes.
    fileprivate static let bytesMax = 64 << 20

    fileprivate(set) var rows: [(position: UInt64, row: DeadRow, rawBytes: Int)] = []
    /// Whether the selection has no dead letters after these.
    fileprivate(set) var isLast = true
}

extension RowReader where Self: ~Copyable {
    /// The selected dead letters before the position `end`, as many as fit into one transaction.
    ///
    /// `keepsValues`: Whether the caller needs the writes' values. If not, they are empty.
    func selectDeadLetters(
        _ selection: DeadLetterSelection,
        below end: UInt64,
        of region: RegionID,
        queue: UInt32,
        keepsValues: Bool = true
    ) throws(HoldfastError) -> DeadLetterBatch {
        var chosen = DeadLetterBatch()
        var bytes = 0
        // Seek to each run of selected positions, because many other dead letters can lie between them.
        var runs = [0...UInt64.max]
        if case .positions(let positions) = selection {
            runs = positions.sorted().reduce(into: []) { $0.extend(by: $1) }
        }
        for run in runs where chosen.isLast {
            try scan(.dead(queue), from: run.lowerBound > 0 ? Key.number(run.lowerBound) : []) {
                (key, value) throws(HoldfastError) in
                var (position, row) = try format("A dead letter of region '\(region)'") { () throws(FormatError) in
                    try DeadRow.read(key, value, in: .dead(queue))
                }
                guard position < end, position <= run.upperBound else { return false }
                guard selection.matches(position, row.entry.write) else { return true }
                chosen.isLast = chosen.rows.count < DeadLetterBatch.countMax && bytes < DeadLetterBatch.bytesMax
                let rawBytes = row.entry.write.rawBytes
                if !keepsValues { row.entry.write.value = [] }
                if chosen.isLast { chosen.rows.append((position, row, rawBytes)) }
                bytes += rawBytes
                return chosen.isLast && position < run.upperBound
            }
        }
        return chosen
    }
}

/// Dead letters that will be queued again, encoded before their transaction begins.
struct DeadLetterRetry: Sendable {
    let queue: UInt32
    let positions: [UInt64]
    /// The provenance of each dead letter, unless it has been queued again before.
    private let ownPlaces: [Provenance]
    let frames: [PreparedFrame]
    let now: Timestamp
    let isLast: Bool
    let need: SpaceNeed

    init(
        _ chosen: DeadLetterBatch,
        _ queue: UInt32,
        _ codec: FrameCodec,
        level: Int,
        now: Timestamp
    ) {
        self.queue = queue
        self.now = now
        positions = chosen.rows.map(\.position)
        isLast = chosen.isLast
        let writes = chosen.rows.map(\.row.entry.write)
        ownPlaces = chosen.rows.map { position, row, _ in
            Provenance(ofNew: row.entry.write, at: position, of: queue, enqueuedAt: row.entry.enqueuedAt)
        }
        let bytes = writes.reduce(0) { $0 + $1.rawBytes }
        frames = PreparedFrame.frames(
            of: writes,
            rawBytes: bytes,
            enqueuedAt: now,
            marksAppends: false,
            codec: codec,
            level: level
        )
        let runs = 1 + zip(positions, positions.dropFirst()).count { $0 + 1 != $1 }
        // Count only half of the dead letters as freed, because they can share their pages with others.
        need = SpaceNeed(
            puts: frames.map(\.storedBytesMax) + [runs * SpaceNeed.requeueRunBytes],
            freedBytes: bytes / 2,
            copiedBytes: runs * SpaceNeed.leafBytes
        )
    }

    /// The provenance of each dead letter, which it keeps at its new position; `earlier` has the recorded ones.
    func provenances(recorded earlier: [Provenance?]) -> [Provenance?] { zip(earlier, ownPlaces).map { $0 ?? $1 } }

    /// The number of bytes that the requeued dead letters will occupy as stored blocks.
    var bytes: UInt64 { frames.reduce(0) { $0 + UInt64($1.storedBytes(withSkipBitmap: false)) } }
    /// The uncompressed size in bytes of the dead letters' keys, values and clocks.
    var rawBytes: UInt64 { frames.reduce(0) { $0 + UInt64($1.rawBytes) } }
}

extension ReplayStore {
    /// Encodes the selected dead letters before the position `end`, as many as fit into one transaction.
    private func prepareRetry(_ region: RegionID, _ selection: DeadLetterSelection, below end: UInt64, now: Timestamp)
        async throws(HoldfastError) -> DeadLetterRetry
    {
        let (queue, chosen) = try await read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            return (row.number, try view.selectDeadLetters(selection, below: end, of: region, queue: row.number))
        }
        return DeadLetterRetry(chosen, queue, codec, level: options.compressionLevel, now: now)
    }

    /// The space that one transaction needs to queue the selected dead letters again.
    package func spaceNeed(retrying selection: DeadLetterSelection, of region: RegionID, below end: UInt64)
        async throws(HoldfastError) -> SpaceNeed
    {
        try await prepareRetry(region, selection, below: end, now: Timestamp(milliseconds: 0)).need
    }

    /// Queues dead letters again, as many as fit into one transaction.
    ///
    /// Only dead letters before the position `end` are requeued. They get new positions at the end of their queue, and
    /// are not checked for duplicates.
    package func retryDead(
        _ region: RegionID,
        _ selection: DeadLetterSelection,
        below end: UInt64,
        checked: OrderCheck? = nil,
        now: Timestamp,
        if check: @escaping @Sendable (inout StoreTransaction) throws(HoldfastError) -> Void = { _ in }
    ) async throws(HoldfastError) -> StoreTransaction.Processed {
        var before: (queue: UInt32, positions: [UInt64])?
        while true {
            let retry = try await prepareRetry(region, selection, below: end, now: now)
            guard !retry.positions.isEmpty else { return StoreTransaction.Processed(count: 0, isLast: true) }
            let queue = retry.queue
            // The scan found these rows again, but the last transaction did not find them by key: the tree's keys are
            // out of order.
            if let before, before == (queue, retry.positions) { throw HoldfastError.keysOutOfOrder(in: .dead(queue)) }
            before = (queue, retry.positions)
            let processed = try await transact(needing: retry.need) { (transaction) throws(HoldfastError) in
                try check(&transaction)
                return try transaction.retryDead(region, retry, checked: checked)
            }
            // A nil result means that a concurrent call has removed some of these dead letters, so select again.
            if let processed { return processed }
        }
    }
}

extension StoreTransaction.Processed {
    /// Repeats `step` until it reports the last batch, and returns the number of dead letters that were handled.
    ///
    /// If `step` throws, the error's `count` is the number of dead letters in the batches that had succeeded.
    package static func processAllBatches(
        _ step: () async throws(HoldfastError) -> Self
    ) async throws(HoldfastError) -> UInt64 {
        var processed: UInt64 = 0
        while true {
            do throws(HoldfastError) {
                let part = try await step()
                processed += part.count
                if part.isLast { return processed }
            } catch {
                var error = error
                if processed > 0 { error.message += " \(processed) dead letters were processed before this error." }
                error.count = processed
                throw error
            }
        }
    }
}
