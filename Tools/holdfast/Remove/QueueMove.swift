import Holdfast
import Platform
import StoreTools
import TextFormats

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
    /// The position that the target gives to the next write, unless another writer appends to it.
    private var nextPosition: UInt64
    private var hasOtherWriter = false
    /// The number of entries that the target has dropped to make room, which ends the move.
    private var evicted: UInt64 = 0
    /// Whether the target stores receipts, which a service of an earlier release does not.
    private var storesReceipts = true
    private var lastProgress = System.elapsedMilliseconds

    private static let (batchEntriesMax, batchBytesMax) = (16_384, 4 << 20)

    init(_ plan: MovePlan, from: StoreAccess, to: StoreAccess, reason: String) {
        (self.plan, self.from, self.to) = (plan, from, to)
        (cause, nextPosition) = (LeadCause(by: "", reason: reason), plan.target.end)
    }

    /// Whether two paths lead to the same files, which a process can open only once.
    static func isOneStore(_ path: String, _ other: String?) throws -> Bool {
        guard let other, other != path else { return true }
        guard !RemoteNode.isURL(path), !RemoteNode.isURL(other) else { return false }
        return FileSystem.realPath(StoreLocation(path).store) == FileSystem.realPath(StoreLocation(other).store)
    }

    var orderWarning: String? { plan.orderWarning(hasOtherWriter: hasOtherWriter) }

    /// The output fields that say which removed entries the source's region can have nevertheless.
    var warningFields: [Field] {
        var removed = moved
        removed.add(dropped)
        return removed.warningFields(plan.source.region)
    }

    func run(dropsReplaced: Bool) async throws {
        do {
            if dropsReplaced, let first = plan.replaced.first, let last = plan.replaced.last {
                try await plan.replaced.remove(intent(.drop, first...last), from: from, ifEpoch: nil, &dropped)
            }
            var rest = EntrySelection(to: plan.through)
            while case let batch = try await readBatch(rest), let last = batch.last {
                lastProgress = System.elapsedMilliseconds
                try await batch.forEachFittingPart(waitForRoom: waitForRoom, move)
                guard evicted == 0 else {
                    let message = "The target has dropped \(evicted) of its oldest entries; 'holdfast lost' lists them."
                    throw HoldfastError(code: .full, message: message, region: plan.target.region)
                }
                rest.from = last.position + 1
            }
        } catch {
            throw failure(for: error)
        }
    }

    private func intent(_ action: Removal.Action, _ positions: ClosedRange<UInt64>) -> Removal.Intent {
        let (source, target) = (plan.source, action == .move ? plan.targetName : "")
        return Removal.Intent(
            action,
            source.region,
            queue: source.row.number,
            positions: positions,
            target: target,
            cause: cause
        )
    }

    private func readBatch(_ selection: EntrySelection) async throws -> [QueueEntry] {
        // A replica's files can still have entries that were dropped a moment ago.
        _ = try await from.answer(ControlMessage("look"))
        var (scan, entries, bytes) = (plan.scan, [QueueEntry](), 0)
        try scan.forEach(in: plan.source, selection, reports: false) { entry in
            entries.append(entry)
            bytes += entry.write.rawBytes
            return entries.count < Self.batchEntriesMax && bytes < Self.batchBytesMax
        }
        try scan.checkDamage(others: "unchanged")
        return entries
    }

    /// Gives the target's service up to `--wait` to deliver some of its full queue.
    private func waitForRoom() async -> Bool {
        guard !to.isOwn, System.elapsedMilliseconds - lastProgress < WaitOption.milliseconds else { return false }
        return (try? await Task.sleep(for: .milliseconds(20))) != nil
    }

    private func move(_ entries: ArraySlice<QueueEntry>) async throws(HoldfastError) {
        guard evicted == 0, let first = entries.first?.position, let last = entries.last?.position else { return }
        let writes = entries.map(plan.write).filter { !plan.hasLeftTarget($0.identity) }
        let added = writes.isEmpty ? 0 : try await append(writes, through: last)
        guard evicted == 0 else { return }
        if added < entries.count {
            // Both moves store their receipts before this check, so at least one of them notices the other.
            try plan.checkNoOppositeMove(try await from.read { $0.retainedChanges() })
        }
        moved.add(try await from.remove(RemovalStep(intent(.move, plan.source.head...plan.through), [first...last])))
        duplicates += UInt64(entries.count - added)
        lastProgress = System.elapsedMilliseconds
        StoreProgress.note(.remove, moved.count + dropped.count, of: plan.tally.entries)
    }

    /// Appends to the target, and returns the number of writes that were new to it.
    private func append(_ writes: [OutstandingWrite], through last: UInt64) async throws(HoldfastError) -> Int {
        let moved: JSONFields = ["queue": plan.target.row.number, "source": plan.sourceName, "through": last]
        let members: JSONFields = ["regions": [plan.target.region], "moved": storesReceipts ? moved : nil]
        do throws(HoldfastError) {
            let response = try await to.answer(ControlMessage("append", members, .writes(writes)))
            guard case .appended(let receipts) = try FailoverOutcome(response), let receipt = receipts.first else {
                throw FailoverOutcome.wrong
            }
            hasOtherWriter = hasOtherWriter || receipt.positions.lowerBound != nextPosition
            nextPosition = receipt.positions.upperBound
            evicted += receipt.dropped
            return receipt.positions.count
        } catch {
            guard error.code == .unknownCommand, storesReceipts else { throw error.at(StoreLocation(to.path).store) }
            storesReceipts = false
            return try await append(writes, through: last)
        }
    }

    private func failure(for error: any Error) -> Failure {
        var failure = HoldfastTool.failure(for: error)
        let replaced = dropped.count > 0 ? ", \(dropped.count) dropped as replaced" : ""
        let advice =
            (error as? HoldfastError)?.code == .identityConflict
            ? "The target has other writes with the same identities, so add --as-new."
            : "It is safe to run the same command again."
        failure.append(
            "\(counted(moved.count, "entry was", "entries were")) moved\(replaced), and the others are still in the "
                + "source. \(advice)",
            [("moved", moved.count.json)] + warningFields.members
        )
        if moved.count > 0, let orderWarning { failure.append(orderWarning) }
        return failure
    }
}
