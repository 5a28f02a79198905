import HoldfastCore
import HoldfastPlatform
import HoldfastStoreTools
import HoldfastTextFormats

/// Moves the entries of one queue to another, so that a crash at any moment neither loses nor duplicates a write.
///
/// Each batch is appended to the target before it is removed from the source. The target deduplicates by identity, so
/// repeating a batch is idempotent, and it refuses a duplicate that it cannot compare with its original.
final class QueueMove {
    let plan: MovePlan
    /// The entries that were removed from the source, because they were moved or were replaced by newer writes.
    private(set) var (moved, dropped) = (RemovalResult(), RemovalResult())
    /// The number of moved writes that the target already had.
    private(set) var duplicates: UInt64 = 0

    private let from: StoreAccess
    private let to: StoreAccess
    private let cause: LeadCause
    /// Compares the moved writes with those that the target gets meanwhile; nil with `--force`.
    private var watch: OrderWatch?
    /// The number of entries that the target has dropped to make room, which ends the move.
    private var evicted: UInt64 = 0
    /// The entries that remain to be moved.
    private var rest: EntrySelection
    /// How many entries had been dropped or parked in the source when the current batch was read.
    private var removedByOthers: UInt64 = 0
    private var isBatchOutdated = false
    private var lastProgress = System.elapsedMilliseconds

    private static let (batchEntriesMax, batchBytesMax) = (16_384, 4 << 20)

    init(_ plan: MovePlan, from: StoreAccess, to: StoreAccess, reason: String) {
        (self.plan, self.from, self.to) = (plan, from, to)
        cause = LeadCause(by: "", reason: reason)
        watch = plan.policy == .force ? nil : OrderWatch(plan.target.region, plan.target.row)
        rest = EntrySelection(to: plan.through)
    }

    /// Whether two paths lead to the same files, which a process can open only once.
    static func isOneStore(_ path: String, _ other: String?) throws -> Bool {
        guard let other, other != path else { return true }
        guard !RemoteNode.isURL(path), !RemoteNode.isURL(other) else { return false }
        return FileSystem.realPath(StoreLocation(path).store) == FileSystem.realPath(StoreLocation(other).store)
    }

    var orderWarning: String? {
        guard watch?.hasMetOthers == true, !to.checksOrder.withLock({ $0 }) else { return nil }
        return "Writes were appended to the queue of '\(plan.target.region)' during the move. If any is newer than a "
            + "moved write of the same key, the older value will overwrite it, unless the receiver compares times or "
            + "clocks."
    }

    /// The output fields that say which removed entries the source's region can have nevertheless.
    var warningFields: [Field] {
        var removed = moved
        removed.add(dropped)
        return removed.warningFields(plan.source.region)
    }

    func run() async throws {
        do {
            guard plan.tally.entries > 0 else { return try await carryResyncMark() }
            // From now on, the source tells whoever removes one of these entries that it may arrive nevertheless.
            _ = try await from.remove(RemovalStep(intent(.move), [], isSelective: !plan.staying.isEmpty))
            try await plan.dropped.remove(intent(.drop), from: from, ifEpoch: nil, &dropped)
            while case let batch = try await readBatch(), !batch.isEmpty { try await move(batch: batch) }
            // A limit can have dropped entries from the source meanwhile.
            try await carryResyncMark()
        } catch {
            throw failure(for: error)
        }
    }

    /// Moves a batch, or a part of it if it becomes outdated while the target is full.
    private func move(batch: [QueueEntry]) async throws(HoldfastError) {
        lastProgress = System.elapsedMilliseconds
        do throws(HoldfastError) {
            try await batch.forEachFittingPart(waitForRoom: waitForRoom, move)
        } catch {
            guard isBatchOutdated else { throw error }
        }
        guard evicted > 0 else { return }
        let message = "The target has dropped \(evicted) of its oldest entries; 'holdfast lost' lists them."
        throw HoldfastError(code: .full, message: message, region: plan.target.region)
    }

    /// Marks the target if the source's queue has lost writes, because the moved ones are then incomplete.
    ///
    /// Repeating the mark extends it to the entries that have arrived since.
    private func carryResyncMark() async throws(HoldfastError) {
        guard try await from.hasLostWrites(plan.source.region) else { return }
        do throws(HoldfastError) {
            try await to.execute(.markResync(plan.target.region))
        } catch {
            var error = error
            error.message = "'\(plan.source.region)' needs a resync, and the target cannot be marked. " + error.message
            throw error
        }
    }

    private func intent(_ action: Removal.Action) -> Removal.Intent {
        Removal.Intent(
            action,
            plan.source.region,
            queue: plan.source.row.number,
            positions: plan.source.head...plan.through,
            target: plan.targetName,
            cause: cause
        )
    }

    private func countRemovedByOthers() async throws(HoldfastError) -> UInt64 {
        let queue = try await from.statistics(of: plan.source.region)
        return queue.dropped &+ queue.dead &+ queue.retried
    }

    private func readBatch() async throws -> [QueueEntry] {
        // A replica's files can still have entries that were dropped a moment ago.
        _ = try await from.respond(to: ControlMessage("look"))
        (removedByOthers, isBatchOutdated) = (try await countRemovedByOthers(), false)
        var (scan, entries, bytes, ranges) = (plan.scan, [QueueEntry](), 0, [ClosedRange<UInt64>]())
        try scan.forEach(in: plan.source, rest, reports: false) { entry in
            guard !plan.staying.contains(entry.position) else { return true }
            entries.append(entry)
            // If entries stay, the removal lists the positions of the others.
            if !plan.staying.isEmpty { ranges.extend(by: entry.position) }
            bytes += entry.write.rawBytes
            return entries.count < Self.batchEntriesMax && bytes < Self.batchBytesMax
                && ranges.count < RemovalStep.rangesMax && entry.position != plan.identities.receivedThrough
        }
        try scan.checkDamage(others: "unchanged")
        // Each call ends an append in the target, so leave an incomplete one to the next call.
        guard entries.last?.position != plan.identities.receivedThrough,
            let last = entries.lastIndex(where: { !$0.continues })
        else { return entries }
        return Array(entries[...last])
    }

    /// Gives the target's service up to `--wait` to deliver some of its full queue.
    private func waitForRoom() async -> Bool {
        guard !to.isOwn, System.elapsedMilliseconds - lastProgress < WaitOption.milliseconds,
            (try? await Task.sleep(for: .milliseconds(20))) != nil, let removed = try? await countRemovedByOthers()
        else { return false }
        isBatchOutdated = removed != removedByOthers
        return !isBatchOutdated
    }

    private func move(_ entries: ArraySlice<QueueEntry>) async throws(HoldfastError) {
        guard evicted == 0, let first = entries.first, let last = entries.last else { return }
        var (writes, requeue) = ([OutstandingWrite](), Requeue(receipt: plan.identities.receipt(through: last)))
        for entry in entries {
            var write = plan.identities.write(of: entry)
            write.endsAppend = !entry.continues
            guard !plan.hasLeftTarget(write.identity) else { continue }
            writes.append(write)
            requeue.sources.extend(by: plan.order.provenance(of: entry))
        }
        let added = writes.isEmpty ? 0 : try await store(writes, requeue)
        guard evicted == 0 else { return }
        if added < entries.count {
            // Both moves store their receipts before this check, so at least one of them notices the other.
            try plan.checkNoOppositeMove(try await from.read { $0.retainedChanges() })
        }
        if moved.count == 0 { try await carryResyncMark() }
        let isSelective = !plan.staying.isEmpty
        let positions =
            isSelective ? entries.reduce(into: []) { $0.extend(by: $1.position) } : [first.position...last.position]
        moved.add(try await from.remove(RemovalStep(intent(.move), positions, isSelective: isSelective)))
        duplicates += UInt64(entries.count - added)
        (rest.from, lastProgress) = (last.position + 1, System.elapsedMilliseconds)
        StoreProgress.report(.remove, moved.count + dropped.count, of: plan.tally.entries)
    }

    /// Appends to the target, and returns the number of writes that were new to it.
    private func store(_ writes: [OutstandingWrite], _ requeue: Requeue) async throws(HoldfastError) -> Int {
        do throws(HoldfastError) {
            var requeue = requeue
            let keys = writes.lazy.map { OrderWatch.hash($0.key) }
            if let check = try await watch?.check(keys, in: to) { requeue.checks = [check] }
            let response = try await to.append(.writes(writes), ["regions": [plan.target.region]], as: requeue)
            guard case .appended(let receipts) = try FailoverOutcome(response), let receipt = receipts.first else {
                throw FailoverOutcome.wrong
            }
            watch?.record(receipt.positions)
            evicted += receipt.dropped
            return receipt.positions.count
        } catch {
            throw error.at(StoreLocation(to.path).store)
        }
    }

    private func failure(for error: any Error) -> Failure {
        var failure = HoldfastTool.failure(for: error)
        let replaced = dropped.count > 0 ? ", \(dropped.count) dropped as replaced" : ""
        let advice =
            switch (error as? HoldfastError)?.code {
            case .identityConflict?: " The target has other writes with the same identities, so add --as-new."
            case .orderUnknown?: ""
            default: " It is safe to run the same command again."
            }
        failure.append(
            "\(counted(moved.count, "entry was", "entries were")) moved\(replaced), and the others are still in the "
                + "source.\(advice)",
            [("moved", moved.count.json)] + warningFields.members
        )
        if moved.count > 0, let orderWarning { failure.append(orderWarning) }
        return failure
    }
}

extension StoreAccess {
    func hasLostWrites(_ region: RegionID) async throws(HoldfastError) -> Bool {
        try await read { (view) throws(HoldfastError) in try view.hasLostWrites(region) }
    }
}
