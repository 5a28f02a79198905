package import RegionFailover
internal import ReplayFormat

/// The disk space that a command needs to rewrite entries, and the space that it frees.
///
/// The size of such a command says nothing about its cost: a few bytes can turn a well-compressed queue into
/// uncompressed dead letters. The need is therefore computed from a snapshot before the command runs.
package struct SpaceNeed: Sendable {
    /// The size of each value that the command writes, in bytes.
    var puts: [Int] = []
    var freedBytes = 0
    /// The size of the B-tree leaves that the commit copies, whose originals become free afterwards.
    var copiedBytes = 0

    package var writtenBytes: Int { puts.reduce(0, +) }
    /// Whether the store is larger after the command.
    package var grows: Bool { writtenBytes > freedBytes }

    static let leafBytes = 4096
    /// The size of a row of `lost` or `dead` apart from its names, its reason and its write's contents.
    static let rowOverhead = 96
    /// The typical size of a run in the record of requeued entries.
    static let requeueRunBytes = 8
}

extension ReplayStore {
    /// The space that a removal step needs; none if its transaction will refuse it.
    package func spaceNeed(of step: RemovalStep) async throws(HoldfastError) -> SpaceNeed {
        guard step.isValid, !step.advancesHead else { return SpaceNeed() }
        let codec = codec
        let level = options.compressionLevel
        let intent = step.intent
        return try await read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(intent.region), let plan = try? view.plan(step, row, codec, level: level)
            else { return SpaceNeed() }
            var need = SpaceNeed(copiedBytes: min(plan.gaps.count, plan.blocks.count) * SpaceNeed.leafBytes)
            need.puts = plan.gaps.map { _ in SpaceNeed.rowOverhead + intent.region.rawValue.utf8.count }
            for block in plan.blocks {
                need.puts += block.pieces.map { $0.header.blockSize + 8 }
                need.freedBytes += Int(block.storedBytes)
            }
            guard intent.action == .park else { return need }
            let overhead = SpaceNeed.rowOverhead + DeadLetter.reason(parkedBy: intent.cause).utf8.count
            need.puts += plan.entries.map { overhead + $0.write.origin.rawValue.utf8.count + $0.write.rawBytes }
            return need
        }
    }

    /// An upper bound on the bytes that the queued entries at `positions` take as dead letters with this `reason`.
    package func bytes(parking positions: [ClosedRange<UInt64>], of region: RegionID, reason: String)
        async throws(HoldfastError) -> Int
    {
        let (overhead, codec) = (SpaceNeed.rowOverhead + min(reason.utf8.count, DeadRow.reasonMax), codec)
        return try await read { (view) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { return 0 }
            var (bytes, ranges) = (0, positions[...])
            try view.forEachBlock(of: row, overlapping: positions) { (block) throws(HoldfastError) in
                for entry in (try? block.verified().entries(codec)) ?? [] {
                    while let range = ranges.first, range.upperBound < entry.position { ranges.removeFirst() }
                    if ranges.first?.contains(entry.position) == true { bytes += overhead + entry.write.rawBytes }
                }
            }
            return bytes
        }
    }

    /// Like ``transact(adding:isShort:_:)``, but a small transaction also runs on a full disk, as long as more than half of
    /// the reserve for acknowledgements is left.
    ///
    /// This is for the dead letters of a replay, whose queue could not drain without them.
    package func transact<Value: Sendable>(
        parking puts: [Int],
        _ body: @escaping @Sendable (inout StoreTransaction) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        do throws(HoldfastError) {
            return try await transact(adding: puts, body)
        } catch let refusal {
            guard refusal.code == .full, puts.reduce(0, +) <= SpaceAllocator.reserveBytes(options) / 8 else {
                throw refusal
            }
            return try await transact { (transaction) throws(HoldfastError) in
                guard transaction.core.space.hasSpareReserve else { throw refusal }
                return try body(&transaction)
            }
        }
    }

    /// Like ``transact(adding:isShort:_:)``, but a small transaction that frees space also runs on a full disk.
    ///
    /// It then uses the reserve for acknowledgements. The refused first attempt has forced a checkpoint, so the pages
    /// that earlier transactions freed are reused, and a long series of them does not use up the reserve.
    package func transact<Value: Sendable>(
        needing need: SpaceNeed,
        _ body: @escaping @Sendable (inout StoreTransaction) throws(HoldfastError) -> Value
    ) async throws(HoldfastError) -> Value {
        do throws(HoldfastError) {
            return try await transact(adding: need.puts, body)
        } catch {
            let fitsReserve = need.writtenBytes + need.copiedBytes <= SpaceAllocator.reserveBytes(options) / 8
            guard error.code == .full, !need.grows, fitsReserve else { throw error }
            return try await transact(body)
        }
    }
}
