private import HoldfastBytes
package import HoldfastZstd
package import RegionFailover
package import ReplayFormat

/// The position, key and age of an entry or a dead letter, without its value.
package struct HeldWrite: Sendable {
    package let position: UInt64
    package let identity: WriteIdentity
    package let key: [UInt8]
    package let age: WriteAge
}

/// Determines the ages of the entries and dead letters that one queue had at the time of a read.
package struct QueueAges: Sendable {
    private let queue: UInt32
    private let runs: [RequeueRun]
    private let hasOrderedTimes: Bool

    /// `positions`: Those that the caller will ask for.
    package init(_ view: borrowing StoreView, queue: UInt32, positions: ClosedRange<UInt64> = 1...UInt64.max)
        throws(HoldfastError)
    {
        self.queue = queue
        runs = try view.requeueRuns(of: queue, covering: positions, view.retainedChanges())
        hasOrderedTimes = view.superblock.clock?.isSetBack != true
    }

    package func age(of entry: QueueEntry) -> WriteAge {
        WriteAge(entry, in: queue, from: runs.provenance(at: entry.position), hasOrderedTimes: hasOrderedTimes)
    }
}

extension DeadLetter {
    /// The entry that became this dead letter.
    package var entry: QueueEntry { QueueEntry(position: position, enqueuedAt: enqueuedAt, write: write) }
}

extension QueueEntry {
    /// A hash that tells this entry from one that got the same position after a rollback, or in a copy of the store.
    package var fingerprint: UInt64 {
        var chain = Chain(.zero)
        chain.add(write, enqueuedAt: enqueuedAt)
        return chain.digest.low
    }
}

extension StoreView {
    /// The queued entry or the dead letter at a position; nil if there is none, or if it is damaged.
    package func heldEntry(at position: UInt64, of row: RegionRow, _ codec: FrameCodec) throws(HoldfastError)
        -> QueueEntry?
    {
        var found: QueueEntry?
        try forEachBlock(of: row, overlapping: [position...position]) { (block) throws(HoldfastError) in
            found = found ?? (try? block.verified().entries(codec))?.first { $0.position == position }
        }
        guard found == nil, let fields = try self.row(Key.number(position), in: .dead(row.number)),
            let letter = try? DeadRow(decoding: fields.span).entry
        else { return found }
        return QueueEntry(position: position, enqueuedAt: letter.enqueuedAt, write: letter.write)
    }
}

extension StoreReading {
    /// Finds the selected dead letters that a retry would put behind a newer write of their key, or might.
    ///
    /// This function reads the whole queue, in short transactions.
    package func supersededDeadLetters(
        of region: RegionID,
        _ selection: DeadLetterSelection
    ) async throws(HoldfastError) -> OrderFindings {
        var (newer, findings) = (NewerWrites(), OrderFindings())
        var earlierLetters = NewerWrites()
        // To save memory, only keys with several writes are tracked. A collision merely tracks another key.
        var keyHashes: Set<Int> = []
        try await forEachDeadLetter(of: region, selection) { letter in
            if !keyHashes.insert(letter.key.hashValue).inserted { earlierLetters.track(letter.key) }
        }
        guard !keyHashes.isEmpty else { return findings }
        try await forEachQueuedWrite(for: region) { write in
            guard keyHashes.contains(write.key.hashValue) else { return }
            newer.track(write.key)
            newer.record(write.key, age: write.age)
        }
        let restoredAt = try await read { $0.retainedChanges().lastRestore }
        // This follows the scan, so that it covers the writes that have left the queue meanwhile.
        let overtaken = try await read { (view) throws(HoldfastError) in try view.overtakenDeadLetters(of: region) }
        try await forEachDeadLetter(of: region, selection) { letter in
            // Writes without a key do not overwrite each other.
            guard !letter.key.isEmpty else { return }
            let queued = newer.order(letter.key, to: letter.age)
            if queued != .older { findings.queuedKey = findings.queuedKey ?? letter.key }
            // A write that was retried and rejected again comes after the newer dead letters of its key.
            let order = max(queued, earlierLetters.order(letter.key, to: letter.age))
            // A restored store lacks the writes that were accepted after its backup.
            let isUnseen = overtaken(letter.position) || restoredAt.map(letter.age.mayPredate) == true
            if isUnseen, order == .older { findings.hasUnseenWrites = true }
            findings.add(max(order, isUnseen ? .unknown : .older), for: letter.key, at: letter.position)
            earlierLetters.record(letter.key, age: letter.age)
        }
        return findings
    }

    private func forEachDeadLetter(
        of region: RegionID,
        _ selection: DeadLetterSelection,
        _ body: (HeldWrite) -> Void
    ) async throws(HoldfastError) {
        try await scanInSteps(of: region, body) { (view, _, start, step) throws(HoldfastError) in
            try view.deadLetters(of: region, from: start) { (letter) throws(HoldfastError) in
                guard step.bytes < view.readBytes else { return step.stop(at: letter.position) }
                step.bytes += letter.write.rawBytes
                if selection.matches(letter.position, letter.write) { step.add(letter.entry) }
                return true
            }
        }
    }

    /// Calls `body` with each queued write, except for those in damaged blocks.
    package func forEachQueuedWrite(for region: RegionID, _ body: (HeldWrite) -> Void) async throws(HoldfastError) {
        let codec = codec
        try await scanInSteps(of: region, body) { (view, row, start, step) throws(HoldfastError) in
            let first = try view.blockStart(of: row.number, at: start)
            let head = max(row.headPosition, start)
            try view.forEachBlock(of: row.number, from: first) { (block) throws(HoldfastError) in
                guard step.bytes < view.readBytes else { return step.stop(at: try block.position()) }
                step.bytes += Int(block.storedBytes)
                view.noteStreamed(block)
                for entry in (try? block.verified().entries(codec)) ?? [] where entry.position >= head {
                    step.add(entry)
                }
                return true
            }
        }
    }

    /// Calls `read` in a series of short transactions, each resuming where the last one stopped, and passes the writes
    /// that it collects to `body`.
    private func scanInSteps(
        of region: RegionID,
        _ body: (HeldWrite) -> Void,
        _ read: @escaping @Sendable (borrowing StoreView, RegionRow, UInt64, inout Step) throws(HoldfastError) -> Void
    ) async throws(HoldfastError) {
        var next: UInt64? = 0
        while let start = next {
            let (step, ages) = try await self.read { (view) throws(HoldfastError) -> (Step, QueueAges) in
                guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
                var step = Step()
                try read(view, row, start, &step)
                let positions = step.entries.lazy.map(\.position)
                let range = (positions.min() ?? 1)...(positions.max() ?? 1)
                return (step, try QueueAges(view, queue: row.number, positions: range))
            }
            for entry in step.entries {
                body(
                    HeldWrite(
                        position: entry.position,
                        identity: entry.write.identity,
                        key: entry.write.key,
                        age: ages.age(of: entry)
                    )
                )
            }
            next = step.next
        }
    }
}

extension StoreView {
    /// Returns whether the dead letter at a position may have been overtaken by a write of its key.
    fileprivate func overtakenDeadLetters(of region: RegionID) throws(HoldfastError) -> @Sendable (UInt64) -> Bool {
        guard let row = try regionRow(region) else { throw .unknownRegion(region) }
        var (late, run): (Set<UInt64>, ClosedRange<UInt64>?) = ([], nil)
        try deadLetters(of: region) { (letter) throws(HoldfastError) in
            if letter.isLateWrite { late.insert(letter.position) }
            guard letter.position < row.headPosition else { return true }
            let start = run.flatMap { $0.upperBound + 1 == letter.position ? $0.lowerBound : nil } ?? letter.position
            run = start...letter.position
            return true
        }
        // Without a record, any entry that has left the queue may have overtaken them, unless it is a dead letter too.
        let lastLeft =
            (run.flatMap { $0.upperBound + 1 == row.headPosition ? $0.lowerBound : nil } ?? row.headPosition) - 1
        let last = try deliveries(to: region).overtakenThrough ?? lastLeft
        return { [late] in $0 < last || late.contains($0) }
    }
}

/// The entries that one read transaction of a longer scan has collected, and the number of bytes that it has read.
private struct Step: Sendable {
    /// The entries, without their values.
    private(set) var entries: [QueueEntry] = []
    var bytes = 0
    /// The queue position at which the next transaction resumes the scan; nil if the scan is complete.
    private(set) var next: UInt64?

    mutating func add(_ entry: QueueEntry) {
        var write = entry.write
        write.value = []
        entries.append(QueueEntry(position: entry.position, enqueuedAt: entry.enqueuedAt, write: write))
    }

    /// Records that the next transaction must resume at `position`, and returns false to end the current scan.
    mutating func stop(at position: UInt64) -> Bool {
        next = position
        return false
    }
}
