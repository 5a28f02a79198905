import ArgumentParser
import HoldfastCore
import HoldfastTextFormats

/// Finds one queued entry, or throws an error that says what happened to it.
struct EntrySearch {
    let reader: StoreReader
    let store: String
    let region: RegionID

    func entry(at position: UInt64) throws -> QueueEntry {
        let queue = try QueueScan(reader, store).queue(of: region)
        if position >= queue.end, let failure = queue.blockBeyondTailError(store) { throw failure }
        if position >= queue.head, position < queue.end, let entry = try read(position, queue) { return entry }
        let subject = "Position \(position) of region '\(region)'"
        let held = queue.head == queue.end ? "nothing" : "positions \(queue.head) to \(queue.end - 1)"
        guard position < queue.end else {
            throw failure(.neverQueued, "\(subject) has not been used yet; the queue has \(held).", position)
        }
        let (fate, lost) = try reader.withSnapshot(at: region) { (view, row) throws(HoldfastError) in
            try view.fate(at: position, of: region, row)
        }
        let time = lost.map { " That was recorded at \($0.at.text)." } ?? ""
        throw failure(fate, "\(subject) \(fate.text).\(time)", position)
    }

    private func read(_ position: UInt64, _ queue: QueueReader) throws -> QueueEntry? {
        var entry: QueueEntry?
        var damage: String?
        try queue.scanForward(position...position) { block in
            switch block {
            case .entries(let entries): entry = entries.first { $0.position == position } ?? entry
            case .damaged(let first, let reason): damage = "the block at position \(first): \(reason)"
            case .gap: break
            }
            return entry == nil
        }
        guard entry == nil else { return entry }
        let gaps = try queue.gaps(at: position...position)
        guard !gaps.areRecorded(position...position) else { return nil }
        if let damage {
            throw Failure.damaged(store, "Position \(position) of region '\(region)' cannot be read: \(damage).")
        }
        guard !gaps.missing(in: position...position).isEmpty else { return nil }
        throw Failure.missingEntries(
            region: region,
            ranges: [position...position],
            store: store,
            suffix: " No reason is recorded."
        )
    }

    func entry(origin: RegionID, incarnation: UInt64?, sequence: UInt64) throws -> QueueEntry {
        let known = try reader.withSnapshot(at: region) { (view, row) throws(HoldfastError) in
            try view.incarnations(of: origin, with: sequence, row)
        }
        guard incarnation != nil || known.count < 2 else {
            throw ValidationError(
                "The incarnations \(known.text) of '\(origin)' have sequence \(sequence). Give --incarnation."
            )
        }
        let life = incarnation ?? known.first
        let identity = WriteIdentity(origin: origin, incarnation: life ?? 0, sequence: sequence)
        let isWanted = { (write: OutstandingWrite) in
            write.sequence == sequence && write.origin == origin && write.incarnation == life ?? write.incarnation
        }
        let subject =
            "Write \(sequence) of '\(origin)'\(life.map { ", incarnation \($0)," } ?? "") for region '\(region)'"
        func state() throws(HoldfastError) -> (fate: WriteFate, retried: UInt64) {
            try reader.withSnapshot(at: region) { (view, row) throws(HoldfastError) in
                (try view.fate(of: identity, row), row.counters.retried)
            }
        }
        while true {
            let before = try state()
            // Fail before the scan if the queue has never accepted the write. Otherwise a write that is appended during
            // the scan would be found neither in the queue nor as a dead letter, and be reported as gone.
            guard before.fate != .neverQueued else {
                throw failure(.neverQueued, "\(subject) \(before.fate.text).", nil)
            }
            var scan = try QueueScan(reader, store)
            var found: QueueEntry?
            try scan.forEach(in: try scan.queue(of: region), EntrySelection()) { entry in
                if isWanted(entry.write) { found = entry }
                return found == nil
            }
            if let found { return found }
            try scan.checkDamage(others: "not that write")
            try reader.eachDeadLetter(region) { letter in
                guard isWanted(letter.write) else { return true }
                throw failure(.deadLetter, "\(subject) \(WriteFate.deadLetter.text).", letter.position)
            }
            let after = try state()
            // A concurrent retry may have moved the write from the dead letters to a part of the queue that was not
            // scanned. In that case, search again.
            if after.retried == before.retried { throw failure(after.fate, "\(subject) \(after.fate.text).", nil) }
        }
    }

    private func failure(_ fate: WriteFate, _ message: String, _ position: UInt64?) -> Failure {
        let place = "\(shellQuoted(store)) --region \(region)"
        let next =
            switch fate {
            case .deadLetter: "holdfast dlq show \(place) --position \(position ?? 0)"
            case .dropped, .expired, .discarded, .damaged, .missing, .uncertain: "holdfast lost \(place)"
            case .deleted, .moved: "holdfast history \(place)"
            case .delivered, .retried, .drained, .neverQueued, .forgotten: "holdfast queues \(shellQuoted(store))"
            }
        let members: JSONFields = ["region": region, "position": position, "fate": fate.rawValue]
        return Failure(.notFound, message, next: next, members.all)
    }
}

extension WriteFate {
    /// What happened to the write, as words that follow its name in an error message, such as "was never queued".
    fileprivate var text: String {
        switch self {
        case .delivered: "was delivered: the region has acknowledged it"
        case .deadLetter: "is a dead letter, and waits to be retried or discarded"
        case .retried:
            "was a dead letter, and was queued again at a new position. Look it up by --origin and --sequence"
        case .dropped: "was dropped to make room in a full queue"
        case .expired: "was dropped, because it was older than the queue's limit"
        case .discarded: "was a dead letter, and was discarded with 'holdfast dlq drop'"
        case .deleted: "was deleted with 'holdfast drop'. The region has it only if it had been sent before that"
        case .damaged: "was lost in a damaged block"
        case .missing: "was lost, because its block was missing"
        case .drained: "was taken out of the queue by a drain"
        case .moved: "was moved to another queue with 'holdfast move'"
        case .neverQueued: "was never queued"
        case .forgotten: "is not queued, and is older than the identities that the queue remembers"
        case .uncertain:
            "has left the queue, but the store cannot tell whether the region received it, because it has no exact "
                + "record of the entries that left in other ways"
        }
    }
}
