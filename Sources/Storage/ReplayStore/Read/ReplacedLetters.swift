package import RegionFailover
internal import ReplayFormat

extension StoreReading {
    /// The positions of the selected dead letters whose key has a newer write in the queue.
    ///
    /// If such a dead letter is retried, the region receives it after the newer write. This function reads the whole
    /// queue, in short transactions.
    package func replacedLetters(
        of region: RegionID,
        _ selection: DeadLetterSelection
    ) async throws(HoldfastError) -> Set<UInt64> {
        var newer = NewerWrites()
        try await eachLetter(of: region, selection) { newer.look(for: $0.key) }
        guard newer.hasKeys else { return [] }
        try await eachQueued(for: region) { newer.note($0.key, $0.identity, order: $0.position) }
        var replaced: Set<UInt64> = []
        try await eachLetter(of: region, selection) { letter in
            if newer.replaces(letter.key, letter.identity, order: letter.position) { replaced.insert(letter.position) }
            // A write that was retried and rejected again comes after the newer dead letters of its key.
            newer.note(letter.key, letter.identity, order: letter.position)
        }
        return replaced
    }

    private func eachLetter(
        of region: RegionID,
        _ selection: DeadLetterSelection,
        _ body: (KeyedWrite) -> Void
    ) async throws(HoldfastError) {
        try await inSteps(body) { (view, start, step) throws(HoldfastError) in
            try view.deadLetters(of: region, from: start) { (letter) throws(HoldfastError) in
                guard step.bytes < view.readBytes else { return step.stop(at: letter.position) }
                step.bytes += letter.write.rawBytes
                if selection.matches(letter.position, letter.write) {
                    step.writes.append(KeyedWrite(letter.position, letter.write))
                }
                return true
            }
        }
    }

    /// Calls `body` with each queued write, except for those in damaged blocks.
    private func eachQueued(for region: RegionID, _ body: (KeyedWrite) -> Void) async throws(HoldfastError) {
        let codec = codec
        try await inSteps(body) { (view, start, step) throws(HoldfastError) in
            guard let row = try view.regionRow(region) else { throw .unknownRegion(region) }
            let first = try view.blockStart(of: row.number, at: start)
            let head = max(row.headPosition, start)
            try view.forEachBlock(of: row.number, from: first) { (block) throws(HoldfastError) in
                guard step.bytes < view.readBytes else { return step.stop(at: try block.position()) }
                step.bytes += Int(block.storedBytes)
                for entry in (try? block.verified().entries(codec)) ?? [] where entry.position >= head {
                    step.writes.append(KeyedWrite(entry.position, entry.write))
                }
                return true
            }
        }
    }

    /// Calls `read` in a series of short transactions, each resuming where the last one stopped, and passes the writes
    /// that it collects to `body`.
    private func inSteps(
        _ body: (KeyedWrite) -> Void,
        _ read: @escaping @Sendable (borrowing StoreView, UInt64, inout Step) throws(HoldfastError) -> Void
    ) async throws(HoldfastError) {
        var next: UInt64? = 0
        while let start = next {
            let step = try await self.read { (view) throws(HoldfastError) in
                var step = Step()
                try read(view, start, &step)
                return step
            }
            for write in step.writes { body(write) }
            next = step.next
        }
    }
}

/// The position, key and identity of a write, without its value.
private struct KeyedWrite: Sendable {
    let position: UInt64
    let key: [UInt8]
    let identity: WriteIdentity

    init(_ position: UInt64, _ write: OutstandingWrite) {
        (self.position, key, identity) = (position, write.key, write.identity)
    }
}

/// The writes that one read transaction of a longer scan has collected, and the number of bytes that it has read.
private struct Step: Sendable {
    var writes: [KeyedWrite] = []
    var bytes = 0
    /// The queue position at which the next transaction resumes the scan; nil if the scan is complete.
    private(set) var next: UInt64?

    /// Records that the next transaction must resume at `position`, and returns false to end the current scan.
    mutating func stop(at position: UInt64) -> Bool {
        next = position
        return false
    }
}
